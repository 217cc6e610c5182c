//! Extracts UTF-8 strings from Python arguments, and from the bytes of files.

use pyo3::exceptions::{PyUnicodeEncodeError, PyValueError};
use pyo3::prelude::*;
use raft_node::blocking::Failure;

use crate::errors::to_py_err;

/// A string. Python's strings can contain half a surrogate pair, which cannot be sent.
pub(crate) struct Text(pub(crate) String);

impl FromPyObject<'_, '_> for Text {
    type Error = PyErr;

    fn extract(given: Borrowed<'_, '_, PyAny>) -> PyResult<Text> {
        given.extract::<String>().map(Text).map_err(|error| {
            if !error.is_instance_of::<PyUnicodeEncodeError>(given.py()) {
                return error;
            }
            let shown = given.repr().map_or_else(|_| "the text".to_owned(), |text| text.to_string());
            let why = format!("{shown} has half a surrogate pair, which is not a character");
            to_py_err(given.py(), Failure::bad_request(why))
        })
    }
}

/// Decodes a text file as a node does.
#[pyfunction]
pub(crate) fn decode_text(data: &[u8]) -> PyResult<String> {
    let text =
        raft_common::system::text::decode(data).map_err(|error| PyValueError::new_err(error.to_string()))?;
    Ok(text.into_owned())
}
