//! Calls Python code that may still run when the interpreter exits. `clippy.toml` refuses other calls.

use pyo3::BoundObject as _;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyString, PyTuple, PyType};

/// Calls a method that runs the program's code, with new context variables. Otherwise a query could change
/// the results of later commands on one replica, as by setting the precision of `decimal`.
pub(crate) fn call_user_code<'py>(
    host: &Bound<'py, PyAny>,
    name: impl IntoPyObject<'py, Target = PyString>,
    arguments: impl IntoPyObject<'py, Target = PyTuple>,
) -> PyResult<Bound<'py, PyAny>> {
    static CONTEXT: PyOnceLock<Py<PyType>> = PyOnceLock::new();
    let py = host.py();
    let context = call_python(CONTEXT.import(py, "contextvars", "Context")?.as_any(), ())?;
    let arguments = arguments.into_pyobject(py).map_err(Into::into)?.into_bound();
    let call: Vec<_> = [host.getattr(name)?].into_iter().chain(arguments).collect();
    call_python_method(&context, intern!(py, "run"), PyTuple::new(py, call)?)
}

/// As [`call_python`], for a method.
pub(crate) fn call_python_method<'py>(
    object: &Bound<'py, PyAny>,
    name: impl IntoPyObject<'py, Target = PyString>,
    arguments: impl IntoPyObject<'py, Target = PyTuple>,
) -> PyResult<Bound<'py, PyAny>> {
    call_python(&object.getattr(name)?, arguments)
}

/// Calls a function that is written in Python, and so may still run when the interpreter exits.
pub(crate) fn call_python<'py>(
    function: &Bound<'py, PyAny>,
    arguments: impl IntoPyObject<'py, Target = PyTuple>,
) -> PyResult<Bound<'py, PyAny>> {
    // This precedes the guard, so that no Python object is dropped before it.
    let arguments = arguments.into_pyobject(function.py()).map_err(Into::into)?.into_bound();
    #[expect(clippy::disallowed_methods, reason = "this is the guarded call")]
    guarded(&mut || function.call1(&arguments))
}

/// Passes an exception that cannot be raised to `sys.unraisablehook`, which usually prints it.
pub(crate) fn report_unraisable(py: Python<'_>, error: PyErr, source: Option<&Bound<'_, PyAny>>) {
    let mut error = Some(error);
    #[expect(clippy::disallowed_methods, reason = "this is the guarded call")]
    guarded(&mut || error.take().expect("it is called once").write_unraisable(py, source));
}

/// Runs a call into Python. If the interpreter ends this thread meanwhile, the thread is parked instead.
fn guarded<T>(call: &mut dyn FnMut() -> T) -> T {
    // PyO3 declares that Python never unwinds. An optimiser that saw this call would remove the guard.
    let guard = ParkOnThreadExit;
    let result = std::hint::black_box(call)();
    std::mem::forget(guard);
    result
}

/// Before 3.14, a finalizing interpreter calls `pthread_exit` in a thread that still runs Python code. If
/// that unwound further, destructors would use the interpreter without the GIL, and crash the process.
struct ParkOnThreadExit;

impl Drop for ParkOnThreadExit {
    fn drop(&mut self) {
        while !std::thread::panicking() {
            std::thread::park();
        }
    }
}
