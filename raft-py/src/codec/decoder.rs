//! Reads JSON as Python objects. An error's text can be a command's result, so it must never change.

use std::hash::BuildHasher as _;

use pyo3::exceptions::PyValueError;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyBytes, PyDict, PyFloat, PyInt, PyList, PyString};
use rustc_hash::FxBuildHasher;

use super::strings;
use super::structure::{Excess, MAX_DEPTH, MAX_DIGITS, find_excess};
use crate::gil_sharing::GilSharing;
use crate::interpreter_exit::{call_python, call_python_method};

type Any<'py> = Bound<'py, PyAny>;

/// Equal names share one string in a text of at least this many bytes. That halves the memory of records.
const LONG_TEXT: usize = 1024;
const CACHED_NAMES: usize = 512;

pyo3::create_exception!(
    raft_py._native,
    DecodeError,
    PyValueError,
    "Data that is not the encoding of any value."
);

/// Decodes a value. `read_tagged` gets the name and the value of each object whose only name begins with `$`.
/// The limits do not apply to a state, which a node has written itself.
///
/// # Errors
/// Those of `read_tagged`, and [`DecodeError`].
#[pyfunction]
pub(crate) fn decode<'py>(data: &[u8], read_tagged: &Any<'py>, is_state: bool) -> PyResult<Any<'py>> {
    if !is_state && let Some(excess) = find_excess(data) {
        return Err(DecodeError::new_err(match excess {
            Excess::Depth => format!("it is nested deeper than {MAX_DEPTH} levels"),
            Excess::Digits => {
                format!(r#"it has a number with over {MAX_DIGITS} digits: write {{"$int": "0x…"}}"#)
            }
        }));
    }
    let py = read_tagged.py();
    let rest = str::from_utf8(data).map_err(|_| not_json())?;
    let names = vec![None; if data.len() < LONG_TEXT { 0 } else { CACHED_NAMES }];
    Decoder { py, rest, read_tagged, names, gil: GilSharing::new(py) }.read_whole()
}

fn not_json() -> PyErr {
    DecodeError::new_err("it is not JSON in UTF-8")
}

/// Returns the name of a field that most calls have. An interned string needs no allocation or hashing, and
/// lookups find it by its address.
fn call_field<'py>(py: Python<'py>, name: &str) -> Option<&'py Bound<'py, PyString>> {
    Some(match name {
        "call" => intern!(py, "call"),
        "args" => intern!(py, "args"),
        "on" => intern!(py, "on"),
        "strict" => intern!(py, "strict"),
        "stamp" => intern!(py, "stamp"),
        "wait" => intern!(py, "wait"),
        _ => return None,
    })
}

enum OpenContainer<'py> {
    List(Bound<'py, PyList>),
    /// With the name of the value that is being read.
    Object(Bound<'py, PyDict>, Name<'py>),
}

struct Name<'py> {
    text: Any<'py>,
    is_tag: bool,
}

struct Decoder<'a, 'py> {
    py: Python<'py>,
    rest: &'a str,
    read_tagged: &'a Any<'py>,
    /// The latest name for each hash.
    names: Vec<Option<(&'a str, Any<'py>)>>,
    gil: GilSharing<'py>,
}

