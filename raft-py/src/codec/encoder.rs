//! Writes Python objects as JSON.

use std::ops::Range;

use pyo3::exceptions::{PyRecursionError, PyRuntimeError};
use pyo3::prelude::*;
use pyo3::types::iter::{BoundDictIterator, BoundListIterator, BoundTupleIterator};
use pyo3::types::{PyBool, PyBytes, PyDict, PyFloat, PyFrozenSet, PyInt, PyList, PySet, PyString, PyTuple};
use rustc_hash::FxHashSet;

use super::references::{References, Scope, Step};
use super::strings;
use super::structure::{Excess, find_excess};
use crate::gil_sharing::GilSharing;
use crate::interpreter_exit::{call_python, call_python_method};

type Any<'py> = Bound<'py, PyAny>;
/// Where a value is, if references to it are searched.
type Place = Option<(Scope, Step)>;
/// `raft_py._objects.codec.Conversion`.
type Conversion<'py> = (Option<Bound<'py, PyString>>, Any<'py>, bool, Option<Bound<'py, PyDict>>);

/// Containers nest at least this deeply, and deeper if the program has raised Python's recursion limit.
const MAX_OPEN_CONTAINERS: usize = 1000;
/// Other threads run while a set with more elements is sorted.
const LARGE_SET: usize = 4096;

/// Encodes a value. `convert` gets each part whose type is not built in. Returns `None` as soon as the text
/// is certain to be longer than `limit`.
///
/// # Errors
/// Those of `convert`, and `RecursionError` if the value is nested too deeply or contains itself.
#[pyfunction]
#[pyo3(signature = (value, convert, is_state, limit=None, references=None))]
pub(crate) fn encode<'py>(
    value: &Any<'py>,
    convert: &Any<'py>,
    is_state: bool,
    limit: Option<usize>,
    mut references: Option<PyRefMut<'py, References>>,
) -> PyResult<Option<Bound<'py, PyBytes>>> {
    let place = references.as_mut().map(|references| references.next_state());
    let mut encoder = Encoder::new(convert, limit.unwrap_or(usize::MAX), references.as_deref_mut());
    encoder.write_whole(value.clone(), place)?;
    if encoder.is_over_limit {
        return Ok(None);
    }
    let json = if encoder.has_surrogates { strings::to_ascii(&encoder.out) } else { encoder.out };
    if !is_state && find_excess(&json) == Some(Excess::Depth) {
        return Err(too_deep());
    }
    Ok(Some(PyBytes::new(value.py(), &json)))
}

fn too_deep() -> PyErr {
    PyRecursionError::new_err("the value is nested too deeply")
}

/// The entries of a dictionary, which another thread may change. PyO3's iterator would then panic.
struct Entries<'py> {
    dict: Bound<'py, PyDict>,
    length: usize,
    rest: std::iter::Take<BoundDictIterator<'py>>,
}

