//! Adapts a state machine that is written in C to the node's Rust traits.

mod on_disk;

use std::ffi::c_void;
use std::mem::offset_of;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use raft_fork::sync::Mutex;
use raft_node::core::state_machine::Committed;
use raft_node::machine::{Hosted, Machine};

use crate::arguments::{self, CStrArg};
use crate::calling_thread;
use crate::error::CallError;
use crate::handle::OwnerProcess;
use crate::state_machine::{raft_command, raft_reply, raft_state_machine};
use crate::status::raft_status::RAFT_CONFLICT;

/// The size of the struct in the first version that had it, up to the callbacks that may be missing.
const MIN_STRUCT_SIZE: usize = offset_of!(raft_state_machine, run_version);

type Apply = unsafe extern "C" fn(*mut c_void, *const raft_command, usize);
type Query = unsafe extern "C" fn(*mut c_void, *const c_void, usize, *mut raft_reply);
type Snapshot = unsafe extern "C" fn(*mut c_void, *mut raft_reply);

/// Where a state machine keeps its state, with the callbacks for that.
#[derive(Clone, Copy, Debug)]
enum StateStorage {
    /// `snapshot`, and `restore`, which has the same parameters as `query`.
    InMemory(Snapshot, Query),
    OnDisk(on_disk::OnDiskCallbacks),
}

impl StateStorage {
    /// Looks at the later callbacks only if it must: a program whose state is in memory may leave them
    /// uninitialised.
    fn of(machine: &raft_state_machine) -> Result<StateStorage, CallError> {
        match (machine.snapshot, machine.restore) {
            (Some(snapshot), Some(restore)) => Ok(StateStorage::InMemory(snapshot, restore)),
            (Some(_), None) => Err(missing("restore")),
            (None, None) if machine.open.is_some() => {
                on_disk::OnDiskCallbacks::of(machine).map(StateStorage::OnDisk)
            }
            (None, _) => Err(missing("snapshot")),
        }
    }
}

/// A state machine of the host program. `destroy` runs in [`StateMachineAdapter::end`], or when this is
/// dropped.
#[derive(Debug)]
pub(crate) struct StateMachineAdapter {
    name: String,
    version: u32,
    user_data: *mut c_void,
    apply: Apply,
    query: Query,
    storage: StateStorage,
    run_version: Option<unsafe extern "C" fn(*mut c_void, u32, *mut raft_reply)>,
    destroy: Option<unsafe extern "C" fn(*mut c_void)>,
    owner: OwnerProcess,
    /// A generation counter. Each start and each end of the node increments it, which invalidates earlier
    /// runs.
    runs: AtomicU64,
    /// Locked during each callback but `copy`.
    state: Mutex<CallbackState>,
    /// Locked during `copy`.
    copying: Mutex<()>,
}

// SAFETY: the pointer is only passed to the host's callbacks, and the header says on which threads they run.
unsafe impl Send for StateMachineAdapter {}
// SAFETY: likewise; locks allow only those calls at the same time that the header names.
unsafe impl Sync for StateMachineAdapter {}

/// What the state machine holds.
#[derive(Debug, Default)]
struct CallbackState {
    /// The start of the node to which the state belongs; 0 before the first command.
    run: u64,
    /// The state before the first command. A restarted node replays its log on it.
    first: Option<Bytes>,
    /// The version that was passed to `run_version` last; 0 if none was.
    version: u32,
    /// Whether a call of `close` is due.
    is_open: bool,
    is_destroyed: bool,
}

impl StateMachineAdapter {
    /// Copies the description of a state machine.
    ///
    /// # Safety
    /// `machine` is NULL, or points at a struct of the size that its first field says. Its name is NULL or a
    /// NUL-terminated string, and its callbacks may be called as the header says.
    pub(crate) unsafe fn read(machine: *const raft_state_machine) -> Result<StateMachineAdapter, CallError> {
        // SAFETY: guaranteed by the caller. Every field may be zero.
        let machine = unsafe { arguments::versioned(machine, MIN_STRUCT_SIZE, "the state machine")? };
        // SAFETY: guaranteed by the caller.
        let name = unsafe { CStrArg::new(machine.name) }.parse("the state machine's name")?;
        Ok(StateMachineAdapter {
            name,
            version: machine.version,
            user_data: machine.user_data,
            apply: machine.apply.ok_or_else(|| missing("apply"))?,
            query: machine.query.ok_or_else(|| missing("query"))?,
            storage: StateStorage::of(&machine)?,
            run_version: machine.run_version,
            destroy: machine.destroy,
            owner: OwnerProcess::current(),
            runs: AtomicU64::new(0),
            state: Mutex::default(),
            copying: Mutex::default(),
        })
    }

