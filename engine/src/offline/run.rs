//! A run on finite input, and its explanations.

use super::row_numbers;
use super::side_data::{InputData, ReaderNotes, SideData, no_rows, unsupplied_tables};
use crate::collector::Collector;
use crate::sources::set_default_event;
use crate::why::Question;
use crate::why::file::{FileReplay, TRACE_BYTES, open_inputs};
use crate::{Error, Output, Program, Stats};
use rarog_connectors::text::LineFormat;
use rarog_dataflow::rt::{DataflowThread, PipelineJob};
use rarog_lang::explanation::{Explanation, WhyQuery};
use rarog_lang::input_end::InputEnd;
use rarog_lang::plan::Plan;
use rarog_runtime::reader::text_format;
use rarog_runtime::run::replay::{FileInputs, InputFile, OpenInputs};
use std::sync::Arc;

pub struct OfflineRun {
    pub program: Program,
    /// They are merged by event time.
    pub events: Vec<InputData>,
    /// The type of the events that name none.
    pub event: Option<String>,
    pub sorts: bool,
    pub end: Option<InputEnd>,
    pub side: SideData,
}

impl OfflineRun {
    pub fn run(&self) -> Result<(Output, Stats), Error> {
        let (plan, inputs) = self.prepare()?;
        let notes = ReaderNotes::default();
        let OpenInputs { plan, replay, env, clock_mode, start, enrichment } =
            open_inputs(&plan, &inputs, &notes.reporter()).map_err(Error::argument)?;
        self.side.check_responders(&plan, |node| enrichment.has_recorded(node))?;
        let mut unsupplied = unsupplied_tables(&plan, &inputs);
        unsupplied.retain(|node| !start.has_state(*node));

        let enricher = self.side.enricher(plan.clone(), Box::new(move |request| enrichment.answer(request)));
        let (host, completions) = Collector::new(&plan, enricher);
        let env = Arc::new(env);
        let intake = replay.clone();
        let job = PipelineJob { plan: plan.clone(), host, env: env.clone(), intake, clock_mode, start };
        let thread = DataflowThread::start("rarog-run").map_err(Error::failed)?;
        thread.install(job).map_err(Error::failed)?.wait().map_err(Error::failed)?;
        replay.failure().map_or(Ok(()), |failure| Err(Error::argument(failure)))?;

        let stats = Stats::of(&env);
        let counts = env.gauges.counts();
        let mut output = Output { messages: notes.take(), ..Output::default() };
        for table in unsupplied.into_iter().filter(|node| stats.events > 0 && counts[*node as usize].taken == 0) {
            // A file can have the rows of a table without a `.from`, as the live input can.
            if !inputs.events.memory.is_empty() || plan.subscriptions_of_table(table).next().is_some() {
                return Err(no_rows(&plan, table));
            }
            output.warn(no_rows(&plan, table).to_string());
        }
        for completion in completions.try_iter() {
            output.append(completion.output);
        }
        // Files often have further event types.
        let is_suspect = stats.unread == stats.events || !inputs.events.memory.is_empty();
        if let Some(explanation) = env.counters.unread.get().filter(|_| is_suspect) {
            output.warn(format!("no stream reads {} of {} events: {explanation}", stats.unread, stats.events));
        }
        Ok((output, stats))
    }

    /// Runs again with a trace. Results are numbered from 1, in the order of the output.
    pub fn explain(&self, query: &WhyQuery) -> Result<Explanation, Error> {
        let (plan, mut inputs) = self.prepare()?;
        if inputs.events.files.is_empty() && plan.subscriptions.iter().all(|from| from.form.each.is_none()) {
            inputs.places = Some(Arc::default());
        }
        let question = Question::about_file(query, &plan).map_err(Error::argument)?;
        let files = FileReplay { inputs, trace_bytes: TRACE_BYTES, reporter: ReaderNotes::default().reporter() };
        let (mut traced, input) = files.open(plan, Some(question)).map_err(Error::argument)?;
        traced.enricher = self.side.enricher(traced.plan.clone(), traced.enricher);
        let traced = Arc::new(traced);
        input.run(&traced).map_err(Error::failed)?;
        if let Some(places) = &files.inputs.places {
            traced.found.lock().event_numbers = row_numbers::of_records(&files.inputs.events.memory, &places.take());
        }
        traced.explain(false).map_err(Error::argument)
    }

    fn prepare(&self) -> Result<(Plan, FileInputs), Error> {
        let mut plan = (**self.program.plan()).clone();
        if let Some(event) = &self.event {
            set_default_event(&mut plan, event)
                .map_err(|cause| Error::argument(format!("event={event:?}: {cause}")))?;
        }
        let mut inputs = self.side.inputs(&plan)?;
        inputs.events.sorts = self.sorts;
        inputs.end = self.end;
        for data in &self.events {
            match data {
                InputData::Memory(events) => inputs.events.memory.push(events.clone()),
                InputData::Path(path, event) => {
                    for path in Arc::make_mut(&mut inputs.dataset).expand(path).map_err(Error::argument)? {
                        let format = LineFormat::of_path(&path).map(text_format);
                        inputs.events.files.push(InputFile { path, format, event: event.clone() });
                    }
                }
            }
        }
        Ok((plan, inputs))
    }
}
