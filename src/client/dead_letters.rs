//! `rarog dlq`: manages the dead letters of a run, or those of a pipeline across all workers.

use super::letter_holders::LetterHolders;
use super::names;
use super::wording::shown;
use crate::args::DlqAction;
use crate::failure::Failure;
use crate::terminal::{Document, Style, confirm, print, table};
use crate::{exit, stdout};
use rarog_api::types::{Letter, LetterList, ReasonCount, ReplayRequest, Selection, SilentWorker, is_replayable};
use rarog_api::units::counted;
use serde::Serialize;

fn missing(worker: &SilentWorker, style: Style) -> String {
    format!("dead letters on worker {} are missing from this list: {}\n", style.bad(&worker.worker_id), worker.reason)
}

/// Runs a `dlq` subcommand. Returns `false` if replayed records failed again.
pub fn dlq(action: &DlqAction) -> Result<bool, Failure> {
    match action {
        DlqAction::Ls { of, json } => count(&LetterHolders::of(of)?, *json).map(|()| true),
        DlqAction::Show { of, which, limit, json } => {
            let limit = usize::try_from(*limit).ok();
            let selection = Selection { reason: which.reason.clone(), limit, ..Selection::default() };
            show(&LetterHolders::of(of)?, &selection, *json).map(|()| true)
        }
        DlqAction::Replay { of, which, limit, json } => {
            replay(&LetterHolders::of(of)?, which.reason.as_deref(), *limit, *json)
        }
        DlqAction::Purge { of, which, yes } => {
            purge(&LetterHolders::of(of)?, which.reason.clone(), *yes).map(|()| true)
        }
    }
}

#[derive(Serialize)]
struct DeadLetterCounts {
    pipeline: String,
    total: u64,
    reasons: Vec<ReasonCount>,
    dropped: Vec<ReasonCount>,
    silent_workers: Vec<SilentWorker>,
}

fn count(holders: &LetterHolders, as_json: bool) -> Result<(), Failure> {
    let found = holders.find(&Selection { limit: Some(0), ..Selection::default() })?;
    let LetterList { total, reasons, dropped, silent_workers, .. } = found;
    let silent_workers = silent_workers.unwrap_or_default();
    print(&DeadLetterCounts { pipeline: holders.pipeline.clone(), total, reasons, dropped, silent_workers }, as_json);
    Ok(())
}

impl Document for DeadLetterCounts {
    const SCHEMA: &'static str = "rarog.dlq/1";

    fn text(&self, style: Style) -> String {
        let row = |sum: &ReasonCount| [sum.reason.clone(), sum.count.to_string(), sum.first.clone(), sum.last.clone()];
        let mut text = if self.reasons.is_empty() {
            format!("{} has no dead letters\n", self.pipeline)
        } else {
            table(["REASON", "COUNT", "FIRST", "LAST"], &self.reasons.iter().map(row).collect::<Vec<_>>())
        };
        for ReasonCount { reason, count, last, .. } in &self.dropped {
            let count = style.warning(&count.to_string());
            text += &format!("{count} older ones ({reason}, until {last}) were evicted to free space\n");
        }
        text.extend(self.silent_workers.iter().map(|silent| missing(silent, style)));
        text
    }
}

#[derive(Serialize)]
struct DeadLetterListing {
    pipeline: String,
    entries: Vec<Letter>,
    has_more: bool,
    silent_workers: Vec<SilentWorker>,
}

fn show(holders: &LetterHolders, selection: &Selection, as_json: bool) -> Result<(), Failure> {
    let LetterList { entries, has_more, reasons, silent_workers, .. } = holders.find(selection)?;
    let silent_workers = silent_workers.unwrap_or_default();
    if let (Some(reason), true) = (&selection.reason, entries.is_empty()) {
        check_reason(reason, &reasons)?;
    }
    print(&DeadLetterListing { pipeline: holders.pipeline.clone(), entries, has_more, silent_workers }, as_json);
    Ok(())
}

