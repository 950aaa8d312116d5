//! Compiles and runs programs.

use crate::blocking::{Interrupt, exception, wait_for};
use crate::inputs::{Input, Servers};
use crate::results::Output;
use pyo3::exceptions::PyValueError;
use pyo3::import_exception;
use pyo3::prelude::*;
use rarog_engine::offline::{OfflineRun, WhyQuery, deserialize_results, with_time_zone};
use rarog_engine::why::text::{TextStyle, render};
use rarog_engine::{Diagnostic, Options, Stats};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

import_exception!(rarog, CompileError);

#[pyclass(frozen, module = "rarog._native")]
pub struct Program(pub rarog_engine::Program);

#[derive(FromPyObject)]
struct Source {
    text: String,
    name: String,
    directory: PathBuf,
    connectors: BTreeMap<String, String>,
    /// A JSON object.
    constants: String,
}

#[derive(FromPyObject)]
struct Run {
    events: Vec<Input>,
    event: Option<String>,
    sort: bool,
    end: Option<String>,
    servers: Servers,
}

#[derive(FromPyObject)]
struct Question {
    result: Option<u64>,
    key: Option<String>,
    stream: Option<String>,
    start: Option<String>,
    end: Option<String>,
    limit: usize,
}

/// The code, message, help, file, line, column and rendered text.
type DiagnosticFields = (&'static str, String, Option<String>, String, usize, usize, String);

fn fields(diagnostics: &[Diagnostic]) -> Vec<DiagnosticFields> {
    let fields = |found: &Diagnostic| {
        let Diagnostic { code, message, help, file, line, column, .. } = found.clone();
        (code, message, help, file, line, column, found.to_string())
    };
    diagnostics.iter().map(fields).collect()
}

impl Program {
    fn offline_run(&self, run: Run, interrupt: &Arc<Interrupt>) -> PyResult<OfflineRun> {
        let end = run.end.map(|name| name.parse()).transpose();
        Ok(OfflineRun {
            program: self.0.clone(),
            events: run.events.into_iter().map(Into::into).collect(),
            event: run.event,
            sorts: run.sort,
            end: end.map_err(|error| PyValueError::new_err(format!("end: {error}")))?,
            side: run.servers.into_side_data(interrupt),
        })
    }
}

#[pymethods]
impl Program {
    #[new]
    fn new(py: Python<'_>, source: Source) -> PyResult<Program> {
        let mut options = Options::new().name(source.name).directory(source.directory);
        for (name, kind) in &source.connectors {
            options = options.connector(name, kind);
        }
        let constants: BTreeMap<String, serde_json::Value> =
            serde_json::from_str(&source.constants).map_err(|error| PyValueError::new_err(error.to_string()))?;
        for (name, value) in constants {
            options = options.constant(name, value);
        }
        let compiled =
            wait_for(py, &Interrupt::default(), move || rarog_engine::Program::compile(source.text, &options))?;
        compiled.map(Program).map_err(|error| CompileError::new_err((error.to_string(), fields(error.diagnostics()))))
    }

    fn deserialize_output(&self, bytes: &[u8]) -> PyResult<Output> {
        Ok(Output::new(&self.0, deserialize_results(&self.0, bytes).map_err(exception)?, Stats::default()))
    }

    fn warnings(&self) -> Vec<DiagnosticFields> {
        fields(self.0.warnings())
    }

    /// Returns the event types, with their declared time fields.
    fn events(&self) -> Vec<(&str, Option<&str>)> {
        self.0.plan().inputs.iter().map(|input| (&*input.event, input.time_field.as_deref())).collect()
    }

    fn tables(&self) -> Vec<&str> {
        self.0.tables().collect()
    }

    /// Returns the zones in which times without one are read.
    fn zones(&self) -> Vec<&str> {
        self.0.plan().inputs.iter().filter_map(|input| input.times.zone.as_deref()).collect()
    }

    fn with_time_zone(&self, zone: &str) -> PyResult<Program> {
        with_time_zone(&self.0, zone).map(Program).map_err(exception)
    }

    fn run(&self, py: Python<'_>, run: Run) -> PyResult<Output> {
        let interrupt = Arc::default();
        let run = self.offline_run(run, &interrupt)?;
        let (output, stats) = wait_for(py, &interrupt, move || run.run())?.map_err(exception)?;
        Ok(Output::new(&self.0, output, stats))
    }

    /// Returns the explanation as text and as JSON.
    fn explain(&self, py: Python<'_>, run: Run, question: Question) -> PyResult<(String, String)> {
        let interrupt = Arc::default();
        let run = self.offline_run(run, &interrupt)?;
        let Question { result, key, stream, start, end, limit } = question;
        let result = result.map(|number| number.to_string());
        let query = WhyQuery { key, result, stream, from: start, to: end, limit: Some(limit) };
        let explanation = wait_for(py, &interrupt, move || run.explain(&query))?.map_err(exception)?;
        let text = render(&explanation, &TextStyle { strong: &str::to_owned, bad: &str::to_owned });
        Ok((text, serde_json::to_string(&explanation).expect("all keys are strings")))
    }
}
