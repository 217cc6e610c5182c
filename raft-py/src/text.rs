//! Extracts UTF-8 strings from Python arguments.

use std::borrow::Cow;
use std::ops::Deref;

use pyo3::exceptions::PyUnicodeEncodeError;
use pyo3::prelude::*;
use raft_node::blocking::Failure;

use crate::errors::to_py_err;

/// A string. Python's strings can contain half a surrogate pair, which cannot be sent.
pub(crate) struct Text<'a>(Cow<'a, str>);

impl<'a> FromPyObject<'a, '_> for Text<'a> {
    type Error = PyErr;

    fn extract(given: Borrowed<'a, '_, PyAny>) -> PyResult<Text<'a>> {
        <Cow<'a, str>>::extract(given).map(Text).map_err(|error| {
            if !error.is_instance_of::<PyUnicodeEncodeError>(given.py()) {
                return error;
            }
            let shown = given.repr().map_or_else(|_| "the text".to_owned(), |text| text.to_string());
            let why = format!("{shown} has half a surrogate pair, which is not a character");
            to_py_err(given.py(), Failure::bad_request(why))
        })
    }
}

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl From<Text<'_>> for String {
    fn from(text: Text<'_>) -> String {
        text.0.into_owned()
    }
}