    /// Returns the state machine for another start of the node.
    pub(crate) fn run(self: &Arc<StateMachineAdapter>) -> Machine {
        let run = self.next_run();
        let StateStorage::OnDisk(callbacks) = self.storage else {
            return (Box::new(run) as Box<dyn Hosted>).into();
        };
        let run = on_disk::OnDiskRun { run, callbacks, digest: Arc::default() };
        Machine::on_disk(&self.name, run).with_version(self.version)
    }

    fn next_run(self: &Arc<StateMachineAdapter>) -> StateMachineRun {
        StateMachineRun { adapter: Arc::clone(self), number: self.runs.fetch_add(1, Ordering::SeqCst) + 1 }
    }

    /// Prevents further callbacks of all runs so far. Does not wait for the one that is running.
    pub(crate) fn end_run(&self) {
        self.runs.fetch_add(1, Ordering::SeqCst);
    }

    /// Waits for the callback that is running, allows no other, and runs `destroy`. A callback must not call
    /// this, because it would wait for itself.
    pub(crate) fn end(&self) {
        let mut state = self.state.lock();
        self.end_run();
        self.destroy_once(&mut state);
    }

    fn destroy_once(&self, state: &mut CallbackState) {
        self.close(state);
        let is_first = !std::mem::replace(&mut state.is_destroyed, true);
        if let Some(destroy) = self.destroy.filter(|_| is_first && self.owner.is_here()) {
            // SAFETY: this is the only call, and no other callback can follow.
            unsafe { destroy(self.user_data) };
        }
    }

    /// Rejects a call that would deadlock, because it comes from a callback.
    pub(crate) fn check_not_in_callback(&self) -> Result<(), CallError> {
        if calling_thread::is_inside(self) {
            let message =
                "a callback of a state machine cannot wait for its own node: it would wait for itself";
            return Err(CallError::new(RAFT_CONFLICT, message));
        }
        Ok(())
    }

    /// Runs a callback.
    fn call<T>(&self, callback: impl FnOnce(*mut c_void) -> T) -> T {
        calling_thread::inside(self, || callback(self.user_data))
    }

    /// Runs a callback that has one reply.
    fn reply(&self, callback: impl FnOnce(*mut c_void, *mut raft_reply)) -> Result<Bytes, String> {
        let mut reply = raft_reply::default();
        self.call(|user_data| callback(user_data, &raw mut reply));
        reply.into_written().map(Bytes::from)
    }

    fn take_snapshot(&self) -> Result<Bytes, String> {
        let StateStorage::InMemory(snapshot, _) = self.storage else { return Ok(Bytes::new()) };
        // SAFETY: the host allows the call on this thread, and the reply lives until it returns.
        self.reply(|user_data, reply| unsafe { snapshot(user_data, reply) })
    }

    fn restore(&self, snapshot: &Bytes) -> Result<(), String> {
        let StateStorage::InMemory(_, restore) = self.storage else { return Ok(()) };
        self.pass(restore, snapshot).map(drop)
    }

    /// Calls `query` or `restore`.
    fn pass(&self, callback: Query, bytes: &Bytes) -> Result<Bytes, String> {
        let bytes = AlignedBytes::new(bytes);
        // SAFETY: the host allows the call on this thread, and the bytes and the reply live until it returns.
        self.reply(|user_data, reply| unsafe { callback(user_data, bytes.data(), bytes.size, reply) })
    }

    fn switch(&self, state: &mut CallbackState, version: u32) -> Result<(), String> {
        state.version = version;
        let Some(run_version) = self.run_version else { return Ok(()) };
        // SAFETY: the host allows the call on this thread, and the reply lives until it returns.
        self.reply(|user_data, reply| unsafe { run_version(user_data, version, reply) }).map(drop)
    }