impl<'a, 'py> Decoder<'a, 'py> {
    fn read_whole(mut self) -> PyResult<Any<'py>> {
        let mut open = Vec::new();
        loop {
            self.gil.count()?;
            let mut complete = self.begin_value(&mut open)?;
            while let Some(value) = complete {
                let Some(container) = open.last_mut() else {
                    return if self.peek().is_none() { Ok(value) } else { Err(not_json()) };
                };
                complete = self.add(container, value)?;
                if complete.is_some() {
                    open.pop();
                }
            }
        }
    }

    /// Returns the next value, unless it is a container with content, which is added to `open`.
    fn begin_value(&mut self, open: &mut Vec<OpenContainer<'py>>) -> PyResult<Option<Any<'py>>> {
        if self.take(b'[') {
            let list = PyList::empty(self.py);
            if self.take(b']') {
                return Ok(Some(list.into_any()));
            }
            open.push(OpenContainer::List(list));
        } else if self.take(b'{') {
            let dict = PyDict::new(self.py);
            if self.take(b'}') {
                return Ok(Some(dict.into_any()));
            }
            open.push(OpenContainer::Object(dict, self.read_name()?));
        } else {
            return self.read_scalar().map(Some);
        }
        Ok(None)
    }

    /// Adds a value to a container, and reads what follows. Returns the container's value if it ends there.
    fn add(&mut self, container: &mut OpenContainer<'py>, value: Any<'py>) -> PyResult<Option<Any<'py>>> {
        let has_more = self.take(b',');
        match container {
            OpenContainer::List(list) => {
                list.append(value)?;
                if has_more {
                    return Ok(None);
                }
                self.expect(b']')?;
                Ok(Some(list.clone().into_any()))
            }
            OpenContainer::Object(dict, name) => {
                dict.set_item(&name.text, &value)?;
                if has_more {
                    *name = self.read_name()?;
                    return Ok(None);
                }
                self.expect(b'}')?;
                if name.is_tag && dict.len() == 1 {
                    return call_python(self.read_tagged, (&name.text, &value)).map(Some);
                }
                Ok(Some(dict.clone().into_any()))
            }
        }
    }

    /// Skips whitespace, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        loop {
            match self.rest.as_bytes().first() {
                Some(b' ' | b'\t' | b'\n' | b'\r') => self.rest = &self.rest[1..],
                next => return next.copied(),
            }
        }
    }

    fn take(&mut self, punctuation: u8) -> bool {
        let is_next = self.peek() == Some(punctuation);
        if is_next {
            self.rest = &self.rest[1..];
        }
        is_next
    }

    fn expect(&mut self, punctuation: u8) -> PyResult<()> {
        if self.take(punctuation) { Ok(()) } else { Err(not_json()) }
    }

    fn take_word(&mut self, word: &str) -> bool {
        self.rest.strip_prefix(word).map(|rest| self.rest = rest).is_some()
    }

    fn read_scalar(&mut self) -> PyResult<Any<'py>> {
        if self.take(b'"') {
            return match self.take_plain_string() {
                Some(text) => Ok(PyString::new(self.py, text).into_any()),
                None => Ok(self.read_escaped_string()?.text),
            };
        }
        if let [b'0'..=b'9', ..] | [b'-', b'0'..=b'9', ..] = self.rest.as_bytes() {
            return self.read_number();
        }
        if self.take_word("null") {
            return Ok(self.py.None().into_bound(self.py));
        }
        let is_true = self.take_word("true");
        if is_true || self.take_word("false") {
            return Ok(PyBool::new(self.py, is_true).to_owned().into_any());
        }
        let constant = ["NaN", "Infinity", "-Infinity"].into_iter().find(|name| self.rest.starts_with(name));
        Err(constant.map_or_else(not_json, |name| {
            DecodeError::new_err(format!(r#"{name} is not JSON: write {{"$float": "nan"}}, "inf" or "-inf""#))
        }))
    }

    fn read_number(&mut self) -> PyResult<Any<'py>> {
        let start = self.rest;
        self.take_word("-");
        if !self.take_word("0") {
            self.expect_digits()?;
        }
        let after_integer = self.rest.len();
        if self.take_word(".") {
            self.expect_digits()?;
        }
        if self.take_word("e") || self.take_word("E") {
            self.rest = self.rest.strip_prefix(['+', '-']).unwrap_or(self.rest);
            self.expect_digits()?;
        }
        let text = &start[..start.len() - self.rest.len()];
        if self.rest.len() < after_integer {
            return Ok(PyFloat::new(self.py, text.parse().map_err(|_| not_json())?).into_any());
        }
        match text.parse::<i64>() {
            Ok(number) => Ok(PyInt::new(self.py, number).into_any()),
            Err(_) => call_python(self.py.get_type::<PyInt>().as_any(), (text,)).map_err(|_| not_json()),
        }
    }

    fn expect_digits(&mut self) -> PyResult<()> {
        let digits = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        self.rest = &self.rest[digits..];
        if digits > 0 { Ok(()) } else { Err(not_json()) }
    }

    /// Reads a name and its colon.
    fn read_name(&mut self) -> PyResult<Name<'py>> {
        self.expect(b'"')?;
        let name = match self.take_plain_string() {
            Some(text) => Name { text: self.cached(text), is_tag: text.starts_with('$') },
            None => self.read_escaped_string()?,
        };
        self.expect(b':')?;
        Ok(name)
    }

    fn cached(&mut self, name: &'a str) -> Any<'py> {
        let new = || PyString::new(self.py, name).into_any();
        if self.names.is_empty() {
            return call_field(self.py, name).map_or_else(new, |text| text.clone().into_any());
        }
        match &mut self.names[FxBuildHasher.hash_one(name) as usize % CACHED_NAMES] {
            Some((known, text)) if *known == name => text.clone(),
            other => other.insert((name, new())).1.clone(),
        }
    }

    /// Takes the rest of a string if it has no escape.
    fn take_plain_string(&mut self) -> Option<&'a str> {
        let (text, rest) = self.rest.split_at(strings::plain_length(self.rest.as_bytes()));
        self.rest = rest.strip_prefix('"')?;
        Some(text)
    }

    fn read_escaped_string(&mut self) -> PyResult<Name<'py>> {
        let (content, length) = strings::read(self.rest.as_bytes()).ok_or_else(not_json)?;
        self.rest = &self.rest[length..];
        let text = match str::from_utf8(&content) {
            Ok(text) => PyString::new(self.py, text).into_any(),
            Err(_) => {
                let bytes = PyBytes::new(self.py, &content);
                call_python_method(bytes.as_any(), "decode", ("utf-8", "surrogatepass"))?
            }
        };
        Ok(Name { text, is_tag: content.starts_with(b"$") })
    }
}
