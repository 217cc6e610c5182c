//! The loop that applies commands to a Python object.
//!
//! `raft_py._objects.machine_host` decides how a command runs, and what each failure means. Its decision
//! depends only on the command's *shape*, so it can store a function for the shape, and is not asked again.

use pyo3::exceptions::PyException;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyList, PyString, PyTuple};

use crate::codec::decoder::decode;
use crate::codec::encoder::encode;
use crate::command_batch::{apply_batch, decode_batch};
use crate::interpreter_exit::{call_python, call_user_code};

type Any<'py> = Bound<'py, PyAny>;

/// Applies commands, each with its log index, and returns their encoded results. `runners` has the functions
/// by shape. `read_tagged` and `convert` belong to the codecs of commands and of results.
///
/// # Errors
/// When the object fails.
#[pyfunction]
pub(crate) fn apply_commands<'py>(
    host: &Any<'py>,
    entries: Vec<(Any<'py>, Bound<'py, PyBytes>)>,
    runners: &Bound<'py, PyDict>,
    read_tagged: &Any<'py>,
    convert: &Any<'py>,
    takes_batches: bool,
) -> PyResult<Vec<Bound<'py, PyBytes>>> {
    let py = host.py();
    let run = |command: Any<'py>| {
        let shape = shape_of(&command)?;
        match runners.get_item(&shape)? {
            Some(runner) => call_python(&runner, (&command,)),
            None => call_python(&host.getattr("run_unresolved")?, (&command, &shape)),
        }
    };
    let apply_command = |data: &[u8]| {
        let result = match decode(data, read_tagged, false).map(run) {
            Ok(Ok(result)) => result,
            Ok(Err(error)) => return bytes_of(call_user_code(host, "result_of_exception", (error,))),
            Err(error) => return bytes_of(call_user_code(host, "result_of_undecodable", (data, error))),
        };
        match encode(&result, convert, false, None, None) {
            Ok(Some(encoded)) => Ok(encoded),
            Err(interrupt) if !interrupt.is_instance_of::<PyException>(py) => Err(interrupt),
            _ => bytes_of(call_user_code(host, "result_of_unencodable", (&result,))),
        }
    };
    let set_position = |position: usize| host.setattr(intern!(py, "position"), position);
    let apply_at = |position: usize, data: &[u8]| {
        set_position(position)?;
        apply_command(data)
    };
    let apply_entry = |(index, data): &(Any<'py>, Bound<'py, PyBytes>)| {
        host.setattr(intern!(py, "index"), index)?;
        match decode_batch(data.as_bytes()).filter(|_| takes_batches) {
            Some(commands) => {
                let results = apply_batch(commands, apply_at);
                set_position(0)?;
                Ok(PyBytes::new(py, &results?))
            }
            None => apply_command(data.as_bytes()),
        }
    };
    entries.iter().map(apply_entry).collect()
}

fn bytes_of(result: PyResult<Any<'_>>) -> PyResult<Bound<'_, PyBytes>> {
    Ok(result?.cast_into()?)
}

/// Returns a call without the values of its arguments: the object, the method, the number of positional
/// arguments, and the names of the others. All other commands have the shape `None`.
fn shape_of<'py>(command: &Any<'py>) -> PyResult<Option<Bound<'py, PyTuple>>> {
    let py = command.py();
    let Ok(call) = command.cast_exact::<PyDict>() else { return Ok(None) };
    let Some(method) = call.get_item(intern!(py, "call"))? else { return Ok(None) };
    let on = call.get_item(intern!(py, "on"))?.unwrap_or_else(|| intern!(py, "").clone().into_any());
    let count = match call.get_item(intern!(py, "args"))? {
        Some(arguments) if arguments.is_exact_instance_of::<PyList>() => arguments.len()?,
        Some(_) => return Ok(None),
        None => 0,
    };
    let names = match call.get_item(intern!(py, "named"))?.map(Bound::cast_into_exact::<PyDict>) {
        Some(Ok(named)) => named.keys().to_tuple(),
        Some(Err(_)) => return Ok(None),
        None => PyTuple::empty(py),
    };
    let is_text = |value: &Any<'py>| value.is_exact_instance_of::<PyString>();
    if is_text(&on) && is_text(&method) && names.iter().all(|name| is_text(&name)) {
        return (on, method, count, names).into_pyobject(py).map(Some);
    }
    Ok(None)
}
