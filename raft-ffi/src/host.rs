//! Calls the callbacks of a host program's state machine.

mod on_disk;

use std::ffi::c_void;
use std::mem::offset_of;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use raft_fork::sync::Mutex;
use raft_node::core::state_machine::Committed;
use raft_node::machine::{Hosted, Machine};

use crate::caller;
use crate::handle::Home;
use crate::input::{self, Text};
use crate::machine::{raft_command, raft_reply, raft_state_machine};
use crate::problem::Problem;
use crate::status::raft_status::RAFT_CONFLICT;

/// The size of the struct in the first version that had it, up to the callbacks that may be missing.
const LEAST: usize = offset_of!(raft_state_machine, run_version);

type Apply = unsafe extern "C" fn(*mut c_void, *const raft_command, usize);
type Query = unsafe extern "C" fn(*mut c_void, *const c_void, usize, *mut raft_reply);
type Snapshot = unsafe extern "C" fn(*mut c_void, *mut raft_reply);

/// Where a state machine keeps its state, with the callbacks for that.
#[derive(Clone, Copy, Debug)]
enum Keeps {
    /// `snapshot`, and `restore`, which has the same parameters as `query`.
    InMemory(Snapshot, Query),
    OnDisk(on_disk::Callbacks),
}

impl Keeps {
    /// Looks at the later callbacks only if it must: a program from before them may have left them unset, and
    /// have been compiled with today's header.
    fn of(machine: &raft_state_machine) -> Result<Keeps, Problem> {
        match (machine.snapshot, machine.restore) {
            (Some(snapshot), Some(restore)) => Ok(Keeps::InMemory(snapshot, restore)),
            (Some(_), None) => Err(missing("restore")),
            (None, None) if machine.open.is_some() => on_disk::Callbacks::of(machine).map(Keeps::OnDisk),
            (None, _) => Err(missing("snapshot")),
        }
    }
}

/// A state machine of the host program. `destroy` runs in [`Host::end`], or when this is dropped.
#[derive(Debug)]
pub(crate) struct Host {
    name: String,
    version: u32,
    user_data: *mut c_void,
    apply: Apply,
    query: Query,
    keeps: Keeps,
    run_version: Option<unsafe extern "C" fn(*mut c_void, u32, *mut raft_reply)>,
    destroy: Option<unsafe extern "C" fn(*mut c_void)>,
    home: Home,
    /// Counts the starts of the node, and the ends after which nothing may call back.
    runs: AtomicU64,
    /// Locked during each callback but `copy`.
    state: Mutex<State>,
    /// Locked during `copy`.
    copying: Mutex<()>,
}

// SAFETY: the pointer is only passed to the host's callbacks, and the header says on which threads they run.
unsafe impl Send for Host {}
// SAFETY: likewise; locks allow only those calls at the same time that the header names.
unsafe impl Sync for Host {}

/// What the state machine holds.
#[derive(Debug, Default)]
struct State {
    /// The start of the node to which the state belongs; 0 before the first command.
    run: u64,
    /// The state before the first command. A node that is started again applies its log again.
    first: Option<Bytes>,
    /// The version that was passed to `run_version` last; 0 if none was.
    version: u32,
    /// Whether a call of `close` is due.
    is_open: bool,
    is_destroyed: bool,
}

impl Host {
    /// Copies the description of a state machine.
    ///
    /// # Safety
    /// `machine` is NULL, or points at a struct of the size that its first field says. Its name is NULL or a
    /// NUL-terminated text, and its callbacks may be called as the header says.
    pub(crate) unsafe fn read(machine: *const raft_state_machine) -> Result<Host, Problem> {
        // SAFETY: guaranteed by the caller. Every field may be zero.
        let machine = unsafe { input::versioned(machine, LEAST, "the state machine")? };
        // SAFETY: guaranteed by the caller.
        let name = unsafe { Text::new(machine.name) }.parse("the state machine's name")?;
        Ok(Host {
            name,
            version: machine.version,
            user_data: machine.user_data,
            apply: machine.apply.ok_or_else(|| missing("apply"))?,
            query: machine.query.ok_or_else(|| missing("query"))?,
            keeps: Keeps::of(&machine)?,
            run_version: machine.run_version,
            destroy: machine.destroy,
            home: Home::here(),
            runs: AtomicU64::new(0),
            state: Mutex::default(),
            copying: Mutex::default(),
        })
    }

    /// Returns the state machine for another start of the node.
    pub(crate) fn run(self: &Arc<Host>) -> Machine {
        let run = self.next_run();
        let Keeps::OnDisk(callbacks) = self.keeps else { return (Box::new(run) as Box<dyn Hosted>).into() };
        Machine::on_disk(&self.name, on_disk::DiskRun { run, callbacks }).with_version(self.version)
    }