impl<'py> Entries<'py> {
    fn of(dict: &Bound<'py, PyDict>) -> Entries<'py> {
        Entries { dict: dict.clone(), length: dict.len(), rest: dict.iter().take(dict.len()) }
    }

    fn next(&mut self) -> PyResult<Option<(Any<'py>, Any<'py>)>> {
        if self.dict.len() != self.length {
            return Err(PyRuntimeError::new_err("dictionary changed size during iteration"));
        }
        Ok(self.rest.next())
    }
}

/// The values of a container that are not written yet.
enum Rest<'py> {
    One(Option<Any<'py>>),
    List(std::iter::Enumerate<BoundListIterator<'py>>),
    Tuple(std::iter::Enumerate<BoundTupleIterator<'py>>),
    /// With the positions at which the written elements begin. They get their commas when they are sorted.
    Set(std::vec::IntoIter<Any<'py>>, Vec<usize>),
    /// A dictionary whose keys are names.
    Object(Entries<'py>),
    /// Any other dictionary, and the entry whose key was written last.
    Pairs(Entries<'py>, Option<(Any<'py>, Any<'py>)>),
    /// The attributes of an instance, the fields of its class, and the last field if it has a default.
    Record(Entries<'py>, Bound<'py, PyDict>, Option<OptionalField<'py>>),
}

/// A field that is left out if it is encoded like its default.
struct OptionalField<'py> {
    default: Any<'py>,
    /// The comma and the name, in the output.
    name: Range<usize>,
}

struct OpenContainer<'py> {
    rest: Rest<'py>,
    /// Where its content begins in the output.
    start: usize,
    closing: &'static str,
    scope: Option<Scope>,
    /// The value that it encodes. A value that needs several containers is in the outermost.
    value: Option<Any<'py>>,
}

struct Encoder<'a, 'py> {
    out: Vec<u8>,
    open: Vec<OpenContainer<'py>>,
    /// The addresses of the values in `open`, to detect a cycle.
    ancestors: FxHashSet<usize>,
    convert: &'a Any<'py>,
    references: Option<&'a mut References>,
    limit: usize,
    is_over_limit: bool,
    has_surrogates: bool,
    gil: GilSharing<'py>,
}

impl<'a, 'py> Encoder<'a, 'py> {
    fn new(convert: &'a Any<'py>, limit: usize, references: Option<&'a mut References>) -> Self {
        Encoder {
            out: Vec::with_capacity(128),
            open: Vec::new(),
            ancestors: FxHashSet::default(),
            convert,
            references,
            limit,
            is_over_limit: false,
            has_surrogates: false,
            gil: GilSharing::new(convert.py()),
        }
    }

    fn write_whole(&mut self, value: Any<'py>, place: Place) -> PyResult<()> {
        self.begin(&value, place)?;
        while self.fits(0)
            && let Some(mut container) = self.open.pop()
        {
            match self.write_scalars(&mut container)? {
                Some((value, step)) => {
                    let place = container.scope.zip(step);
                    self.open.push(container);
                    self.begin_container(&value, place)?;
                }
                None => self.close(container),
            }
        }
        Ok(())
    }

    /// Whether the output can take that many more bytes.
    fn fits(&mut self, bytes: usize) -> bool {
        self.is_over_limit |= self.out.len().saturating_add(bytes) > self.limit;
        !self.is_over_limit
    }

    fn begin(&mut self, value: &Any<'py>, place: Place) -> PyResult<()> {
        if self.write_scalar(value)? { Ok(()) } else { self.begin_container(value, place) }
    }

    /// Continues a container up to its next value that is no scalar, and returns that.
    fn write_scalars(&mut self, of: &mut OpenContainer<'py>) -> PyResult<Option<(Any<'py>, Option<Step>)>> {
        while self.fits(0)
            && let Some((value, step)) = self.next_value(of)?
        {
            self.gil.count()?;
            if !self.write_scalar(&value)? {
                return Ok(Some((value, step)));
            }
        }
        Ok(None)
    }

    /// Returns false for a value that is no scalar of JSON.
    fn write_scalar(&mut self, value: &Any<'py>) -> PyResult<bool> {
        if let Ok(text) = value.cast_exact::<PyString>() {
            self.write_string(text)?;
        } else if value.is_exact_instance_of::<PyInt>() {
            let Ok(number) = value.extract::<i64>() else { return Ok(false) };
            self.write(itoa::Buffer::new().format(number));
        } else if value.is_none() {
            self.write("null");
        } else if let Ok(flag) = value.cast_exact::<PyBool>() {
            self.write(if flag.is_true() { "true" } else { "false" });
        } else if value.cast_exact::<PyFloat>().is_ok_and(|number| number.value().is_finite()) {
            self.write_repr(value)?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn write(&mut self, text: &str) {
        self.out.extend_from_slice(text.as_bytes());
    }

    fn write_repr(&mut self, number: &Any<'py>) -> PyResult<()> {
        self.out.extend_from_slice(number.repr()?.encode_utf8()?.as_bytes());
        Ok(())
    }

    fn write_string(&mut self, text: &Bound<'py, PyString>) -> PyResult<()> {
        if !self.fits(text.code_point_len()?) {
            return Ok(());
        }
        let bytes = text.encode_utf8().or_else(|_| {
            self.has_surrogates = true;
            PyResult::Ok(
                call_python_method(text.as_any(), "encode", ("utf-8", "surrogatepass"))?.cast_into()?,
            )
        })?;
        strings::write(&mut self.out, bytes.as_bytes());
        Ok(())
    }

    fn write_name(&mut self, name: &Any<'py>) -> PyResult<()> {
        self.write_string(name.cast()?)?;
        self.write(":");
        Ok(())
    }

    fn begin_container(&mut self, value: &Any<'py>, place: Place) -> PyResult<()> {
        let depth = self.open.len();
        if self.ancestors.contains(&value.as_ptr().addr()) {
            return Err(too_deep());
        }
        if depth >= MAX_OPEN_CONTAINERS {
            let limit = call_python_method(value.py().import("sys")?.as_any(), "getrecursionlimit", ())?;
            if depth >= limit.extract()? {
                return Err(too_deep());
            }
        }
        self.begin_by_type(value, place)?;
        if let Some(container) = self.open.get_mut(depth) {
            container.value = Some(value.clone());
            self.ancestors.insert(value.as_ptr().addr());
        }
        Ok(())
    }

    fn begin_by_type(&mut self, value: &Any<'py>, place: Place) -> PyResult<()> {
        if value.is_exact_instance_of::<PyDict>() || value.is_exact_instance_of::<PyList>() {
            let scope = self.enter(place, value, true);
            return self.begin_dict_or_list(value, scope);
        }
        if let Ok(tuple) = value.cast_exact::<PyTuple>() {
            let scope = self.enter(place, value, false);
            self.open(r#"{"$tuple":["#, Rest::Tuple(tuple.iter().enumerate()), "]}", scope);
            return Ok(());
        }
        let is_set = value.is_exact_instance_of::<PySet>();
        if !is_set && !value.is_exact_instance_of::<PyFrozenSet>() {
            return self.begin_converted(value, place);
        }
        if self.fits(value.len()?) {
            let scope = self.enter(place, value, is_set);
            let elements: Vec<_> = value.try_iter()?.collect::<PyResult<_>>()?;
            let opening = if is_set { r#"{"$set":["# } else { r#"{"$frozenset":["# };
            self.open(opening, Rest::Set(elements.into_iter(), Vec::new()), "]}", scope);
        }
        Ok(())
    }

    fn begin_dict_or_list(&mut self, value: &Any<'py>, scope: Option<Scope>) -> PyResult<()> {
        let Ok(dict) = value.cast::<PyDict>() else {
            self.open("[", Rest::List(value.cast::<PyList>()?.iter().enumerate()), "]", scope);
            return Ok(());
        };
        if !self.fits(dict.len().saturating_mul(r#""":0"#.len())) {
            return Ok(());
        }
        match self.is_object(dict)? {
            true => self.open("{", Rest::Object(Entries::of(dict)), "}", scope),
            false => self.open(r#"{"$dict":["#, Rest::Pairs(Entries::of(dict), None), "]}", scope),
        }
        Ok(())
    }

    /// Whether all keys are strings, and the dictionary cannot be taken for a tagged value.
    fn is_object(&mut self, dict: &Bound<'py, PyDict>) -> PyResult<bool> {
        let mut entries = Entries::of(dict);
        while let Some((key, _)) = entries.next()? {
            let Ok(name) = key.cast_exact::<PyString>() else { return Ok(false) };
            if entries.length == 1 {
                return Ok(!name.to_string_lossy().starts_with('$'));
            }
            self.gil.count()?;
        }
        Ok(true)
    }

    fn begin_converted(&mut self, value: &Any<'py>, place: Place) -> PyResult<()> {
        let conversion: Option<Conversion<'py>> = call_python(self.convert, (value,))?.extract()?;
        let Some((tag, content, is_mutable, fields)) = conversion else { return self.write_repr(value) };
        let Some(tag) = tag else {
            self.open("", Rest::One(Some(content)), "", None);
            return Ok(());
        };
        self.write("{");
        self.write_name(&tag)?;
        if let Some(fields) = fields {
            let scope = self.enter(place, value, is_mutable);
            self.open("{", Rest::Record(Entries::of(content.cast()?), fields, None), "}}", scope);
        } else if is_mutable {
            let scope = self.enter(place, value, true);
            let mut parts = content.cast::<PyList>()?.iter().enumerate();
            let items = parts.next();
            self.open("[", Rest::List(parts), "]}", None);
            items.map_or(Ok(()), |(_, items)| self.begin_dict_or_list(&items, scope))?;
        } else {
            self.open("", Rest::One(Some(content)), "}", None);
        }
        Ok(())
    }

    fn enter(&mut self, place: Place, value: &Any<'py>, is_mutable: bool) -> Option<Scope> {
        self.references.as_mut()?.enter(place?, value, is_mutable)
    }

    fn open(&mut self, opening: &str, rest: Rest<'py>, closing: &'static str, scope: Option<Scope>) {
        self.write(opening);
        self.open.push(OpenContainer { rest, start: self.out.len(), closing, scope, value: None });
    }

    /// Writes what precedes the next value of a container, and returns the value.
    fn next_value(&mut self, of: &mut OpenContainer<'py>) -> PyResult<Option<(Any<'py>, Option<Step>)>> {
        let start = of.start;
        let item = |encoder: &mut Self, (position, value)| {
            encoder.separate(start);
            (value, Some(Step::Position(position)))
        };
        Ok(match &mut of.rest {
            Rest::One(value) => value.take().map(|value| (value, None)),
            Rest::List(items) => items.next().map(|next| item(self, next)),
            Rest::Tuple(items) => items.next().map(|next| item(self, next)),
            Rest::Set(elements, starts) => {
                starts.push(self.out.len());
                elements.next().map(|element| (element, None))
            }
            Rest::Object(entries) => {
                let Some((name, value)) = entries.next()? else { return Ok(None) };
                self.separate(start);
                self.write_name(&name)?;
                Some((value, Some(Step::Key(name.unbind()))))
            }
            Rest::Pairs(entries, entry) => self.next_of_pair(start, entries, entry)?,
            Rest::Record(entries, fields, optional) => self.next_field(start, entries, fields, optional)?,
        })
    }

    fn separate(&mut self, start: usize) {
        if self.out.len() > start {
            self.write(",");
        }
    }

    fn next_of_pair(
        &mut self,
        start: usize,
        entries: &mut Entries<'py>,
        entry: &mut Option<(Any<'py>, Any<'py>)>,
    ) -> PyResult<Option<(Any<'py>, Option<Step>)>> {
        if let Some((key, value)) = entry.take() {
            self.write(",");
            return Ok(Some((value, Some(Step::Key(key.unbind())))));
        }
        if self.out.len() > start {
            self.write("]");
        }
        *entry = entries.next()?;
        let Some((key, _)) = entry else { return Ok(None) };
        self.separate(start);
        self.write("[");
        Ok(Some((key.clone(), None)))
    }

    fn next_field(
        &mut self,
        start: usize,
        entries: &mut Entries<'py>,
        fields: &Bound<'py, PyDict>,
        optional: &mut Option<OptionalField<'py>>,
    ) -> PyResult<Option<(Any<'py>, Option<Step>)>> {
        if let Some(field) = optional.take() {
            let mut default = Encoder::new(self.convert, usize::MAX, None);
            default.write_whole(field.default, None)?;
            if self.out[field.name.end..] == default.out {
                self.out.truncate(field.name.start);
            }
        }
        let Some((name, value)) = entries.next()? else { return Ok(None) };
        let before = self.out.len();
        self.separate(start);
        self.write_name(&name)?;
        let Some(defaults) = fields.get_item(&name)? else { return Ok(Some((value, None))) };
        let default = defaults.cast::<PyTuple>()?.iter().next();
        *optional = default.map(|default| OptionalField { default, name: before..self.out.len() });
        Ok(Some((value, Some(Step::Key(name.unbind())))))
    }

    fn close(&mut self, container: OpenContainer<'py>) {
        if let Rest::Set(_, starts) = &container.rest {
            let out = &self.out;
            let sort = || join_sorted(out, starts);
            let sorted = if starts.len() > LARGE_SET { self.convert.py().detach(sort) } else { sort() };
            self.out.truncate(container.start);
            self.out.extend_from_slice(&sorted);
        }
        self.write(container.closing);
        if let Some(value) = &container.value {
            self.ancestors.remove(&value.as_ptr().addr());
        }
        if let (Some(references), Some(scope)) = (&mut self.references, container.scope) {
            references.leave(scope);
        }
    }
}

/// Sorts the encoded elements of a set, because equal sets can iterate in different orders.
fn join_sorted(out: &[u8], bounds: &[usize]) -> Vec<u8> {
    let mut elements: Vec<&[u8]> = bounds.windows(2).map(|pair| &out[pair[0]..pair[1]]).collect();
    elements.sort_unstable();
    elements.join(&b',')
}
