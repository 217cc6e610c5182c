//! Exposes the value with which a lock names its holder.

use pyo3::prelude::*;
use raft_common::lock::holder::{self, Holder};

use crate::values::to_value;

/// Returns the host and the ID of this process.
#[pyfunction]
pub(crate) fn process_name() -> String {
    holder::process_name()
}

/// Returns the JSON of this process as the contender of a lock or semaphore.
#[pyfunction]
pub(crate) fn holder_json(permits: u64) -> String {
    holder::to_json(permits)
}

/// Whether a value is that of a lock or semaphore, rather than one that a program has published.
#[pyfunction]
pub(crate) fn names_holder(value: &Bound<'_, PyAny>) -> bool {
    to_value(value).is_ok_and(|value| Holder::parse(&value).is_some())
}
