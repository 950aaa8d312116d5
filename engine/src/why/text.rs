//! Renders an explanation as text.

use rarog_lang::explanation::{Explanation, RecordOrigin, StoryStep};
use rarog_runtime::support::reporter::on_one_line;

pub struct TextStyle<'s> {
    pub strong: &'s dyn Fn(&str) -> String,
    /// For a step that stops an event.
    pub bad: &'s dyn Fn(&str) -> String,
}

pub fn render(explanation: &Explanation, style: &TextStyle<'_>) -> String {
    let Explanation { origins, events, omitted, notes } = explanation;
    let mut lines: Vec<String> = origins.iter().flat_map(|origin| origin_lines(origin, style)).collect();
    for story in events.iter().filter(|_| origins.is_empty()) {
        lines.push((style.strong)(&on_one_line(&story.event.to_string())));
        lines.extend(story.steps.iter().map(|step| step_line(step, style)));
        lines.extend(story.steps.is_empty().then(|| "    reaches no output".into()));
    }
    lines.extend((*omitted > 0).then(|| format!("{omitted} more are not shown; --limit shows more")));
    lines.extend(notes.iter().map(|note| format!("note: {}", on_one_line(note))));
    lines.iter().map(|line| format!("{line}\n")).collect()
}

fn origin_lines(origin: &RecordOrigin, style: &TextStyle<'_>) -> impl Iterator<Item = String> {
    let indent = "    ".repeat(origin.depth);
    let record = origin.record.as_ref().map_or("(its input is gone)".into(), ToString::to_string);
    let made_by = origin
        .made_by
        .as_ref()
        .map(|place| format!("{indent}  from {}", on_one_line(&format!("{place}: {}", place.text))));
    [format!("{indent}{}: {}", (style.strong)(&origin.role), on_one_line(&record))].into_iter().chain(made_by)
}

fn step_line(step: &StoryStep, style: &TextStyle<'_>) -> String {
    let place = step.operator.as_ref().map(|place| format!("{place}: ")).unwrap_or_default();
    let detail = on_one_line(&step.detail);
    let detail = if step.outcome.stops() { (style.bad)(&detail) } else { detail.into_owned() };
    format!("    {}{detail}", on_one_line(&place))
}