    fn next_run(self: &Arc<Host>) -> Run {
        Run { host: Arc::clone(self), number: self.runs.fetch_add(1, Ordering::SeqCst) + 1 }
    }

    /// Lets no run of the node begin another callback. Does not wait for the one that is running.
    pub(crate) fn end_run(&self) {
        self.runs.fetch_add(1, Ordering::SeqCst);
    }

    /// Waits for the callback that is running, allows no other, and runs `destroy`. Called by that callback,
    /// it does nothing: `destroy` then runs once the node has ended.
    pub(crate) fn end(&self) {
        if self.check_outside().is_ok() {
            let mut state = self.state.lock();
            self.end_run();
            self.destroy_once(&mut state);
        }
    }

    fn destroy_once(&self, state: &mut State) {
        self.close(state);
        let is_first = !std::mem::replace(&mut state.is_destroyed, true);
        if let Some(destroy) = self.destroy.filter(|_| is_first && self.home.is_here()) {
            // SAFETY: this is the only call, and no other callback can follow.
            unsafe { destroy(self.user_data) };
        }
    }

    /// Refuses a call that would wait for the callback that makes it.
    pub(crate) fn check_outside(&self) -> Result<(), Problem> {
        if caller::is_inside(self) {
            let message =
                "a callback of a state machine cannot wait for its own node: it would wait for itself";
            return Err(Problem::new(RAFT_CONFLICT, message));
        }
        Ok(())
    }

    /// Runs a callback.
    fn call<T>(&self, callback: impl FnOnce(*mut c_void) -> T) -> T {
        caller::inside(self, || callback(self.user_data))
    }

    /// Runs a callback that has one reply.
    fn reply(&self, callback: impl FnOnce(*mut c_void, *mut raft_reply)) -> Result<Bytes, String> {
        let mut reply = raft_reply::default();
        self.call(|user_data| callback(user_data, &raw mut reply));
        reply.into_written().map(Bytes::from)
    }

    fn take_snapshot(&self) -> Result<Bytes, String> {
        let Keeps::InMemory(snapshot, _) = self.keeps else { return Ok(Bytes::new()) };
        // SAFETY: the host allows the call on this thread, and the reply lives until it returns.
        self.reply(|user_data, reply| unsafe { snapshot(user_data, reply) })
    }

    fn restore(&self, snapshot: &Bytes) -> Result<(), String> {
        let Keeps::InMemory(_, restore) = self.keeps else { return Ok(()) };
        self.pass(restore, snapshot).map(drop)
    }

    /// Calls `query` or `restore`.
    fn pass(&self, callback: Query, bytes: &Bytes) -> Result<Bytes, String> {
        let bytes = Aligned::new(bytes);
        // SAFETY: the host allows the call on this thread, and the bytes and the reply live until it returns.
        self.reply(|user_data, reply| unsafe { callback(user_data, bytes.data(), bytes.size, reply) })
    }

    fn switch(&self, state: &mut State, version: u32) -> Result<(), String> {
        state.version = version;
        let Some(run_version) = self.run_version else { return Ok(()) };
        // SAFETY: the host allows the call on this thread, and the reply lives until it returns.
        self.reply(|user_data, reply| unsafe { run_version(user_data, version, reply) }).map(drop)
    }

    fn apply(&self, batch: &[Committed<'_>]) -> Result<Vec<Bytes>, String> {
        let mut replies: Vec<raft_reply> = batch.iter().map(|_| raft_reply::default()).collect();
        let data: Vec<Aligned> = batch.iter().map(|committed| Aligned::new(committed.command)).collect();
        let commands: Vec<raft_command> = batch
            .iter()
            .zip(&data)
            .zip(&mut replies)
            .map(|((committed, data), reply)| raft_command {
                index: committed.index.0,
                data: data.data(),
                size: data.size,
                reply,
            })
            .collect();
        // SAFETY: the host allows the call on this thread. The commands live until it returns, with their
        // data and replies.
        self.call(|user_data| unsafe { (self.apply)(user_data, commands.as_ptr(), commands.len()) });
        replies.into_iter().map(|reply| reply.into_written().map(Bytes::from)).collect()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let mut state = std::mem::take(self.state.get_mut());
        self.destroy_once(&mut state);
    }
}

fn missing(callback: &str) -> Problem {
    input::null(&format!("the state machine's callback `{callback}`"))
}

/// Bytes for C: aligned as by `malloc`, and followed by a NUL.
struct Aligned {
    words: Vec<u128>,
    size: usize,
}

impl Aligned {
    fn new(bytes: &[u8]) -> Aligned {
        let mut words = vec![0_u128; bytes.len() / size_of::<u128>() + 1];
        // SAFETY: the words have more bytes than are copied, and were allocated just now.
        unsafe {
            words.as_mut_ptr().cast::<u8>().copy_from_nonoverlapping(bytes.as_ptr(), bytes.len());
        }
        Aligned { words, size: bytes.len() }
    }

