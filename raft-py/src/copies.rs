//! Copies parts of a replicated object for its readers, whose changes must not reach the object.

use pyo3::exceptions::{PyKeyError, PyRecursionError};
use pyo3::prelude::*;
use pyo3::types::iter::{BoundDictIterator, BoundListIterator};
use pyo3::types::{PyBool, PyBytes, PyDict, PyFloat, PyInt, PyList, PyString, PyTuple};

use crate::collector_pause::CollectorPause;
use crate::gil_sharing::{GilSharing, VALUES_PER_CHECK};
use crate::interpreter_exit::call_python;

type Any<'py> = Bound<'py, PyAny>;

/// Python's default recursion limit, which ends the copy of a value that contains itself.
const MAX_DEPTH: usize = 1000;

/// A large copy pauses the collector, and so keeps the GIL, for nearly that many values. They take less than
/// Python's switch interval.
const VALUES_PER_PAUSE: u32 = 16 * VALUES_PER_CHECK;

/// Copies dictionaries, lists and tuples with their content. `copy_other` gets any other mutable value.
///
/// # Errors
/// Those of `copy_other`, and `RecursionError`.
#[pyfunction]
pub(crate) fn deep_copy<'py>(value: Any<'py>, copy_other: &Any<'py>) -> PyResult<Any<'py>> {
    let mut gil = GilSharing::new(value.py());
    let Some(mut current) = ShallowCopy::of(&value)? else {
        return if is_scalar(&value) { Ok(value) } else { call_python(copy_other, (&value,)) };
    };
    // Each with the place that its child will take.
    let mut parents = Vec::new();
    let mut pause = None;
    let mut values = 0;
    loop {
        values = (values + 1) % VALUES_PER_PAUSE;
        match values {
            0 => pause = None,
            VALUES_PER_CHECK => pause = CollectorPause::begin(value.py()),
            _ => {}
        }
        if pause.is_none() {
            gil.count()?;
        }
        match current.rest.next() {
            Some((_, item)) if is_scalar(&item) => {}
            Some((place, item)) => match ShallowCopy::of(&item)? {
                Some(_) if parents.len() == MAX_DEPTH => {
                    return Err(PyRecursionError::new_err(
                        "the value is nested too deeply, or contains itself",
                    ));
                }
                Some(child) => parents.push((std::mem::replace(&mut current, child), place)),
                None => {
                    pause = None;
                    current.set(place, call_python(copy_other, (&item,))?)?;
                }
            },
            None => {
                let copy = current.finish()?;
                let Some((parent, place)) = parents.pop() else { return Ok(copy) };
                if matches!(&place, Place::Key(key) if !is_scalar(key)) {
                    pause = None; // Its `__hash__` may be Python code.
                }
                current = parent;
                current.set(place, copy)?;
            }
        }
    }
}

/// As `list(dict.items())`, but its pairs start no garbage collection.
#[pyfunction]
pub(crate) fn list_items<'py>(source: &Bound<'py, PyDict>) -> Bound<'py, PyList> {
    let is_large = source.len() >= VALUES_PER_CHECK as usize;
    let _pause = is_large.then(|| CollectorPause::begin(source.py()));
    source.items()
}

fn is_scalar(value: &Any<'_>) -> bool {
    value.is_exact_instance_of::<PyString>()
        || value.is_exact_instance_of::<PyInt>()
        || value.is_exact_instance_of::<PyFloat>()
        || value.is_exact_instance_of::<PyBool>()
        || value.is_exact_instance_of::<PyBytes>()
        || value.is_none()
}

enum Place<'py> {
    Key(Any<'py>),
    Position(usize),
}

enum Items<'py> {
    Dict(BoundDictIterator<'py>),
    List(std::iter::Enumerate<BoundListIterator<'py>>),
}

impl<'py> Items<'py> {
    fn next(&mut self) -> Option<(Place<'py>, Any<'py>)> {
        match self {
            Items::Dict(items) => items.next().map(|(key, item)| (Place::Key(key), item)),
            Items::List(items) => items.next().map(|(position, item)| (Place::Position(position), item)),
        }
    }
}

/// The copy of a container whose items are being replaced by their copies.
struct ShallowCopy<'py> {
    /// A dictionary or a list.
    copy: Any<'py>,
    rest: Items<'py>,
    is_tuple: bool,
}

impl<'py> ShallowCopy<'py> {
    /// This is atomic, whatever the node's thread changes meanwhile.
    fn of(value: &Any<'py>) -> PyResult<Option<ShallowCopy<'py>>> {
        if let Ok(dict) = value.cast_exact::<PyDict>() {
            let copy = dict.copy()?;
            let rest = Items::Dict(copy.iter());
            return Ok(Some(ShallowCopy { copy: copy.into_any(), rest, is_tuple: false }));
        }
        let (copy, is_tuple) = match (value.cast_exact::<PyList>(), value.cast_exact::<PyTuple>()) {
            (Ok(list), _) => (list.get_slice(0, list.len()), false),
            (_, Ok(tuple)) => (tuple.to_list(), true),
            _ => return Ok(None),
        };
        let rest = Items::List(copy.iter().enumerate());
        Ok(Some(ShallowCopy { copy: copy.into_any(), rest, is_tuple }))
    }

    fn set(&self, place: Place<'py>, item: Any<'py>) -> PyResult<()> {
        match place {
            // A key whose hash has changed would be added again, and the iterator would panic.
            Place::Key(key) if !self.copy.contains(&key)? => Err(PyKeyError::new_err((key.unbind(),))),
            Place::Key(key) => self.copy.set_item(key, item),
            Place::Position(position) => self.copy.cast::<PyList>()?.set_item(position, item),
        }
    }

    fn finish(self) -> PyResult<Any<'py>> {
        Ok(if self.is_tuple { self.copy.cast::<PyList>()?.to_tuple().into_any() } else { self.copy })
    }
}
