//! A user's state machine on the simulated servers, in place of the key-value store.

mod folders;
mod ledger;
mod watched;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use raft_core::state_machine::StateMachine;
use raft_core::types::LogIndex;

use crate::fault::Fault;

pub(crate) use folders::Folders;
pub(crate) use ledger::{Flaw, Instance, Ledger, Pair, Step};
pub(crate) use watched::Watched;

/// Makes a state machine, which gets a folder if it keeps its state on disk.
pub(crate) type Make = Rc<dyn Fn(&Path) -> Box<dyn StateMachine>>;

/// Makes the state machines of a run.
#[derive(Clone)]
pub(crate) struct Maker {
    pub(crate) make: Make,
    /// `None` if the state is in memory.
    pub(crate) folders: Option<Arc<Folders>>,
    /// The highest version to which the cluster raises the state machine.
    pub(crate) version: u32,
    /// What the state machines are asked between commands. There may be none.
    pub(crate) queries: Arc<[Bytes]>,
}

impl Maker {
    /// Makes an empty state machine.
    pub(crate) fn make(&self, instance: Instance, ledger: &Ledger) -> Watched {
        let flaw = |words| Flaw::Panic {
            by: instance,
            after: LogIndex::ZERO,
            doing: "being made",
            words,
            steps: Vec::new(),
        };
        let folder = self.folders.as_ref().map(|folders| folders.open(instance)).transpose();
        let folder = folder.unwrap_or_else(|error| flaw(format!("no temporary folder: {error}")).raise());
        let path = folder.as_ref().map_or(Path::new(""), |folder| &folder.path);
        let made = catch_unwind(AssertUnwindSafe(|| (self.make)(path)));
        let own = made.unwrap_or_else(|panic| flaw(crate::words_of(panic.as_ref())).raise());
        Watched::new(own, self.version, self.queries.clone(), instance, ledger.clone()).in_folder(folder)
    }

    pub(crate) fn without_queries(&self) -> Maker {
        Maker { queries: Arc::new([]), ..self.clone() }
    }
}

/// Faults that are left out. They need the key-value store, or test only how a server reads its disk, which
/// is the same for every state machine.
pub(crate) const UNSUITABLE: &[Fault] = &[
    Fault::StateBit,
    Fault::EntryBit,
    Fault::KeyReused,
    Fault::LargeValue,
    Fault::RotBit,
    Fault::RotSector,
    Fault::RotIdentity,
    Fault::SegmentGone,
    Fault::SegmentCut,
    Fault::RotSnapshot,
    Fault::SnapshotCut,
    Fault::SnapshotGone,
    Fault::GoneBack,
];

/// The state machine under test, and the commands of the clients.
pub(crate) struct Tested {
    maker: Maker,
    /// After the last command, the first one follows again.
    commands: std::iter::Cycle<std::vec::IntoIter<Bytes>>,
    ledger: Ledger,
}

impl Tested {
    /// There must be at least one command.
    pub(crate) fn new(maker: Maker, commands: Vec<Bytes>, ledger: Ledger) -> Tested {
        Tested { maker, commands: commands.into_iter().cycle(), ledger }
    }

    /// Returns an empty state machine for a process of a server. `life` is the number of the process, from 1.
    pub(crate) fn machine(&self, server: usize, life: u64) -> Box<dyn StateMachine> {
        let instance = Instance { server: Some(server), life, restored: None };
        Box::new(self.maker.make(instance, &self.ledger))
    }

    pub(crate) fn next_command(&mut self) -> Bytes {
        self.commands.next().expect("there is a command")
    }
}