/// Fails if no dead letter has this reason, and lists the existing reasons.
fn check_reason(reason: &str, reasons: &[ReasonCount]) -> Result<(), Failure> {
    if reasons.is_empty() || reasons.iter().any(|sum| sum.reason == reason) {
        return Ok(());
    }
    Err(names::unknown("dead letter with the reason", reason, reasons.iter().map(|sum| sum.reason.as_str())))
}

impl Document for DeadLetterListing {
    const SCHEMA: &'static str = "rarog.dlq-show/1";

    fn text(&self, style: Style) -> String {
        let letter = |it: &Letter| {
            let of = |word: &str, what: Option<String>| what.map(|what| format!(" {word} {what}")).unwrap_or_default();
            let place = [
                of("from", it.connector.clone()),
                of("topic", it.topic.as_deref().filter(|topic| !topic.is_empty()).map(shown)),
                of("partition", it.partition.map(|partition| partition.to_string())),
                of(
                    if it.partition.is_some() { "at offset" } else { "at byte" },
                    it.position.map(|position| position.to_string()),
                ),
                of("in stream", it.stream.clone()),
                of("by replica", it.replica.map(|replica| replica.to_string())),
                of("on", it.worker_id.clone()),
            ];
            let cut = it.raw_bytes.map(|bytes| format!("… ({bytes} bytes)")).unwrap_or_default();
            let reason = style.bad(&it.reason);
            let raw = it.raw.escape_debug().to_string().replace("\\\"", "\"");
            format!("{}  {reason}{}: {}\n  {}{cut}\n", it.timestamp, place.concat(), shown(&it.detail), shown(&raw))
        };
        let mut text: String = self.entries.iter().map(letter).collect();
        if self.entries.is_empty() {
            text = format!("{} has no dead letters\n", self.pipeline);
        }
        if self.has_more {
            text += "there are older ones: --limit shows more, rarog dlq ls counts them\n";
        }
        text.extend(self.silent_workers.iter().map(|silent| missing(silent, style)));
        text
    }
}

#[derive(Default, Serialize)]
struct DlqReplayReport {
    pipeline: String,
    replayed: u64,
    dead_again: u64,
    /// Counts of the dead letters that cannot be replayed, by reason.
    left: Vec<ReasonCount>,
    silent_workers: Vec<SilentWorker>,
}

fn replay(holders: &LetterHolders, reason: Option<&str>, limit: Option<u64>, as_json: bool) -> Result<bool, Failure> {
    let counts = Selection { limit: Some(0), ..Selection::default() };
    let lists = holders.find_each(&counts)?;
    let found = LetterList::merged(lists.clone(), &counts);
    if let Some(reason) = reason {
        check_reason(reason, &found.reasons)?;
        if !is_replayable(reason, Some(reason)) {
            let message = format!("records with the reason {reason} cannot be replayed; see rarog dlq replay --help");
            return Err(Failure { code: exit::REFUSED, message });
        }
    }
    let is_selected = |sum: &ReasonCount| reason.is_none_or(|reason| reason == sum.reason);
    let left =
        found.reasons.iter().filter(|sum| is_selected(sum) && !is_replayable(&sum.reason, reason)).cloned().collect();
    let silent_workers = found.silent_workers.clone().unwrap_or_default();
    let mut sent =
        DlqReplayReport { pipeline: holders.pipeline.clone(), left, silent_workers, ..DlqReplayReport::default() };
    let stores = holders.all.iter().zip(lists).flat_map(|(holder, list)| match list.workers {
        Some(workers) => workers.into_iter().map(|it| (holder, Some(it.worker_id), it.last_id)).collect(),
        None => vec![(holder, None, list.last_id.unwrap_or_default())],
    });
    for (holder, worker_id, last_id) in stores {
        // Records that fail again get ids above `last_id`, so the loop terminates.
        let mut after = 0;
        let mut has_more = true;
        while has_more && limit.is_none_or(|limit| sent.replayed < limit) {
            let some = holder.replay(&ReplayRequest {
                worker_id: worker_id.clone(),
                entries: None,
                reason: reason.map(String::from),
                after: Some(after),
                until: Some(last_id),
                limit: limit.and_then(|limit| usize::try_from(limit - sent.replayed).ok()),
            })?;
            (after, has_more) = (some.last_id, some.has_more);
            sent.replayed += some.replayed;
            sent.dead_again += some.dead_again;
        }
    }
    print(&sent, as_json);
    Ok(sent.dead_again == 0)
}