    fn apply(&self, batch: &[Committed<'_>]) -> Result<Vec<Bytes>, String> {
        let mut replies: Vec<raft_reply> = batch.iter().map(|_| raft_reply::default()).collect();
        let data: Vec<AlignedBytes> =
            batch.iter().map(|committed| AlignedBytes::new(committed.command)).collect();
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

impl Drop for StateMachineAdapter {
    fn drop(&mut self) {
        let mut state = std::mem::take(self.state.get_mut());
        self.destroy_once(&mut state);
    }
}

fn missing(callback: &str) -> CallError {
    arguments::null(&format!("the state machine's callback `{callback}`"))
}

/// Bytes for C: aligned as by `malloc`, and followed by a NUL.
struct AlignedBytes {
    words: Vec<u128>,
    size: usize,
}

impl AlignedBytes {
    fn new(bytes: &[u8]) -> AlignedBytes {
        let mut words = vec![0_u128; bytes.len() / size_of::<u128>() + 1];
        // SAFETY: the words have more bytes than are copied, and were allocated just now.
        unsafe {
            words.as_mut_ptr().cast::<u8>().copy_from_nonoverlapping(bytes.as_ptr(), bytes.len());
        }
        AlignedBytes { words, size: bytes.len() }
    }

    fn data(&self) -> *const c_void {
        self.words.as_ptr().cast()
    }
}

/// The state machine during one run of its node.
struct StateMachineRun {
    adapter: Arc<StateMachineAdapter>,
    number: u64,
}

impl StateMachineRun {
    fn check_current(&self) -> Result<(), String> {
        let is_current = self.adapter.runs.load(Ordering::SeqCst) == self.number;
        if is_current { Ok(()) } else { Err("the node was stopped".to_owned()) }
    }

    /// Runs a callback on the state of this run.
    fn with<T>(
        &self,
        work: impl FnOnce(&StateMachineAdapter, &mut CallbackState) -> Result<T, String>,
    ) -> Result<T, String> {
        let adapter = &*self.adapter;
        let mut state = adapter.state.lock();
        self.check_current()?;
        // An on-disk state is reset by `open` instead.
        if state.run < self.number && matches!(adapter.storage, StateStorage::InMemory(..)) {
            match state.first.clone() {
                None => state.first = Some(adapter.take_snapshot()?),
                Some(first) => {
                    adapter.restore(&first)?;
                    if state.version > 1 {
                        adapter.switch(&mut state, 1)?;
                    }
                }
            }
            state.run = self.number;
        }
        work(adapter, &mut state)
    }
}

impl Hosted for StateMachineRun {
    fn name(&self) -> String {
        self.adapter.name.clone()
    }

    fn version(&self) -> u32 {
        self.adapter.version
    }

    fn apply(&mut self, batch: &[Committed<'_>]) -> Result<Vec<Bytes>, String> {
        self.with(|adapter, _| adapter.apply(batch))
    }

    fn query(&mut self, query: &Bytes) -> Result<Bytes, String> {
        self.with(|adapter, _| adapter.pass(adapter.query, query))
    }

    fn snapshot(&mut self) -> Result<Bytes, String> {
        self.with(|adapter, _| adapter.take_snapshot())
    }

    fn restore(&mut self, snapshot: &Bytes) -> Result<(), String> {
        self.with(|adapter, _| adapter.restore(snapshot))
    }

    fn run_version(&mut self, version: u32) -> Result<(), String> {
        self.with(|adapter, state| adapter.switch(state, version))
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
        let adapter = Arc::new(unsafe { StateMachineAdapter::read(&raw const description) }.unwrap());
        let command = Bytes::new();
        let batch = [Committed { index: LogIndex(1), command: &command }];
        let mut given_up = adapter.next_run();
        assert!(given_up.apply(&batch).is_ok());
        adapter.end_run();
        assert!(given_up.apply(&batch).is_err());
        let mut last = adapter.next_run();
        assert!(last.apply(&batch).is_ok());
        adapter.end();
        assert!(last.apply(&batch).is_err() && last.snapshot().is_err());
        drop((adapter, given_up, last));
        assert_eq!(calls.into_inner(), 102);
    }
}
