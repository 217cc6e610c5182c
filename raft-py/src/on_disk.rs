//! A state machine in Python that keeps its state on disk. `raft_py._objects.on_disk.OnDiskHost` is its
//! other half.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use pyo3::prelude::*;
use raft_node::machine::{self, Committed, CopyTask, Hosted, OnDisk, StateMachine};

use crate::interpreter_exit::call_user_code;
use crate::machine::Machine;

impl Machine {
    /// Returns what a node runs.
    pub(crate) fn into_machine(self) -> machine::Machine {
        if !self.is_on_disk {
            return machine::Machine::from(Box::new(self) as Box<dyn Hosted>);
        }
        let name = self.name();
        let version = self.version();
        let reader = self.records_outcomes.then(|| self.clone());
        let files = OnDiskMachine { host: self, has_digest: false };
        let mut object =
            machine::Machine::on_disk(name, files).with_version(version).saved_only_at_snapshots();
        let Some(reader) = reader else { return object };
        if let Some(guard) = reader.command_guard.clone() {
            let host = reader.clone();
            let interrupt = move || drop(host.call(|host| call_user_code(host, "interrupt", ()).map(drop)));
            let host = reader.clone();
            let progress = move || host.call(|host| call_user_code(host, "describe_progress", ())?.extract());
            object = object.with_command_guard(guard, interrupt, move || progress().ok().flatten());
        }
        object
            .with_outcome_records(reader.complaint())
            .with_concurrent_queries(move |query| reader.run_query(query))
    }

    /// Returns what a simulated server runs. Only a state on disk uses the folder.
    pub(crate) fn into_simulated(self, folder: &Path) -> Box<dyn StateMachine> {
        if !self.is_on_disk {
            return self.into_state_machine();
        }
        OnDiskMachine { host: self, has_digest: true }.into_state_machine(folder)
    }
}

/// A `OnDiskHost`.
struct OnDiskMachine {
    host: Machine,
    /// A digest reads the whole state, so only simulations have one.
    has_digest: bool,
}

impl OnDiskMachine {
    fn copy_task(&self, folder: PathBuf, is_compared: bool) -> CopyTask {
        let machine = self.host.clone();
        Box::new(move || machine.call(|host| call_user_code(host, "copy", (folder, is_compared)).map(drop)))
    }
}

impl OnDisk for OnDiskMachine {
    fn open(&mut self, folder: &Path) -> Result<Option<String>, String> {
        self.host.call(|host| call_user_code(host, "open", (folder,))?.extract())
    }

    fn can_resume(&mut self, folder: &Path) -> bool {
        self.host.call(|host| call_user_code(host, "can_resume", (folder,))?.extract()).unwrap_or(false)
    }

    fn resume_from(&mut self, mark: &str) -> bool {
        self.host.call(|host| call_user_code(host, "resume_from", (mark,))?.extract()).unwrap_or(false)
    }

    fn apply(&mut self, batch: &[Committed<'_>]) -> Result<Vec<Bytes>, String> {
        self.host.apply(batch)
    }

    fn query(&mut self, question: &Bytes) -> Result<Bytes, String> {
        self.host.query(question)
    }

    fn save(&mut self, mark: &str) -> Result<(), String> {
        self.host.call(|host| call_user_code(host, "save", (mark,)).map(drop))
    }

    fn copy(&mut self, folder: PathBuf) -> CopyTask {
        self.copy_task(folder, false)
    }

    fn copy_for_comparison(&mut self, folder: PathBuf) -> CopyTask {
        self.copy_task(folder, true)
    }

    fn digest_of_copy(&self) -> Option<u64> {
        self.host.call(|host| host.getattr("digest_of_copy")?.extract()).ok()?
    }

    fn close(&mut self) {
        if let Err(reason) = self.host.call(|host| call_user_code(host, "close", ()).map(drop)) {
            tracing::warn!(reason, "the state on disk was not closed");
        }
    }

    fn level_raised(&mut self, level: u32) {
        Hosted::level_raised(&mut self.host, level);
    }

    fn run_version(&mut self, version: u32) -> Result<(), String> {
        self.host.run_version(version)
    }

    fn digest(&self) -> u64 {
        if !self.has_digest {
            return 0;
        }
        let digest = self.host.call(|host| call_user_code(host, "digest", ())?.extract());
        digest.unwrap_or_else(|reason| std::panic::resume_unwind(Box::new(reason)))
    }
}
