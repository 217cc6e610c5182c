//! Calls the callbacks of a state machine that keeps its state on disk.

use std::ffi::{c_char, c_void};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use raft_fork::sync::Mutex;
use raft_node::machine::{Committed, CopyTask, OnDisk};

use super::{AlignedBytes, CallbackState, StateMachineAdapter, StateMachineRun, StateStorage, missing};
use crate::error::CallError;
use crate::state_machine::{raft_reply, raft_state_machine};

/// A callback that takes a directory or a snapshot mark.
type TextCallback = unsafe extern "C" fn(*mut c_void, *const c_char, *mut raft_reply);

/// The callbacks in place of `snapshot` and `restore`.
#[derive(Clone, Copy, Debug)]
pub(super) struct OnDiskCallbacks {
    open: TextCallback,
    save: TextCallback,
    copy: TextCallback,
    close: unsafe extern "C" fn(*mut c_void),
}

impl OnDiskCallbacks {
    pub(super) fn of(machine: &raft_state_machine) -> Result<OnDiskCallbacks, CallError> {
        Ok(OnDiskCallbacks {
            open: machine.open.ok_or_else(|| missing("open"))?,
            save: machine.save.ok_or_else(|| missing("save"))?,
            copy: machine.copy.ok_or_else(|| missing("copy"))?,
            close: machine.close.ok_or_else(|| missing("close"))?,
        })
    }
}

impl StateMachineAdapter {
    /// Waits for a copy that is being written, and closes a state that is open.
    pub(super) fn close(&self, state: &mut CallbackState) {
        let StateStorage::OnDisk(OnDiskCallbacks { close, .. }) = self.storage else { return };
        let was_open = std::mem::take(&mut state.is_open);
        if was_open && self.owner.is_here() {
            let _copying = self.copying.lock();
            // SAFETY: the host allows the call after `open`, while no other callback runs.
            self.call(|user_data| unsafe { close(user_data) });
        }
    }

    fn pass_text(&self, callback: TextCallback, text: &[u8]) -> raft_reply {
        let text = AlignedBytes::new(text);
        let mut reply = raft_reply::default();
        // SAFETY: the host allows the call on this thread, and the text and the reply live until it returns.
        self.call(|user_data| unsafe { callback(user_data, text.data().cast(), &raw mut reply) });
        reply
    }
}

/// A state machine on disk during one run of its node.
pub(super) struct OnDiskRun {
    pub(super) run: StateMachineRun,
    pub(super) callbacks: OnDiskCallbacks,
    /// What the last `copy` has set.
    pub(super) digest: Arc<Mutex<Option<u64>>>,
}

impl OnDisk for OnDiskRun {
    fn open(&mut self, folder: &Path) -> Result<Option<String>, String> {
        let mark = self.run.with(|adapter, state| {
            // An earlier run may have been abandoned while its state was open.
            adapter.close(state);
            state.is_open = true;
            adapter.pass_text(self.callbacks.open, folder.as_os_str().as_bytes()).into_written()
        })?;
        Ok((!mark.is_empty()).then(|| String::from_utf8_lossy(&mark).into_owned()))
    }

    fn apply(&mut self, batch: &[Committed<'_>]) -> Result<Vec<Bytes>, String> {
        self.run.with(|adapter, _| adapter.apply(batch))
    }

    fn query(&mut self, query: &Bytes) -> Result<Bytes, String> {
        self.run.with(|adapter, _| adapter.pass(adapter.query, query))
    }

    fn save(&mut self, mark: &str) -> Result<(), String> {
        self.run
            .with(|adapter, _| adapter.pass_text(self.callbacks.save, mark.as_bytes()).into_written())
            .map(drop)
    }

    fn copy(&mut self, folder: PathBuf) -> CopyTask {
        let run = StateMachineRun { adapter: Arc::clone(&self.run.adapter), number: self.run.number };
        let copy = self.callbacks.copy;
        let digest = Arc::clone(&self.digest);
        Box::new(move || {
            let _copying = run.adapter.copying.lock();
            run.check_current()?;
            *digest.lock() = run.adapter.pass_text(copy, folder.as_os_str().as_bytes()).into_digest()?;
            Ok(())
        })
    }

    fn digest_of_copy(&self) -> Option<u64> {
        *self.digest.lock()
    }

    fn close(&mut self) {
        // Ignore the error: the next run closes the state, or dropping the adapter does.
        let _ = self.run.with(|adapter, state| {
            adapter.close(state);
            Ok(())
        });
    }

    fn run_version(&mut self, version: u32) -> Result<(), String> {
        self.run.with(|adapter, state| adapter.switch(state, version))
    }
}
