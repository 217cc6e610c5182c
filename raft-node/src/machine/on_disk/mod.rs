//! State machines whose state is in files, such as a database.
//!
//! | file | answers |
//! | --- | --- |
//! | `runner` | when is the state opened, saved, copied and replaced? |
//! | `resume_journal` | how does a restart keep a state that is newer than the snapshot? |
//! | `state_directories` | where are its files? |
//! | `pieces` | how does a folder become the pieces of a snapshot, and a folder again? |

mod resume_journal;
mod runner;
mod snapshot_format;
mod state_directories;

use std::path::{Path, PathBuf};

use bytes::Bytes;
use raft_core::state_machine::{Committed, StateMachine};

pub(super) use runner::OnDiskMachine;
pub(super) use state_directories::{DirectoryLocation, ResumeOptions, remove_or_warn, state_bytes};

/// Writes a copy of the saved state. See [`OnDisk::copy`].
pub type CopyTask = Box<dyn FnOnce() -> Result<(), String> + Send>;

/// A state machine that keeps its state in a directory, for example in a database. The state may be larger
/// than the memory, and a restart applies only the commands after the last `save`. Start it with
/// [`Machine::on_disk`](super::Machine::on_disk).
///
/// Changes must not become durable until [`save`](OnDisk::save), which the node calls at each snapshot,
/// after about `snapshot_mib` of commands, and at a graceful stop.
///
/// Each `save` has a random mark. If [`open`](OnDisk::open) returns that of the last snapshot or a later one,
/// the node keeps the directory. Otherwise it unpacks the snapshot's copy, and applies the log after it. So
/// the directory is only a cache, and may be deleted while the node is stopped.
///
/// Every call, and the task of `copy`, runs in the context of a tokio runtime, so it can wait for an async
/// library with `Handle::current().block_on`. That is the runtime in which the node was started, if any. A
/// single-threaded runtime drives its timers and I/O only while a thread is inside its `Runtime::block_on`.
/// Keep a thread there until the node has stopped, or use a multi-threaded runtime: otherwise such a wait
/// never ends.
///
/// A node without a data directory uses a temporary directory, and keeps its snapshots in memory.
///
/// ```
/// use std::fs;
/// use std::path::{Path, PathBuf};
///
/// use raft_node::machine::{Bytes, Committed, CopyTask, Machine, OnDisk};
/// use raft_node::{Config, NodeBuilder};
///
/// /// Counts commands. Its file has the count and the mark.
/// #[derive(Default)]
/// struct Counter {
///     file: PathBuf,
///     count: u64,
///     copied_count: u64,
/// }
///
/// impl OnDisk for Counter {
///     fn open(&mut self, folder: &Path) -> Result<Option<String>, String> {
///         *self = Counter { file: folder.join("count"), ..Counter::default() };
///         let saved = fs::read_to_string(&self.file).unwrap_or_default();
///         let Some((count, mark)) = saved.split_once(' ') else { return Ok(None) };
///         self.count = count.parse().map_err(|_| format!("{count:?} is no number"))?;
///         Ok(Some(mark.to_owned()))
///     }
///
///     fn apply(&mut self, batch: &[Committed<'_>]) -> Result<Vec<Bytes>, String> {
///         self.count += batch.len() as u64;
///         Ok(vec![Bytes::new(); batch.len()])
///     }
///
///     fn query(&mut self, _: &Bytes) -> Result<Bytes, String> {
///         Ok(self.count.to_string().into())
///     }
///
///     fn save(&mut self, mark: &str) -> Result<(), String> {
///         fs::write(&self.file, format!("{} {mark}", self.count)).map_err(|error| error.to_string())
///     }
///
///     fn copy(&mut self, folder: PathBuf) -> CopyTask {
///         self.copied_count = self.count;
///         let file = self.file.clone();
///         let target = folder.join("count");
///         Box::new(move || fs::copy(file, target).map(drop).map_err(|error| error.to_string()))
///     }
///
///     fn digest_of_copy(&self) -> Option<u64> {
///         Some(self.copied_count)
///     }
/// }
///
/// #[tokio::main]
/// async fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let machine = Machine::on_disk("counter", Counter::default());
///     let node = NodeBuilder::new(Config::for_tests("solo".parse()?)).start(machine)?;
///     node.store().propose(Some("counter"), "one more".into()).await?;
///     assert_eq!(node.store().query(Some("counter"), Bytes::new()).await?, "1");
///     node.stop().await;
///     Ok(())
/// }
/// ```
pub trait OnDisk: Send + 'static {
    /// Opens the state that was saved in a directory, and returns its mark. In an empty directory, it begins
    /// the initial state, and returns `None`. Either way it runs version 1 until [`OnDisk::run_version`].
    ///
    /// # Errors
    /// Why the files cannot be used. The node then unpacks its snapshot, and stops if that does not help.
    fn open(&mut self, folder: &Path) -> Result<Option<String>, String>;

    /// Whether a node without a snapshot can keep this folder, instead of beginning with an empty one. Only
    /// for a state machine whose log records the outcomes.
    #[doc(hidden)]
    fn can_resume(&mut self, folder: &Path) -> bool {
        let _ = folder;
        false
    }

    /// Whether the open state can continue from the snapshot with this mark, although it was saved again
    /// since. Only for a state machine that skips the commands that it already has.
    #[doc(hidden)]
    fn resume_from(&mut self, mark: &str) -> bool {
        let _ = mark;
        false
    }

    /// Applies commands in order and returns one answer for each.
    ///
    /// # Errors
    /// Why it cannot continue. The node then halts it. A failure of this host, such as a full disk, must
    /// be an error and not an answer: the other nodes would answer differently.
    fn apply(&mut self, batch: &[Committed<'_>]) -> Result<Vec<Bytes>, String>;

    /// Answers a query without changing the state. It sees the changes that are not saved yet.
    ///
    /// # Errors
    /// Why there is no answer. Only the query fails.
    fn query(&mut self, query: &Bytes) -> Result<Bytes, String>;

    /// Commits all changes since the last `save`, together with the mark, in one transaction. The mark has 32
    /// hexadecimal digits. A power failure may undo the transaction, but only as a whole.
    ///
    /// # Errors
    /// Why it cannot continue. The node then halts it.
    fn save(&mut self, mark: &str) -> Result<(), String>;

    /// Returns a task that writes the saved state, with its mark, to an empty directory. It may create files
    /// and directories there, but no symbolic links.
    ///
    /// The task runs on another thread, while commands and queries continue. `save` and `close` wait for it.
    /// If it fails, the node keeps its log, and retries at the next snapshot.
    ///
    /// A snapshot needs free disk space of twice the state's size, because the node packs this copy into a
    /// snapshot file before it deletes the copy.
    fn copy(&mut self, folder: PathBuf) -> CopyTask;

    /// As [`OnDisk::copy`], for a snapshot that the replicas compare.
    #[doc(hidden)]
    fn copy_for_comparison(&mut self, folder: PathBuf) -> CopyTask {
        self.copy(folder)
    }

    /// A hash of the data in the copy that the last task has written. The node calls this after that task has
    /// succeeded, and commands wait meanwhile, so let the task compute it.
    ///
    /// With it, the nodes compare their replicas at each snapshot, a minority heals, and
    /// `raft-server client repair-object` works. With `None`, this replica is not compared.
    ///
    /// Equal data must give the same hash on every node. So hash the records in a fixed order, and leave out
    /// the mark and the layout of the files, which differ between nodes. Otherwise the nodes report that
    /// intact replicas differ, and a repair replaces them. Do not use `DefaultHasher`, which can change with
    /// the compiler. To change what is hashed, or how, raise the version.
    ///
    /// The nodes compare these hashes only at the next snapshot. After you deploy a change of `apply`, run
    /// `raft-server client snapshot` to compare the replicas.
    fn digest_of_copy(&self) -> Option<u64> {
        None
    }

    /// Closes the files, and drops the changes since the last `save`. One call follows each `open`, also one
    /// that has failed.
    fn close(&mut self) {}

    /// The cluster runs this version from the next command on. The call comes again after `open`: the state
    /// is then that of the version already, so do not convert it twice.
    ///
    /// # Errors
    /// Why it cannot continue. The node then halts it.
    fn run_version(&mut self, version: u32) -> Result<(), String> {
        let _ = version;
        Ok(())
    }

    /// As [`StateMachine::level_raised`]. The call may come before `open`, and does not come again for a
    /// level that a snapshot includes.
    #[doc(hidden)]
    fn level_raised(&mut self, level: u32) {
        let _ = level;
    }

    /// A digest of the current state, as [`StateMachine::digest`]. It is called after each batch, so it must
    /// be fast. Without it or [`OnDisk::digest_of_copy`], only results are compared.
    fn digest(&self) -> u64 {
        0
    }

    /// Returns what a node runs, for tests with `raft_sim::custom_machine::StateMachineTest::on_disk`. It
    /// keeps its files in this directory, and uses neither threads nor random numbers. Errors are panics with
    /// the reason.
    fn into_state_machine(self, folder: &Path) -> Box<dyn StateMachine>
    where
        Self: Sized,
    {
        Box::new(OnDiskMachine::simulated(self, folder))
    }
}

#[cfg(test)]
mod tests;
