//! State machines of your own, which the cluster replicates in place of the key-value store.
//!
//! There are four ways to write one:
//!
//! | implement | if |
//! | --- | --- |
//! | [`App`] | serde can serialize the state |
//! | [`StateMachine`] | the state is large, or commands have an encoding of their own |
//! | [`Hosted`] | the program is written in another language, or a call may take long |
//! | [`OnDisk`] | the state is in a database, or in other files |
//!
//! [`Replicated`](crate::Replicated) runs an [`App`].
//!
//! All nodes of a cluster must run the same state machine: nodes refuse others whose machine has another
//! name. The same commands must have the same effect on every node. So a state machine must not read a clock,
//! draw random numbers, or depend on the order in which a hash map iterates. Put such values into the command
//! instead.
//!
//! # Versions
//!
//! To change what a command does, or to add one, raise the version of the state machine, and keep the earlier
//! behaviour for the earlier versions. Then upgrade the nodes one by one. A cluster runs the highest version
//! that all its members support. The change itself is an entry in the log, so it takes effect at the same
//! place on every node, and again when a node replays its log.

mod app;
mod beside;
mod calls;
mod envelope;
mod hosted;
mod on_disk;
mod questions;
mod running;

use std::sync::Arc;

use raft_core::access::machine_command;
use raft_core::entry::{Entry, Payload};

pub use app::App;
pub use bytes::Bytes;
pub use hosted::{Complaint, Hosted};
pub use on_disk::{Copying, OnDisk};
pub use raft_core::state_machine::{Committed, PiecesWanted, RestoreError, StateMachine};

pub(crate) use app::{Since, decode, encode};
pub(crate) use calls::{ADVICE, describe};
pub(crate) use envelope::{Stop, describe_own_command, user_command, version_command};
pub(crate) use questions::{Questions, failure};
pub(crate) use running::{Running, compare};

use envelope::is_own_command;
use running::check_name;

use crate::settings::config::Storage;

/// A state machine with its name and version, ready to start a node with.
pub struct Machine {
    name: String,
    version: u32,
    machine: Box<dyn StateMachine>,
    since: Option<Since>,
    has_thread: bool,
    complaint: Complaint,
    /// Where it keeps its files, if it has any.
    place: on_disk::Place,
}

impl std::fmt::Debug for Machine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Machine")
            .field("name", &self.name)
            .field("version", &self.version)
            .finish_non_exhaustive()
    }
}

impl Machine {
    /// Names an empty state machine. The name consists of up to 64 letters, digits, `.`, `_` and `-`.
    #[must_use]
    pub fn new(name: impl Into<String>, machine: impl StateMachine + 'static) -> Machine {
        let machine = Box::new(machine);
        let complaint = Complaint::default();
        let place = on_disk::Place::default();
        Machine { name: name.into(), version: 1, machine, since: None, has_thread: false, complaint, place }
    }

    /// Names a state machine that keeps its state in the folder `database-NAME` of the data directory.
    #[must_use]
    pub fn on_disk(name: impl Into<String>, machine: impl OnDisk) -> Machine {
        let place = on_disk::Place::default();
        let machine = Machine::new(name, on_disk::Runner::new(machine, place.clone())).on_its_own_thread();
        Machine { place, ..machine }
    }

    /// Sets the highest version that the state machine supports. Without this, it is 1.
    #[must_use]
    pub fn with_version(self, version: u32) -> Machine {
        Machine { version, ..self }
    }

    /// Gives the state machine a thread of its own. The node then continues to lead even if a call takes
    /// longer than an election timeout. Each command takes a little longer.
    #[must_use]
    pub fn on_its_own_thread(self) -> Machine {
        Machine { has_thread: true, ..self }
    }
}

impl<A: App> From<A> for Machine {
    fn from(state: A) -> Machine {
        let machine = Machine::new(A::NAME, app::AppMachine::new(state, envelope::stop));
        Machine { version: A::VERSION, since: Some(app::since::<A>), ..machine }
    }
}

