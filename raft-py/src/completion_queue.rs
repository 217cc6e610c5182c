//! Delivers the results of calls to an asyncio event loop. The client's thread never runs Python: while the
//! loop is busy, it would have to wait for the GIL, and nobody would read or write the sockets.

use std::sync::Arc;

use pyo3::exceptions::PyException;
use pyo3::intern;
use pyo3::prelude::*;
use raft_node::blocking::Mailbox;

use crate::errors::to_py_err;

/// Creates the result of a call in Python.
pub(crate) type ToPyResult = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;

/// The results for one event loop. The loop watches `fileno`, and then calls `settle`.
#[pyclass(frozen, name = "Results", module = "raft_py._native")]
pub(crate) struct CompletionQueue(Arc<Completions>);

/// The results that the event loop has not taken, each with its future.
type Completions = Mailbox<(Py<PyAny>, ToPyResult)>;

impl CompletionQueue {
    pub(crate) fn arrived(&self) -> Arc<Completions> {
        Arc::clone(&self.0)
    }
}

#[pymethods]
impl CompletionQueue {
    #[new]
    fn new(py: Python<'_>) -> PyResult<CompletionQueue> {
        Ok(CompletionQueue(Arc::new(Mailbox::new().map_err(|failure| to_py_err(py, failure))?)))
    }

    fn fileno(&self) -> i64 {
        self.0.descriptor()
    }

    /// Passes the results on to their futures.
    fn settle(&self, py: Python<'_>) -> PyResult<()> {
        let results = self.0.take_all();
        let mut ends = Ok(());
        for (future, translate) in results {
            let future = future.bind(py);
            match settle_one(future, translate) {
                Err(error) if error.is_instance_of::<PyException>(py) => {
                    error.write_unraisable(py, Some(future));
                }
                // Ctrl-C ends the loop, as in any callback.
                Err(error) => ends = Err(error),
                Ok(()) => {}
            }
        }
        ends
    }
}

fn settle_one(future: &Bound<'_, PyAny>, translate: ToPyResult) -> PyResult<()> {
    let py = future.py();
    let is_done = || future.call_method0(intern!(py, "done"))?.is_truthy();
    if is_done()? {
        return Ok(());
    }
    let result = translate(py);
    // This may have run signal handlers. For Ctrl-C, that of asyncio cancels the main task.
    if is_done()? {
        return Ok(());
    }
    match result {
        Ok(result) => future.call_method1(intern!(py, "set_result"), (result,))?,
        Err(error) => future.call_method1(intern!(py, "set_exception"), (error.into_value(py),))?,
    };
    Ok(())
}
