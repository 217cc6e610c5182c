//! Finds the mutable objects that a state references more than once, while it is encoded.
//! `raft_py._objects.shared_references` says why, and restores them.

use pyo3::exceptions::PyIndexError;
use pyo3::prelude::*;
use pyo3::types::PyList;
use rustc_hash::FxHashMap;

/// The way from a container to one of its values.
pub(super) enum Step {
    Position(usize),
    /// A key of a dictionary, or the name of a field.
    Key(Py<PyAny>),
}

/// A container whose values are being searched.
#[derive(Clone, Copy)]
pub(super) struct Scope {
    /// Its position in [`References::paths`].
    path: Option<usize>,
    /// Whether it is immutable and may occur again. All its values then do, whatever their reference counts.
    may_repeat: bool,
}

/// The repeated references in several states, which count as the items of one list.
#[pyclass(module = "raft_py._native")]
#[derive(Default)]
pub(crate) struct References {
    states: usize,
    /// A tree: each step with the position of its parent.
    paths: Vec<(Option<usize>, Step)>,
    /// How many of `paths` are still needed when their containers have ended.
    needed: usize,
    /// The first path of each object that may occur again, by its address. The reference keeps that unique.
    first: FxHashMap<usize, (usize, Py<PyAny>)>,
    /// Each further path, with the first one.
    repeated: Vec<(usize, usize)>,
}

#[pymethods]
impl References {
    #[new]
    fn new() -> References {
        References::default()
    }

    fn __len__(&self) -> usize {
        self.repeated.len()
    }

    /// Returns `[path, first path]` of a repeated reference.
    fn pair<'py>(&self, py: Python<'py>, number: usize) -> PyResult<[Bound<'py, PyList>; 2]> {
        let &(further, first) = self.repeated.get(number).ok_or_else(|| PyIndexError::new_err(number))?;
        Ok([self.path(py, further)?, self.path(py, first)?])
    }
}

impl References {
    /// Returns the place of the next state.
    pub(super) fn next_state(&mut self) -> (Scope, Step) {
        self.states += 1;
        (Scope { path: None, may_repeat: true }, Step::Position(self.states - 1))
    }

    /// Notes a container, of which the caller holds one reference. Returns `None` if it occurred before.
    pub(super) fn enter(
        &mut self,
        (parent, step): (Scope, Step),
        value: &Bound<'_, PyAny>,
        is_mutable: bool,
    ) -> Option<Scope> {
        // Most containers have no reference besides their parent's, and need not be remembered.
        #[expect(deprecated, reason = "its replacement is unsafe")]
        let may_repeat = parent.may_repeat || value.get_refcnt() > 2;
        let path = self.paths.len();
        self.paths.push((parent.path, step));
        if is_mutable && may_repeat {
            self.needed = self.paths.len();
            let new = || (path, value.clone().unbind());
            let first = self.first.entry(value.as_ptr().addr()).or_insert_with(new).0;
            if first != path {
                self.repeated.push((path, first));
                return None;
            }
        }
        Some(Scope { path: Some(path), may_repeat: may_repeat && !is_mutable })
    }

    /// Ends a container.
    pub(super) fn leave(&mut self, scope: Scope) {
        self.paths.truncate(self.needed.max(scope.path.unwrap_or_default()));
    }

    fn path<'py>(&self, py: Python<'py>, last: usize) -> PyResult<Bound<'py, PyList>> {
        let steps = PyList::empty(py);
        for at in std::iter::successors(Some(last), |&at| self.paths[at].0) {
            match &self.paths[at].1 {
                Step::Position(position) => steps.append(position)?,
                Step::Key(key) => steps.append(key)?,
            }
        }
        steps.reverse()?;
        Ok(steps)
    }
}
