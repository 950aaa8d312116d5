//! The output of a call, and its conversion to Python objects.

use crate::blocking::{Interrupt, run_here, wait_for};
use crate::frame::export;
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyKeyError;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyCapsule, PyDelta, PyDict, PyList, PyString};
use rarog_engine::offline::{ResultTable, Value, result_counts, serialize_results};
use rarog_engine::{Level, Stats};
use std::collections::BTreeMap;
use std::sync::Arc;

const FEW_RESULTS: usize = 1024;
const MICROS_PER_SECOND: i64 = 1_000_000;
const MICROS_PER_DAY: i64 = 86_400 * MICROS_PER_SECOND;

#[pyclass(frozen, module = "rarog._native")]
pub struct Output {
    program: rarog_engine::Program,
    output: Arc<rarog_engine::Output>,
    stats: Stats,
}

impl Output {
    pub fn new(program: &rarog_engine::Program, output: rarog_engine::Output, stats: Stats) -> Output {
        Output { program: program.clone(), output: Arc::new(output), stats }
    }
}

/// The reason, detail, stream and raw record.
type LetterFields<'o> = (&'static str, &'o str, Option<&'o str>, String);

#[pymethods]
impl Output {
    fn serialize<'py>(&self, py: Python<'py>) -> Bound<'py, PyBytes> {
        PyBytes::new(py, &py.detach(|| serialize_results(&self.output)))
    }

    fn __len__(&self) -> usize {
        self.output.result_count()
    }

    fn counts(&self) -> Vec<(String, usize)> {
        result_counts(&self.program, &self.output).into_iter().map(|(name, count)| (name.to_string(), count)).collect()
    }

    /// Returns the event type of each result.
    fn order<'py>(&self, py: Python<'py>) -> Vec<Bound<'py, PyString>> {
        let mut names = BTreeMap::new();
        let types = self.output.results().map(|result| result.event_type());
        types.map(|name| names.entry(name).or_insert_with(|| PyString::new(py, name)).clone()).collect()
    }

    /// Returns the number of a table's row among all results, from 1.
    fn number(&self, event_type: &str, row: usize) -> Option<u64> {
        let numbered = (1..).zip(self.output.results());
        numbered.filter(|(_, result)| result.event_type() == event_type).nth(row).map(|(number, _)| number)
    }

    fn table(&self, py: Python<'_>, event_type: String) -> PyResult<Table> {
        let program = self.program.clone();
        let output = self.output.clone();
        let is_small = output.result_count() <= FEW_RESULTS;
        let collect = move || ResultTable::of(&program, &output, &event_type);
        let table = if is_small { run_here(py, collect) } else { wait_for(py, &Interrupt::default(), collect) }?;
        table.map(|table| Table(Arc::new(table))).map_err(|error| PyKeyError::new_err(error.to_string()))
    }

    fn to_json_lines(&self, py: Python<'_>) -> PyResult<String> {
        let output = self.output.clone();
        wait_for(py, &Interrupt::default(), move || output.to_json_lines())
    }

    fn dead_letters(&self) -> Vec<LetterFields<'_>> {
        let letters = self.output.dead_letters().iter();
        letters
            .map(|of| (of.reason, &*of.detail, of.stream.as_deref(), String::from_utf8_lossy(&of.raw).into()))
            .collect()
    }

    /// Returns the number of rejected events and the first detail, by reason.
    fn rejections(&self) -> BTreeMap<&str, (usize, &str)> {
        let counts = self.output.rejected_events();
        let mut reasons = BTreeMap::new();
        for letter in self.output.dead_letters() {
            reasons.entry(letter.reason).or_insert_with(|| (counts[letter.reason], &*letter.detail));
        }
        reasons
    }

    fn alerts<'py>(&self, epoch: &Bound<'py, PyAny>) -> PyResult<Vec<(&str, Bound<'py, PyAny>, &str)>> {
        let time = |nanos| to_python(&Value::Time(nanos), epoch);
        self.output.alerts().iter().map(|of| Ok((&*of.stream, time(of.timestamp.as_nanos())?, &*of.text))).collect()
    }

    fn messages(&self) -> Vec<&str> {
        self.output.messages().iter().map(|message| &*message.text).collect()
    }

    fn warnings(&self) -> Vec<&str> {
        let warnings = self.output.messages().iter().filter(|of| of.level == Level::Warn && !of.is_from_program);
        warnings.map(|message| &*message.text).collect()
    }

    fn stats(&self) -> [u64; 6] {
        let Stats { events, unread, late, lookup_misses, dropped_runs, undecided, .. } = self.stats;
        [events, unread, late, lookup_misses, dropped_runs, undecided]
    }
}

#[pyclass(frozen, module = "rarog._native")]
pub struct Table(Arc<ResultTable>);

#[pymethods]
impl Table {
    fn __len__(&self) -> usize {
        self.0.rows
    }

    fn columns(&self) -> Vec<&str> {
        self.0.columns.iter().map(|column| &*column.name).collect()
    }

    fn to_stream<'py>(&self, py: Python<'py>, zone: Option<String>) -> PyResult<Bound<'py, PyCapsule>> {
        let table = self.0.clone();
        export(py, wait_for(py, &Interrupt::default(), move || table.to_arrow(zone.as_deref()))?)
    }

    /// Returns the first rows. Times are relative to `epoch`, a `datetime`.
    fn to_list<'py>(&self, epoch: &Bound<'py, PyAny>, rows: usize) -> PyResult<Vec<Bound<'py, PyDict>>> {
        let py = epoch.py();
        let names: Vec<_> = self.0.columns.iter().map(|column| PyString::new(py, &column.name)).collect();
        let mut dicts = Vec::with_capacity(self.0.rows.min(rows));
        for batch in &self.0.batches {
            for row in 0..batch[0].len().min(rows - dicts.len()) {
                py.check_signals()?;
                let dict = PyDict::new(py);
                for (name, column) in names.iter().zip(batch) {
                    dict.set_item(name, to_python(&column.get(row), epoch)?)?;
                }
                dicts.push(dict);
            }
        }
        Ok(dicts)
    }
}

fn to_python<'py>(value: &Value, epoch: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
    let py = epoch.py();
    match value {
        Value::Null => Ok(py.None().into_bound(py)),
        Value::Bool(bool) => bool.into_bound_py_any(py),
        Value::Int(int) => int.into_bound_py_any(py),
        Value::Float(float) => float.into_bound_py_any(py),
        Value::Str(text) => (**text).into_bound_py_any(py),
        Value::Time(nanos) => epoch.add(timedelta(py, *nanos)?),
        Value::Duration(nanos) => timedelta(py, *nanos).map(Bound::into_any),
        Value::Array(items) => {
            let items = items.iter().map(|item| to_python(item, epoch)).collect::<PyResult<Vec<_>>>()?;
            PyList::new(py, items).map(Bound::into_any)
        }
        Value::Map(map) => {
            let dict = PyDict::new(py);
            for (key, value) in map.iter() {
                dict.set_item(&**key, to_python(value, epoch)?)?;
            }
            Ok(dict.into_any())
        }
    }
}

fn timedelta(py: Python<'_>, nanos: i64) -> PyResult<Bound<'_, PyDelta>> {
    let micros = nanos.div_euclid(1000);
    let days = micros.div_euclid(MICROS_PER_DAY) as i32;
    let of_day = micros.rem_euclid(MICROS_PER_DAY);
    PyDelta::new(py, days, (of_day / MICROS_PER_SECOND) as i32, (of_day % MICROS_PER_SECOND) as i32, false)
}
