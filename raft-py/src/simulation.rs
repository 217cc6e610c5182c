//! Runs a state machine that is written in Python on simulated clusters. `raft_py.testing` is what users see.

use std::panic::resume_unwind;
use std::path::Path;

use bytes::Bytes;
use pyo3::exceptions::PyAssertionError;
use pyo3::prelude::*;
use raft_node::machine::StateMachine;
use raft_sim::SeededRng;
use raft_sim::custom_machine::{Failure, StateMachineTest};

use crate::interpreter_exit::call_python;
use crate::machine::{Machine, PendingException, bytes, save_interrupt};

/// Ends the trial with this reason, without printing a panic.
fn fail(reason: String) -> ! {
    resume_unwind(Box::new(reason))
}

/// Returns a function that generates a command or a query. After an exception, it returns empty ones.
fn generator(draw: Py<PyAny>, raised: PendingException) -> impl FnMut(&mut SeededRng) -> Bytes + 'static {
    move |dice| {
        let drawn = Python::attach(|py| bytes(&call_python(draw.bind(py), (dice.next(),))?));
        drawn.unwrap_or_else(|error| {
            raised.lock().get_or_insert(error);
            Bytes::new()
        })
    }
}

/// Returns what a run has returned, or the exception that has ended it.
fn result_of<T>(run: Result<T, Failure>, raised: &PendingException) -> PyResult<T> {
    match raised.lock().take() {
        Some(error) => Err(error),
        None => run.map_err(|Failure { seed, message, .. }| PyAssertionError::new_err((seed, message))),
    }
}

/// Runs these seeds. `make` returns a new `Host`; `draw` and `ask` return an encoded command and query.
/// Returns how many commands completed, and a hash of all results.
#[pyfunction]
#[pyo3(signature = (make, draw, ask, version, seeds, on_disk=false))]
pub(crate) fn simulate(
    py: Python<'_>,
    make: Py<PyAny>,
    draw: Py<PyAny>,
    ask: Option<Py<PyAny>>,
    version: u32,
    seeds: Vec<u64>,
    on_disk: bool,
) -> PyResult<(u64, u64)> {
    let raised = PendingException::default();
    let kept = raised.clone();
    let machine = move |folder: &Path| -> Box<dyn StateMachine> {
        let made = Python::attach(|py| {
            let made = call_python(make.bind(py), ()).and_then(|host| Machine::new(&host));
            made.inspect_err(|error| save_interrupt(py, &kept, error))
        });
        let mut made = made.unwrap_or_else(|error| fail(format!("the class raised {error}")));
        made.raised = kept.clone();
        made.into_simulated(folder)
    };
    let draw = generator(draw, raised.clone());
    let trial = if on_disk {
        StateMachineTest::on_disk(machine, draw)
    } else {
        StateMachineTest::new(move || machine(Path::new("")), draw)
    };
    let mut trial = trial.with_version(version);
    if let Some(ask) = ask {
        trial = trial.with_queries(generator(ask, raised.clone()));
    }
    let mut answered = 0;
    let mut trace = 0_u64;
    for seed in seeds {
        let counts = result_of(trial.run(seed), &raised)?;
        answered += counts.answered;
        trace = trace.wrapping_add(counts.trace);
        py.check_signals()?;
    }
    result_of(trial.repeat(), &raised)?;
    Ok((answered, trace))
}