impl Document for DlqReplayReport {
    const SCHEMA: &'static str = "rarog.dlq-replay/1";

    fn text(&self, style: Style) -> String {
        let records = counted(usize::try_from(self.replayed).unwrap_or(usize::MAX), "record");
        let mut text = match self.dead_again {
            0 => format!("{}: {records} replayed\n", self.pipeline),
            dead => {
                let dead = style.bad(&format!("{dead} new dead letters"));
                format!("{}: {records} replayed, {dead}; see rarog dlq show\n", self.pipeline)
            }
        };
        for ReasonCount { reason, count, .. } in &self.left {
            let fate = if reason == "undeliverable" {
                "are kept; --reason undeliverable sends them again"
            } else {
                "cannot be replayed and are kept"
            };
            text += &format!("{count} with the reason {reason} {fate}\n");
        }
        text.extend(self.silent_workers.iter().map(|silent| missing(silent, style)));
        text
    }
}

fn purge(holders: &LetterHolders, reason: Option<String>, yes: bool) -> Result<(), Failure> {
    let found = holders.find(&Selection { limit: Some(0), ..Selection::default() })?;
    if let Some(reason) = &reason {
        check_reason(reason, &found.reasons)?;
    }
    let is_selected = |sum: &&ReasonCount| reason.as_ref().is_none_or(|reason| *reason == sum.reason);
    let count: u64 = found.reasons.iter().filter(is_selected).map(|sum| sum.count).sum();
    if count == 0 && found.silent_workers.as_ref().is_none_or(Vec::is_empty) {
        let like = reason.map(|reason| format!(" with the reason {reason}")).unwrap_or_default();
        stdout::print(&format!("{} has no dead letters{like}\n", holders.pipeline));
        return Ok(());
    }
    let what = match &reason {
        Some(reason) => {
            format!("{count} of {} dead letters of {}, those with the reason {reason}", found.total, holders.pipeline)
        }
        None => format!("all {count} dead letters of {}", holders.pipeline),
    };
    let question = format!("delete {what}?");
    let no_terminal = || Failure::usage(format!("{question} Cannot prompt without a terminal: pass --yes"));
    if !yes && !confirm(&question).ok_or_else(no_terminal)? {
        stdout::print("nothing was deleted\n");
        return Ok(());
    }
    let selection = Selection { reason, ..Selection::default() };
    let mut cleared = 0;
    for holder in &holders.all {
        let answer = holder.clear(&selection)?;
        for silent in answer.silent_workers.iter().flatten() {
            say!("rarog dlq: {}", missing(silent, Style::default()));
        }
        cleared += answer.cleared;
    }
    stdout::print(&format!("deleted {cleared} dead letters of {}\n", holders.pipeline));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_runtime::support::reporter::is_invisible;

    #[test]
    fn dead_letters_escape_control_characters() {
        let letter = Letter {
            topic: Some("a\nb\u{9b}2J".into()),
            detail: "422: no\n2026 ERROR FORGED\u{1b}]0;x".into(),
            raw: "x\u{202e}".into(),
            ..Letter::default()
        };
        let shown = DeadLetterListing {
            pipeline: "p".into(),
            entries: vec![letter],
            has_more: false,
            silent_workers: Vec::new(),
        };
        let text = shown.text(Style::default());
        assert!(text.lines().count() == 2 && !text.contains(|it| it != '\n' && is_invisible(it)), "{text:?}");
    }
}