impl From<Box<dyn Hosted>> for Machine {
    fn from(hosted: Box<dyn Hosted>) -> Machine {
        let name = hosted.name();
        let version = hosted.version();
        let complaint = hosted.complaint();
        let machine = hosted::HostedMachine::new(hosted, envelope::stop);
        let machine = Machine::new(name, machine).with_version(version).on_its_own_thread();
        Machine { complaint, ..machine }
    }
}

/// What a node replicates.
pub(crate) enum Replicates {
    /// The key-value store.
    Store(Box<dyn StateMachine>),
    Own(Machine),
}

/// How the node talks to a state machine of the user's own.
#[derive(Clone, Debug)]
pub(crate) struct Own {
    pub(crate) running: Arc<Running>,
    /// The queries under way, if the state machine has a thread of its own.
    pub(crate) questions: Option<Arc<Questions>>,
    /// Reads commands before they enter the log, if it is an [`App`].
    pub(crate) since: Option<Since>,
    pub(crate) complaint: Complaint,
}

/// What another thread tells the node's event loop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Said {
    /// There are answers, or another piece of a snapshot, or a call hangs or has ended.
    Ready,
    /// The state machine cannot continue, for this reason.
    Failed(String),
}

impl Replicates {
    /// Checks the name and version.
    ///
    /// # Errors
    /// Why one of them is invalid.
    pub(crate) fn check(&self) -> Result<(), String> {
        match self {
            Replicates::Store(_) => Ok(()),
            Replicates::Own(machine) => check_name(&machine.name, machine.version),
        }
    }

    /// Checks that a log belongs to the kind of state machine that the node runs.
    ///
    /// # Errors
    /// What the log belongs to, and what to do.
    pub(crate) fn check_log(&self, entries: &[Entry]) -> Result<(), String> {
        let command = entries.iter().find_map(|entry| match &entry.payload {
            Payload::Command(command) => machine_command(&command.data),
            _ => None,
        });
        let Some(is_own) = command.map(|command| is_own_command(&command)) else { return Ok(()) };
        match self {
            Replicates::Store(_) if is_own => Err(
                "the data directory belongs to a state machine of somebody's own, and this node would run \
                 the key-value store: start the program that it belongs to, or choose another data directory"
                    .to_owned(),
            ),
            Replicates::Own(machine) if !is_own => Err(format!(
                "the data directory belongs to the key-value store, and this node would run the state \
                 machine {}: choose another data directory",
                machine.name
            )),
            _ => Ok(()),
        }
    }

    /// Tells a state machine on disk where its folder is.
    pub(crate) fn place_in(&self, storage: &Storage) {
        if let (Replicates::Own(machine), Storage::Directory(data_dir)) = (self, storage) {
            machine.place.choose(data_dir, &machine.name);
        }
    }

    /// Makes the state machine for the replica. `tell` wakes the event loop.
    pub(crate) fn build(
        self,
        tell: impl Fn(Said) + Send + Sync + 'static,
    ) -> std::io::Result<(Box<dyn StateMachine>, Option<Own>)> {
        let Machine { name, version, machine, since, has_thread, complaint, .. } = match self {
            Replicates::Store(store) => return Ok((store, None)),
            Replicates::Own(machine) => machine,
        };
        let running = Arc::new(Running::new(name, version));
        let tell = Arc::new(tell);
        let wake = Arc::clone(&tell);
        let lookout = calls::look_out(running.clone(), move || wake(Said::Ready))?;
        let machine = envelope::Envelope::new(machine, running.clone(), lookout);
        if !has_thread {
            return Ok((Box::new(machine), Some(Own { running, questions: None, since, complaint })));
        }
        let questions = Arc::new(Questions::default());
        let beside = beside::Beside::spawn(Box::new(machine), questions.clone(), move |said| tell(said))?;
        Ok((Box::new(beside), Some(Own { running, questions: Some(questions), since, complaint })))
    }
}

#[cfg(test)]
mod tests;