    fn data(&self) -> *const c_void {
        self.words.as_ptr().cast()
    }
}

/// The state machine during one run of its node.
struct Run {
    host: Arc<Host>,
    number: u64,
}

impl Run {
    fn check_current(&self) -> Result<(), String> {
        let is_current = self.host.runs.load(Ordering::SeqCst) == self.number;
        if is_current { Ok(()) } else { Err("the node was stopped".to_owned()) }
    }

    /// Runs a callback on the state of this run.
    fn with<T>(&self, work: impl FnOnce(&Host, &mut State) -> Result<T, String>) -> Result<T, String> {
        let host = &*self.host;
        let mut state = host.state.lock();
        self.check_current()?;
        // A state on disk begins anew with `open`.
        if state.run < self.number && matches!(host.keeps, Keeps::InMemory(..)) {
            match state.first.clone() {
                None => state.first = Some(host.take_snapshot()?),
                Some(first) => {
                    host.restore(&first)?;
                    if state.version > 1 {
                        host.switch(&mut state, 1)?;
                    }
                }
            }
            state.run = self.number;
        }
        work(host, &mut state)
    }
}

impl Hosted for Run {
    fn name(&self) -> String {
        self.host.name.clone()
    }

    fn version(&self) -> u32 {
        self.host.version
    }

    fn apply(&mut self, batch: &[Committed<'_>]) -> Result<Vec<Bytes>, String> {
        self.with(|host, _| host.apply(batch))
    }

    fn query(&mut self, question: &Bytes) -> Result<Bytes, String> {
        self.with(|host, _| host.pass(host.query, question))
    }

    fn snapshot(&mut self) -> Result<Bytes, String> {
        self.with(|host, _| host.take_snapshot())
    }

    fn restore(&mut self, snapshot: &Bytes) -> Result<(), String> {
        self.with(|host, _| host.restore(snapshot))
    }

    fn run_version(&mut self, version: u32) -> Result<(), String> {
        self.with(|host, state| host.switch(state, version))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use raft_node::core::types::LogIndex;

    use super::*;

    fn count(calls: *mut c_void, number: usize) {
        // SAFETY: the test below passes an `AtomicUsize` that outlives the state machine.
        unsafe { &*calls.cast::<AtomicUsize>() }.fetch_add(number, Ordering::SeqCst);
    }

    unsafe extern "C" fn apply(calls: *mut c_void, _: *const raft_command, _: usize) {
        count(calls, 1);
    }

    unsafe extern "C" fn pass(_: *mut c_void, _: *const c_void, _: usize, _: *mut raft_reply) {}

    unsafe extern "C" fn snapshot(_: *mut c_void, _: *mut raft_reply) {}

    unsafe extern "C" fn destroy(calls: *mut c_void) {
        count(calls, 100);
    }

    #[test]
    fn nothing_calls_back_after_the_end() {
        let calls = AtomicUsize::new(0);
        let description = raft_state_machine {
            size: size_of::<raft_state_machine>(),
            name: c"counter".as_ptr(),
            version: 1,
            user_data: (&raw const calls).cast_mut().cast(),
            apply: Some(apply),
            query: Some(pass),
            snapshot: Some(snapshot),
            restore: Some(pass),
            run_version: None,
            destroy: Some(destroy),
            open: None,
            save: None,
            copy: None,
            close: None,
        };
        // SAFETY: the description is complete, and its callbacks may be called with `calls`.
        let host = Arc::new(unsafe { Host::read(&raw const description) }.unwrap());
        let command = Bytes::new();
        let batch = [Committed { index: LogIndex(1), command: &command }];
        let mut given_up = host.next_run();
        assert!(given_up.apply(&batch).is_ok());
        host.end_run();
        assert!(given_up.apply(&batch).is_err());
        let mut last = host.next_run();
        assert!(last.apply(&batch).is_ok());
        host.end();
        assert!(last.apply(&batch).is_err() && last.snapshot().is_err());
        drop((host, given_up, last));
        assert_eq!(calls.into_inner(), 102);
    }
}
