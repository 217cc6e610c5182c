//! Runs an [`OnDisk`] state machine as a [`StateMachine`].
//!
//! After a start, the node either restores its snapshot, or applies its log from the first entry. So the
//! runner opens nothing until the first call shows which of the two happens.

use std::cell::RefCell;
use std::io;
use std::path::Path;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::thread::JoinHandle;

use bytes::Bytes;
use raft_core::state_machine::{Committed, PiecesWanted, RestoreError, SnapshotDigest, StateMachine};
use raft_core::types::LogIndex;

use super::super::error_slot::ErrorSlot;
use super::OnDisk;
use super::snapshot_format::{DirectoryPacker, DirectoryUnpacker, SnapshotHeader};
use super::state_directories::{
    COPY, CURRENT, DirectoryLocation, StateDirectories, UNPACKED, random_hex, remove_or_warn,
};
use crate::system::threads;

const NOT_ON_DISK: &str = "it has a state that was in memory, and this state machine keeps its state on \
    disk. A state machine cannot change that under the same name: start the earlier code";

type CopyResult = Result<DirectoryPacker, String>;

/// The progress of the snapshot that is being taken.
enum SnapshotProgress {
    /// Another thread writes the copy.
    Copying(Receiver<CopyResult>),
    /// In a simulation, the copy is written when its first piece is due. Commands may come before that.
    Deferred(Box<dyn FnOnce() -> CopyResult + Send>),
    Packing(DirectoryPacker),
    Failed(String),
}

/// The location of the files of the snapshot that is being restored.
enum RestoreProgress {
    /// The current directory has its mark, and is open.
    Current,
    /// That directory was renamed to the unpacked one, to make way for the initial state.
    Moved,
    Unpacking(DirectoryUnpacker),
}

/// The state machine and its files.
struct OnDiskState<S: OnDisk> {
    machine: S,
    directories: StateDirectories,
    /// Whether a call of `close` is due.
    is_open: bool,
    /// Whether the open state is the one that the replica has applied.
    is_live: bool,
    /// Whether the state has failed or differs from that of other replicas. Either side may be the wrong one.
    is_suspect: bool,
    /// The log index of the last command.
    applied: LogIndex,
    /// The thread that writes a copy, or did so last.
    copier: Option<JoinHandle<()>>,
    restoring: Option<(SnapshotHeader, RestoreProgress)>,
}

impl<S: OnDisk> OnDiskState<S> {
    /// Returns the state machine for a command or a query. Without a snapshot, it begins in an empty
    /// directory.
    fn live(&mut self) -> Result<&mut S, String> {
        if !self.is_live {
            self.close();
            self.directories.claim_root().map_err(|error| self.unusable(&error))?;
            let can_resume =
                self.restoring.is_none() && self.machine.can_resume(&self.directories.path(CURRENT));
            let cleared = if can_resume { self.directories.remove_leftovers() } else { self.clear_current() };
            cleared.map_err(|error| self.unusable(&error))?;
            self.open()?;
            self.is_live = true;
        }
        Ok(&mut self.machine)
    }

    /// Leaves the current directory empty.
    fn clear_current(&mut self) -> io::Result<()> {
        match &mut self.restoring {
            None => self.directories.remove_leftovers()?,
            Some((_, restoring @ RestoreProgress::Current)) => {
                self.directories.rename(CURRENT, UNPACKED)?;
                *restoring = RestoreProgress::Moved;
            }
            Some(_) => {}
        }
        self.directories.move_to_previous()?;
        self.directories.empty(CURRENT).map(drop)
    }

    fn open(&mut self) -> Result<Option<String>, String> {
        self.is_open = true;
        self.machine.open(&self.directories.path(CURRENT))
    }

    fn close(&mut self) {
        self.await_copy();
        if std::mem::take(&mut self.is_open) {
            self.machine.close();
        }
    }

    fn await_copy(&mut self) {
        if let Some(copier) = self.copier.take() {
            // Ignore a panic: the snapshot fails with it.
            let _ = copier.join();
        }
    }

    fn unusable(&self, error: &io::Error) -> String {
        format!("cannot use the folder {}: {error}", self.directories.root().display())
    }

    /// Finds out whether the files of a snapshot are needed.
    fn begin_restoring(&mut self, mark: &str) -> io::Result<RestoreProgress> {
        if !self.is_live {
            self.close();
            self.directories.claim_root()?;
            self.directories.remove_leftovers()?;
            let Err(reason) = self.open_at(mark) else { return Ok(RestoreProgress::Current) };
            tracing::info!(folder = %self.directories.root().display(), reason, "unpacking the snapshot");
            self.close();
            self.directories.move_to_previous()?;
        }
        Ok(RestoreProgress::Unpacking(DirectoryUnpacker::new(self.directories.empty(UNPACKED)?)))
    }

    /// Opens the current directory. Fails unless it can continue from the snapshot with this mark.
    fn open_at(&mut self, mark: &str) -> Result<(), String> {
        if !self.directories.path(CURRENT).exists() {
            return Err("the folder has no state".to_owned());
        }
        match self.open()? {
            Some(found) if found == mark || self.machine.resume_from(mark) => Ok(()),
            Some(found) => Err(format!("`open` returns the mark {found:?}, and the snapshot has {mark:?}")),
            None => Err(format!("`open` returns no mark, and the snapshot has {mark:?}")),
        }
    }

