//! Calls the callbacks of a state machine that keeps its state on disk.

use std::ffi::{c_char, c_void};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use raft_node::machine::{Committed, Copying, OnDisk};

use super::{Aligned, Host, Keeps, Run, State, missing};
use crate::machine::{raft_reply, raft_state_machine};
use crate::problem::Problem;

/// A callback that takes a folder or a mark.
type WithText = unsafe extern "C" fn(*mut c_void, *const c_char, *mut raft_reply);

/// The callbacks in place of `snapshot` and `restore`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Callbacks {
    open: WithText,
    save: WithText,
    copy: WithText,
    close: unsafe extern "C" fn(*mut c_void),
}

impl Callbacks {
    pub(super) fn of(machine: &raft_state_machine) -> Result<Callbacks, Problem> {
        Ok(Callbacks {
            open: machine.open.ok_or_else(|| missing("open"))?,
            save: machine.save.ok_or_else(|| missing("save"))?,
            copy: machine.copy.ok_or_else(|| missing("copy"))?,
            close: machine.close.ok_or_else(|| missing("close"))?,
        })
    }
}

impl Host {
    /// Waits for a copy that is being written, and closes a state that is open.
    pub(super) fn close(&self, state: &mut State) {
        if let Keeps::OnDisk(Callbacks { close, .. }) = self.keeps
            && std::mem::take(&mut state.is_open)
            && self.home.is_here()
        {
            let _copying = self.copying.lock();
            // SAFETY: the host allows the call after `open`, while no other callback runs.
            self.call(|user_data| unsafe { close(user_data) });
        }
    }

    fn pass_text(&self, callback: WithText, text: &[u8]) -> Result<Bytes, String> {
        let text = Aligned::new(text);
        // SAFETY: the host allows the call on this thread, and the text and the reply live until it returns.
        self.reply(|user_data, reply| unsafe { callback(user_data, text.data().cast(), reply) })
    }
}

/// A state machine on disk during one run of its node.
pub(super) struct DiskRun {
    pub(super) run: Run,
    pub(super) callbacks: Callbacks,
}

impl OnDisk for DiskRun {
    fn open(&mut self, folder: &Path) -> Result<Option<String>, String> {
        let mark = self.run.with(|host, state| {
            // An earlier run may have been given up while its state was open.
            host.close(state);
            state.is_open = true;
            host.pass_text(self.callbacks.open, folder.as_os_str().as_bytes())
        })?;
        Ok((!mark.is_empty()).then(|| String::from_utf8_lossy(&mark).into_owned()))
    }

    fn apply(&mut self, batch: &[Committed<'_>]) -> Result<Vec<Bytes>, String> {
        self.run.with(|host, _| host.apply(batch))
    }

    fn query(&mut self, question: &Bytes) -> Result<Bytes, String> {
        self.run.with(|host, _| host.pass(host.query, question))
    }

    fn save(&mut self, mark: &str) -> Result<(), String> {
        self.run.with(|host, _| host.pass_text(self.callbacks.save, mark.as_bytes()).map(drop))
    }

    fn copy(&mut self, folder: PathBuf) -> Copying {
        let run = Run { host: Arc::clone(&self.run.host), number: self.run.number };
        let copy = self.callbacks.copy;
        Box::new(move || {
            let _copying = run.host.copying.lock();
            run.check_current()?;
            run.host.pass_text(copy, folder.as_os_str().as_bytes()).map(drop)
        })
    }

    fn close(&mut self) {
        // Ignore the error: the next run closes the state, or the end of the host does.
        let _ = self.run.with(|host, state| {
            host.close(state);
            Ok(())
        });
    }

    fn run_version(&mut self, version: u32) -> Result<(), String> {
        self.run.with(|host, state| host.switch(state, version))
    }
}
