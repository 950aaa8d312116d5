//! Imports and exports record batches with Arrow's PyCapsule interface.

use crate::blocking::InputError;
use arrow_array::ffi_stream::{FFI_ArrowArrayStream, RecordBatchStreamReader};
use arrow_array::{RecordBatch, RecordBatchIterator, RecordBatchReader};
use arrow_schema::{ArrowError, DataType};
use pyo3::prelude::*;
use pyo3::types::PyCapsule;
use rarog_engine::offline::DataFrame;
use std::ffi::CStr;
use std::sync::Arc;

const CAPSULE_NAME: &CStr = c"arrow_array_stream";

#[pyclass(frozen, module = "rarog._native")]
pub struct Frame(pub Arc<DataFrame>);

#[pymethods]
impl Frame {
    #[new]
    fn new(py: Python<'_>, stream: &Bound<'_, PyCapsule>, event: Option<String>) -> PyResult<Frame> {
        let invalid = |error: ArrowError| InputError::new_err(format!("cannot read the data frame: {error}"));
        let pointer = stream.pointer_checked(Some(CAPSULE_NAME))?;
        // SAFETY: by the interface, a capsule of this name points to a valid stream, which its consumer may move out.
        #[expect(unsafe_code)]
        let stream = unsafe { FFI_ArrowArrayStream::from_raw(pointer.cast().as_ptr()) };
        let mut reader = RecordBatchStreamReader::try_new(stream).map_err(invalid)?;
        let mut batches = Vec::new();
        while let Some(batch) = py.detach(|| reader.next()) {
            py.check_signals()?;
            batches.push(batch.map_err(invalid)?);
        }
        Ok(Frame(Arc::new(DataFrame { schema: reader.schema(), batches, event })))
    }

    /// Returns the zone of each timestamp column.
    fn zones(&self) -> Vec<Option<String>> {
        let zone = |ty: &DataType| match ty {
            DataType::Timestamp(_, zone) => Some(zone.as_deref().map(String::from)),
            _ => None,
        };
        self.0.schema.fields().iter().filter_map(|field| zone(field.data_type())).collect()
    }
}

pub fn export(py: Python<'_>, batches: Vec<RecordBatch>) -> PyResult<Bound<'_, PyCapsule>> {
    let schema = batches[0].schema();
    let stream = FFI_ArrowArrayStream::new(Box::new(RecordBatchIterator::new(batches.into_iter().map(Ok), schema)));
    PyCapsule::new_with_value(py, stream, CAPSULE_NAME)
}