    /// Replaces the current state by the unpacked one.
    fn install(&mut self, mark: &str, keeps_current: bool) -> Result<(), String> {
        self.close();
        if keeps_current {
            self.directories.keep_replaced().map_err(|error| self.unusable(&error))?;
        }
        let moved =
            self.directories.move_to_previous().and_then(|()| self.directories.rename(UNPACKED, CURRENT));
        moved.map_err(|error| self.unusable(&error))?;
        self.open_at(mark).map_err(|reason| {
            format!(
                "the copy of the state in a snapshot cannot be opened: {reason}. `copy` must write all that \
                 the last `save` has committed, with the mark"
            )
        })
    }
}

impl<S: OnDisk> Drop for OnDiskState<S> {
    fn drop(&mut self) {
        self.close();
    }
}

/// An [`OnDisk`] state machine as the replica sees it.
pub(in super::super) struct OnDiskMachine<S: OnDisk> {
    /// The first piece of the snapshot that is being taken, until it is asked for.
    head: Option<Bytes>,
    taking: Option<SnapshotProgress>,
    is_compared: bool,
    /// A query may have to open the state.
    state: RefCell<OnDiskState<S>>,
    pub(in super::super) errors: ErrorSlot,
    is_simulated: bool,
}

impl<S: OnDisk> OnDiskMachine<S> {
    pub(in super::super) fn new(machine: S, place: DirectoryLocation) -> OnDiskMachine<S> {
        let state = OnDiskState {
            machine,
            directories: StateDirectories::new(place),
            is_open: false,
            is_live: false,
            is_suspect: false,
            applied: LogIndex::ZERO,
            copier: None,
            restoring: None,
        };
        let (state, errors) = (RefCell::new(state), ErrorSlot::new());
        OnDiskMachine { head: None, taking: None, is_compared: false, state, errors, is_simulated: false }
    }

    pub(super) fn simulated(machine: S, folder: &Path) -> OnDiskMachine<S> {
        let place = DirectoryLocation::default();
        place.choose(folder, "simulated");
        OnDiskMachine {
            is_simulated: true,
            errors: ErrorSlot::panicking(),
            ..OnDiskMachine::new(machine, place)
        }
    }

    /// Changes the state. Returns `None` after an error, which it reports.
    fn change<T>(&mut self, change: impl FnOnce(&mut OnDiskState<S>) -> Result<T, String>) -> Option<T> {
        let state = self.state.get_mut();
        // The change may panic.
        let was_suspect = std::mem::replace(&mut state.is_suspect, true);
        let result = self.errors.check(change(state))?;
        state.is_suspect = was_suspect;
        Some(result)
    }

    /// Saves the state, and begins to copy it.
    fn begin_snapshot(&mut self, is_compared: bool) {
        self.is_compared = is_compared;
        let applied = self.state.get_mut().applied;
        // A simulation has one history, in which the index determines the state.
        let mark = if self.is_simulated { format!("{:032x}", applied.0) } else { random_hex() };
        let saved = self.change(|state| {
            state.await_copy();
            state.live()?.save(&mark)?;
            state.directories.remove_previous();
            Ok(())
        });
        if saved.is_none() {
            return;
        }
        self.head = Some(SnapshotHeader { applied, mark }.encode());
        self.taking = Some(self.begin_copy().unwrap_or_else(SnapshotProgress::Failed));
    }

    /// Begins to copy the saved state.
    fn begin_copy(&mut self) -> Result<SnapshotProgress, String> {
        let state = self.state.get_mut();
        let folder = state.directories.empty(COPY).map_err(|error| state.unusable(&error))?;
        let mut packer = DirectoryPacker::new(folder.clone());
        let write = if self.is_compared {
            state.machine.copy_for_comparison(folder)
        } else {
            state.machine.copy(folder)
        };
        let copy = move || {
            write()?;
            packer.list().map_err(|error| error.to_string())?;
            Ok(packer)
        };
        if self.is_simulated {
            return Ok(SnapshotProgress::Deferred(Box::new(copy)));
        }
        let (report, copied) = channel();
        // If the snapshot was abandoned, the packer is dropped here, and removes the copy.
        let copier = threads::spawn_inside("raft-copy", move || drop(report.send(copy())));
        state.copier = Some(copier.map_err(|error| format!("cannot start a thread: {error}"))?);
        Ok(SnapshotProgress::Copying(copied))
    }

    /// Starts packing if the copy is complete.
    fn poll_copy(&mut self) {
        let copied = match self.taking.take() {
            Some(SnapshotProgress::Deferred(copy)) => copy(),
            Some(SnapshotProgress::Copying(copied)) => match copied.try_recv() {
                Ok(copied) => copied,
                Err(TryRecvError::Disconnected) => Err("`copy` panicked".to_owned()),
                Err(TryRecvError::Empty) => return self.taking = Some(SnapshotProgress::Copying(copied)),
            },
            other => return self.taking = other,
        };
        self.taking = Some(copied.map_or_else(SnapshotProgress::Failed, SnapshotProgress::Packing));
    }
}

