//! Validates the state machines of a node, and prepares them for the replica.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use raft_core::access::machine_command;
use raft_core::entry::Payload;
use raft_core::log::{PartlyLoaded, Recovered};
use raft_core::parts::{
    self, Address, CompositeMachine, MISSING_OBJECT_ADVICE, MISSING_VERSION_ADVICE, is_for_default_object,
    registered_object,
};
use raft_core::state_machine::StateMachine;
use raft_core::types::{Level, LogIndex};

use super::guarded::GuardedMachine;
use super::running_objects::{RunningObject, RunningObjects};
use super::threaded::ThreadedMachine;
use super::{Machine, MachineEvent, Object, watchdog};
use crate::settings::config::Storage;

/// The maximum number of objects of a node. Their names have to fit into the headers of a request.
const MAX_OBJECTS: usize = 256;

/// Further advice if the version of a Python class is too low, because a halted object prevents snapshots.
const HALTED_MIGRATION_ADVICE: &str = ". If run_version has halted the object after a replay with edited \
    code, give the earlier code that version, and let run_version do nothing for it. Run that, call \
    node.snapshot() or run `raft-server client snapshot`, and then migrate in the next version";

/// The store, and the objects beside it.
pub(crate) struct MachineSet {
    store: Box<dyn StateMachine>,
    objects: Vec<Object>,
}

/// Whether an entry up to the latest snapshot removes the object, or is a command that was not loaded.
fn snapshot_may_cover_removal(found: &PartlyLoaded, object: &Address) -> bool {
    let log = found.recovered();
    let snapshot = log.snapshot.unwrap_or_default().index;
    let removal = object.removal();
    let mut covered = log.entries.iter().take_while(|entry| entry.index <= snapshot);
    log.level >= Level::OBJECT_REMOVAL
        && covered.any(|entry| match &entry.payload {
            Payload::Command(command) => machine_command(&command.data).is_some_and(|it| it == removal),
            _ => entry.index <= found.unloaded(),
        })
}

impl MachineSet {
    pub(crate) fn new(store: impl StateMachine + 'static, machine: Machine) -> MachineSet {
        MachineSet { store: Box::new(store), objects: machine.objects }
    }

    pub(crate) fn has_objects(&self) -> bool {
        !self.objects.is_empty()
    }

    /// Checks the names and versions.
    ///
    /// # Errors
    /// Why one of them is invalid.
    pub(crate) fn check(&self) -> Result<(), String> {
        let count = self.objects.len();
        if count > MAX_OBJECTS {
            return Err(format!(
                "the node would have {count} objects, and at most {MAX_OBJECTS} are possible: keep many \
                 similar things in one object"
            ));
        }
        let mut names = BTreeSet::new();
        for object in &self.objects {
            let name = &object.name;
            object.address().map_err(|invalid| invalid.to_string())?;
            if object.version == 0 {
                return Err(format!("the version of the state machine {name} is 0: versions begin with 1"));
            }
            if !names.insert(name) {
                return Err(format!("two objects are named {name}: give each a name of its own"));
            }
        }
        Ok(())
    }

    /// Checks that this node can apply a log: it has the log's default object or neither has one, and it
    /// supports each object and version that the log names.
    ///
    /// # Errors
    /// What the log belongs to, and what to do.
    pub(crate) fn check_log(&self, found: &PartlyLoaded) -> Result<(), String> {
        let log = found.recovered();
        self.check_default(log)?;
        // The snapshot tells, when it is restored.
        let may_be_removed = |address: &Address| {
            let is_missing = self.objects.iter().all(|object| object.name != address.name());
            is_missing && !address.is_default() && snapshot_may_cover_removal(found, address)
        };
        let registered = log.entries.iter().filter_map(|entry| match &entry.payload {
            Payload::Command(command) => {
                registered_object(&command.data).filter(|(address, _)| !may_be_removed(address))
            }
            _ => None,
        });
        registered.rev().try_for_each(|(address, version)| self.check_supports(&address, version))
    }

    fn check_supports(&self, address: &Address, version: u32) -> Result<(), String> {
        let name = address.name();
        match self.objects.iter().find(|it| it.name == name && it.is_default == address.is_default()) {
            None if address.is_default() => Err(format!(
                "the log belongs to the state machine {name}, which cannot be renamed or replaced: start the \
                 node with it, or choose another data directory"
            )),
            None => Err(format!(
                "the log has the shared object {name}, and this node does not: {MISSING_OBJECT_ADVICE}"
            )),
            Some(object) if object.version < version => Err(format!(
                "the log has version {version} of the state machine {name}, and this node supports versions \
                 up to {}: {MISSING_VERSION_ADVICE}{}",
                object.version,
                if object.code.is_some() { HALTED_MIGRATION_ADVICE } else { "" }
            )),
            Some(_) => Ok(()),
        }
    }

    fn check_default(&self, log: &Recovered) -> Result<(), String> {
        let first = log.entries.iter().find_map(|entry| match &entry.payload {
            Payload::Command(command) => machine_command(&command.data),
            _ => None,
        });
        let Some(is_own) = first.map(|command| is_for_default_object(&command)) else { return Ok(()) };
        // Later parts of a log can begin with a command of any part.
        let is_conclusive = log.base.index == LogIndex::ZERO || log.level < Level::SHARED_OBJECTS;
        match self.objects.iter().find(|object| object.is_default) {
            None if is_own => {
                Err("the data directory belongs to a custom state machine, and this node would run the \
                 key-value store: start the program that it belongs to, or choose another data directory"
                    .to_owned())
            }
            Some(Object { name, .. }) if !is_own && is_conclusive => Err(format!(
                "the data directory belongs to the key-value store, and this node would run the state \
                 machine {name}: add it as a shared object, or choose another data directory"
            )),
            _ => Ok(()),
        }
    }

    /// Tells the objects on disk where their directories are.
    pub(crate) fn place_in(&self, storage: &Storage) {
        if let Storage::Directory(data_dir) = storage {
            self.objects.iter().for_each(|object| object.place.choose(data_dir, &object.name));
        }
    }

    /// Starts the objects' threads. `notify` wakes the event loop.
    pub(crate) fn build(
        self,
        notify: impl Fn(MachineEvent) + Send + Sync + 'static,
    ) -> io::Result<(CompositeMachine, Arc<RunningObjects>)> {
        let mut parts = CompositeMachine::new(self.store);
        if self.objects.is_empty() {
            return Ok((parts, Arc::default()));
        }
        let all = self.objects.iter().map(|object| RunningObject::of(object).map(Arc::new));
        let all = all.collect::<io::Result<Vec<_>>>()?;
        let notify = Arc::new(notify);
        let wake = Arc::clone(&notify);
        let watchdog = Arc::new(watchdog::spawn_watchdog(all.clone(), move || wake(MachineEvent::Ready))?);
        for (object, running) in self.objects.into_iter().zip(&all) {
            let Object { version, records_outcomes, .. } = object;
            let guarded = GuardedMachine::new(object, Arc::clone(running), Arc::clone(&watchdog));
            let notify = Arc::clone(&notify);
            let machine = Box::new(ThreadedMachine::spawn(guarded, move |event| notify(event))?);
            let part = parts::Object { address: running.address.clone(), version, machine };
            parts = if records_outcomes { parts.with_outcome_records(part) } else { parts.with(part) };
        }
        Ok((parts, Arc::new(RunningObjects::new(all))))
    }
}
