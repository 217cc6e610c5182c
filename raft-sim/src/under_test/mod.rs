//! A custom state machine on the simulated servers, in place of the key-value store.

mod instrumented;
mod reference_log;
mod state_dirs;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use raft_core::state_machine::StateMachine;
use raft_core::types::LogIndex;

use crate::fault::Fault;

pub(crate) use instrumented::InstrumentedMachine;
pub(crate) use reference_log::{Defect, InstanceId, MachineCall, OutputPair, ReferenceLog};
pub(crate) use state_dirs::StateDirs;

/// Makes a state machine, which gets a directory if it keeps its state on disk.
pub(crate) type MachineConstructor = Rc<dyn Fn(&Path) -> Box<dyn StateMachine>>;

/// Makes the state machines of a run.
#[derive(Clone)]
pub(crate) struct MachineFactory {
    pub(crate) make: MachineConstructor,
    /// `None` if the state is in memory.
    pub(crate) folders: Option<Arc<StateDirs>>,
    /// The highest version to which the cluster raises the state machine.
    pub(crate) version: u32,
    /// The queries that are sent between commands. There may be none.
    pub(crate) queries: Arc<[Bytes]>,
}

impl MachineFactory {
    /// Makes an empty state machine.
    pub(crate) fn make(&self, instance: InstanceId, ledger: &ReferenceLog) -> InstrumentedMachine {
        let defect = |words| Defect::Panic {
            by: instance,
            after: LogIndex::ZERO,
            doing: "being made",
            words,
            steps: Vec::new(),
        };
        let folder = self.folders.as_ref().map(|folders| folders.open(instance)).transpose();
        let folder = folder.unwrap_or_else(|error| defect(format!("no temporary folder: {error}")).raise());
        let path = folder.as_ref().map_or(Path::new(""), |folder| &folder.path);
        let made = catch_unwind(AssertUnwindSafe(|| (self.make)(path)));
        let own = made.unwrap_or_else(|panic| defect(crate::panic_message(panic.as_ref())).raise());
        InstrumentedMachine::new(own, self.version, self.queries.clone(), instance, ledger.clone())
            .in_folder(folder)
    }

    pub(crate) fn without_queries(&self) -> MachineFactory {
        MachineFactory { queries: Arc::new([]), ..self.clone() }
    }
}

/// Faults that are left out. They need the key-value store, or test only how a server reads its disk, which
/// is the same for every state machine.
pub(crate) const EXCLUDED_FAULTS: &[Fault] = &[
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
pub(crate) struct MachineUnderTest {
    factory: MachineFactory,
    /// After the last command, the first one follows again.
    commands: std::iter::Cycle<std::vec::IntoIter<Bytes>>,
    ledger: ReferenceLog,
}

impl MachineUnderTest {
    /// There must be at least one command.
    pub(crate) fn new(
        factory: MachineFactory,
        commands: Vec<Bytes>,
        ledger: ReferenceLog,
    ) -> MachineUnderTest {
        MachineUnderTest { factory, commands: commands.into_iter().cycle(), ledger }
    }

    /// Returns an empty state machine for a process of a server. `generation` is the number of the process,
    /// from 1.
    pub(crate) fn machine(&self, server: usize, generation: u64) -> Box<dyn StateMachine> {
        let instance = InstanceId { server: Some(server), generation, restored: None };
        Box::new(self.factory.make(instance, &self.ledger))
    }

    pub(crate) fn next_command(&mut self) -> Bytes {
        self.commands.next().expect("there is a command")
    }
}
