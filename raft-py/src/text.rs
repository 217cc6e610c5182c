//! Extracts UTF-8 strings from Python arguments.

use pyo3::exceptions::PyUnicodeEncodeError;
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
