//! Brings the results of calls to an event loop. The client's thread never runs Python: while the loop is
//! busy, it would have to wait for the GIL, and nobody would read or write the sockets.

use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use pyo3::exceptions::PyException;
use pyo3::intern;
use pyo3::prelude::*;
use raft_fork::sync::Mutex;
use raft_node::blocking::{Failure, FailureCode};

use crate::errors::raised;

/// Creates the result of a call in Python.
type Translate = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;

/// The results for one event loop. The loop watches `fileno`, and then calls `settle`.
#[pyclass(frozen, module = "raft_py._native")]
pub(crate) struct Results(Arc<Arrived>);

/// The results that the event loop has not taken.
pub(crate) struct Arrived {
    results: Mutex<Vec<(Py<PyAny>, Translate)>>,
    /// The client's thread writes to the first socket, and the loop watches the second. There is a byte to
    /// read when there are results.
    bell: (UnixStream, UnixStream),
}

impl Arrived {
    /// Adds the result for a future. Returns whether the loop has to be told.
    pub(crate) fn add(&self, future: Py<PyAny>, translate: Translate) -> bool {
        let mut results = self.results.lock();
        results.push((future, translate));
        results.len() == 1
    }

    /// Tells the loop that there are results.
    pub(crate) fn ring(&self) {
        // Ignore the error: if there is no room, the loop has enough bytes to read.
        let _ = (&self.bell.0).write(&[0]);
    }
}

impl Results {
    pub(crate) fn arrived(&self) -> Arc<Arrived> {
        Arc::clone(&self.0)
    }
}

#[pymethods]
impl Results {
    #[new]
    fn new(py: Python<'_>) -> PyResult<Results> {
        let bell = UnixStream::pair().and_then(|(ringing, heard)| {
            ringing.set_nonblocking(true)?;
            heard.set_nonblocking(true)?;
            Ok((ringing, heard))
        });
        let bell = bell.map_err(|error: io::Error| {
            raised(py, Failure::new(FailureCode::System, format!("cannot create a socket pair: {error}")))
        })?;
        Ok(Results(Arc::new(Arrived { results: Mutex::default(), bell })))
    }

    fn fileno(&self) -> i32 {
        self.0.bell.1.as_raw_fd()
    }

    /// Passes the results on to their futures.
    fn settle(&self, py: Python<'_>) -> PyResult<()> {
        let mut bytes = [0; 64];
        // Ignore the result: the loop calls this again if more bytes are there.
        let _ = (&self.0.bell.1).read(&mut bytes);
        let results = std::mem::take(&mut *self.0.results.lock());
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

fn settle_one(future: &Bound<'_, PyAny>, translate: Translate) -> PyResult<()> {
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