impl<S: OnDisk> StateMachine for OnDiskMachine<S> {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        self.change(|state| {
            let results = state.live()?.apply(batch)?;
            state.applied = batch.last().map_or(state.applied, |last| last.index);
            Ok(results)
        })
        .unwrap_or_default()
    }

    fn query(&self, query: &Bytes) -> Bytes {
        let result = self.state.borrow_mut().live().and_then(|machine| machine.query(query));
        self.errors.check(result).unwrap_or_default()
    }

    fn version_raised(&mut self, version: u32) {
        self.change(|state| state.live()?.run_version(version));
    }

    /// Before the first command, only some servers have opened their state.
    fn digest(&self) -> u64 {
        let state = self.state.borrow();
        if state.applied == LogIndex::ZERO { 0 } else { state.machine.digest() }
    }

    fn takes_snapshots(&self) -> bool {
        true
    }

    fn freeze(&mut self) {
        self.begin_snapshot(false);
    }

    fn freeze_for_comparison(&mut self) {
        self.begin_snapshot(true);
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        if let Some(head) = self.head.take() {
            return Some(head);
        }
        self.poll_copy();
        match self.taking.as_mut()? {
            SnapshotProgress::Copying(_) | SnapshotProgress::Deferred(_) => Some(Bytes::new()),
            SnapshotProgress::Packing(packer) => packer.next_piece().unwrap_or_else(|error| {
                self.taking = Some(SnapshotProgress::Failed(error.to_string()));
                None
            }),
            SnapshotProgress::Failed(_) => None,
        }
    }

    fn is_busy(&self) -> bool {
        matches!(self.taking, Some(SnapshotProgress::Copying(_)))
    }

    fn snapshot_problem(&self) -> Option<String> {
        let Some(SnapshotProgress::Failed(reason)) = &self.taking else { return None };
        Some(format!(
            "the state in {} cannot be copied: {reason}. If its files are corrupt or gone, restart the \
             node, which recreates them",
            self.state.borrow().directories.root().display()
        ))
    }

    fn snapshot_digest(&self) -> Option<SnapshotDigest> {
        let (Some(SnapshotProgress::Packing(_)), true) = (&self.taking, self.is_compared) else {
            return None;
        };
        self.state.borrow().machine.digest_of_copy().map(|state| SnapshotDigest { code: 0, state })
    }

    /// Keeps the files when they are replaced. The node does the rest.
    fn invalidate(&mut self, _: &str) -> bool {
        self.state.get_mut().is_suspect = true;
        false
    }

    fn thaw(&mut self) {
        self.head = None;
        self.taking = None;
    }

    fn restore_piece(&mut self, piece: &Bytes) -> Result<(), RestoreError> {
        let state = self.state.get_mut();
        // Wait here, and not in `restored`, for which the node's thread waits.
        state.await_copy();
        let added = match &mut state.restoring {
            Some((_, RestoreProgress::Unpacking(unpacker))) => unpacker.add(piece),
            Some((_, RestoreProgress::Current | RestoreProgress::Moved)) => Ok(()),
            None => {
                let head = SnapshotHeader::decode(piece).ok_or_else(|| RestoreError::new(NOT_ON_DISK))?;
                state.begin_restoring(&head.mark).map(|restoring| state.restoring = Some((head, restoring)))
            }
        };
        added.map_err(|error| {
            RestoreError::new(format!(
                "it cannot be unpacked in {}: {error}",
                state.directories.root().display()
            ))
        })
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        let (head, is_open) = match self.state.get_mut().restoring.take() {
            Some((head, RestoreProgress::Current)) => (head, true),
            Some((head, RestoreProgress::Moved)) => (head, false),
            Some((head, RestoreProgress::Unpacking(unpacker))) if unpacker.is_complete() => (head, false),
            _ => {
                self.abandon_restore();
                return Err(RestoreError::new("it ends before its last file"));
            }
        };
        self.thaw();
        let is_suspect = std::mem::take(&mut self.state.get_mut().is_suspect);
        // The old state cannot remain after an error here: closing it has dropped its unsaved changes.
        self.change(|state| {
            if !is_open {
                state.install(&head.mark, is_suspect)?;
            }
            // A snapshot that replaces a running state is the leader's, and newer.
            if std::mem::replace(&mut state.is_live, true) {
                state.directories.remove_previous();
            }
            state.applied = head.applied;
            Ok(())
        });
        Ok(())
    }

    fn abandon_restore(&mut self) {
        let state = self.state.get_mut();
        state.restoring = None;
        remove_or_warn(&state.directories.path(UNPACKED));
    }

    fn pieces_wanted(&self) -> PiecesWanted {
        match self.state.borrow().restoring {
            Some((_, RestoreProgress::Current | RestoreProgress::Moved)) => PiecesWanted::None,
            _ => PiecesWanted::Next,
        }
    }

    fn is_on_disk(&self) -> bool {
        true
    }
}
