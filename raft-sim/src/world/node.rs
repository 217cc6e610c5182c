//! One server: a host with a disk and a clock, which runs one process after another.

use std::collections::{BTreeMap, BTreeSet};

use raft_core::consensus::Configuration;
use raft_core::disk::BackgroundOp;
use raft_core::entry::Entry;
use raft_core::replica::{Event, Observation, Replica, Token};
use raft_core::types::{Incarnation, Level, LogIndex, NodeId, Time};

use super::callers::Callers;
use super::clock::Clock;
use super::dialing::Dialers;
use super::final_snapshots::FinalSnapshot;
use super::flight_recorder::Recording;
use crate::checks::read_requests::RecentLeaders;
use crate::checks::{DiskCopyState, ServerView};
use crate::disk::Disk;
use crate::objects::counting_object::SimulatedThread;
use crate::recorded_store::Memory;

pub(crate) struct Node {
    pub(crate) at: usize,
    pub(crate) id: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) disk: Disk,
    /// How much longer than the plan says each of its flushes takes, in microseconds.
    pub(crate) flush_delay: u64,
    pub(crate) clock: Clock,
    /// The replica of the running process, if there is one.
    pub(crate) replica: Option<Replica>,
    /// The memory that holds the process's store.
    pub(crate) memory: Memory,
    /// Whether the host is running. Spare hosts are started when an operator wants to add them.
    pub(crate) is_in_use: bool,
    /// Whether the server is one of the first members. The others wait until they are added.
    pub(crate) is_original: bool,
    /// The members that the server is started with. `None` if it is started to join the others.
    pub(crate) peer_list: Option<BTreeMap<NodeId, String>>,
    /// The address at which the host is.
    pub(crate) address: String,
    /// The address that the server announces.
    pub(crate) advertised: String,
    /// A host without power drops packets, instead of refusing connections.
    pub(crate) has_power: bool,
    /// Until this time, other hosts resolve the host's name to an IP address that it had before.
    pub(crate) resolves_from: Time,
    pub(crate) dialers: Dialers,
    /// The number of the present or last process, from 1. Events for an earlier process are ignored.
    pub(crate) generation: u64,
    /// The commit index that the process found on its disk.
    pub(crate) stored_commit: LogIndex,
    /// What the process has not handled yet.
    pub(crate) inbox: Vec<Input>,
    /// When the process will next run, if that is scheduled.
    pub(crate) wakes_at: Option<Time>,
    pub(crate) recent_leaders: RecentLeaders,
    /// The process is paused until then.
    pub(crate) paused_until: Time,
    /// An earlier copy of the server's disk.
    pub(crate) copy: Option<DiskCopy>,
    /// Whether the server's disk was ever rolled back.
    pub(crate) was_rolled_back: bool,
    /// Present if the disk was rolled back, until the server learns of it.
    pub(crate) restored: Option<UndetectedRollback>,
    /// The server's earlier incarnation, if its disk was lost or rolled back. `None` again once the cluster
    /// has admitted the server.
    pub(crate) missing: Option<Incarnation>,
    /// Whether the process has learned that its disk was rolled back.
    pub(crate) is_notified: bool,
    /// An entry that was corrupted in transit to this server.
    pub(crate) corrupt_entry: Option<Entry>,
    /// Whether the others have noticed that this server's state is wrong.
    pub(crate) is_divergence_detected: bool,
    /// When the process sent its disk a batch to flush, by the server's clock. `None` once the process has
    /// handled the response.
    pub(crate) syncing_since: Option<Time>,
    /// The requests that the process has received and has not responded to.
    pub(crate) pending_requests: BTreeSet<Token>,
    pub(crate) callers: Callers,
    /// The background operation in progress.
    pub(crate) background_io: Option<BackgroundOp>,
    /// The highest cluster version that the installed release understands.
    pub(crate) release: Level,
    /// The cluster version, as far as the process knows.
    pub(crate) cluster_level: Level,
    /// The highest cluster version that each connected peer understands.
    pub(crate) reported_levels: BTreeMap<usize, Level>,
    /// Whether the disk is full.
    pub(crate) is_full: bool,
    /// The recording of the process, if one is being made.
    pub(crate) recording: Option<Recording>,
    /// For each object of the world, the highest version that the server supports; 0 if it lacks the object.
    pub(crate) installed: Vec<u32>,
    /// The objects of the present or last process.
    pub(crate) copies: Vec<ObjectReplica>,
    /// Whether the process lets its store run ahead of an object only a little, or not at all.
    pub(crate) has_short_lead: bool,
    /// Present once the process has stopped, if it continues for a snapshot.
    pub(crate) final_snapshot: Option<FinalSnapshot>,
}

/// An input of a replica.
pub(crate) enum Input {
    Event(Event),
    Observation(Observation),
}

/// An object in a process.
#[derive(Debug)]
pub(crate) struct ObjectReplica {
    pub(super) object: usize,
    /// The highest version that it supports.
    pub(super) version: u32,
    pub(super) thread: SimulatedThread,
}

/// A copy of a server's disk, with the release that was installed.
#[derive(Debug)]
pub(crate) struct DiskCopy {
    pub(super) disk: Disk,
    pub(super) release: Level,
    pub(super) known: DiskCopyState,
    /// The committed configuration at the time. The copy may have it only in a snapshot.
    pub(super) members: Option<Configuration>,
}

/// A server that does not know yet that its disk was rolled back.
#[derive(Debug)]
pub(crate) struct UndetectedRollback {
    pub(super) copy: DiskCopy,
    /// How often the server has restarted since then.
    pub(super) restarts: usize,
}

/// The address that a server has unless it moves.
pub(super) fn address_of(id: &NodeId) -> String {
    format!("{id}:1000")
}

impl Node {
    pub(crate) fn new(at: usize, id: NodeId, is_original: bool) -> Node {
        let address = address_of(&id);
        Node {
            at,
            id,
            incarnation: Incarnation(at as u64 + 1),
            disk: Disk::default(),
            flush_delay: 0,
            clock: Clock::started(Time::ZERO, Clock::TRUE_RATE),
            replica: None,
            memory: Memory::default(),
            is_in_use: is_original,
            is_original,
            peer_list: None,
            advertised: address.clone(),
            address,
            has_power: true,
            resolves_from: Time::ZERO,
            dialers: Dialers::default(),
            generation: 0,
            stored_commit: LogIndex::ZERO,
            inbox: Vec::new(),
            wakes_at: None,
            recent_leaders: RecentLeaders::default(),
            paused_until: Time::ZERO,
            copy: None,
            was_rolled_back: false,
            restored: None,
            missing: None,
            is_notified: false,
            corrupt_entry: None,
            is_divergence_detected: false,
            syncing_since: None,
            pending_requests: BTreeSet::new(),
            callers: Callers::default(),
            background_io: None,
            release: Level::FIRST,
            cluster_level: Level::FIRST,
            reported_levels: BTreeMap::new(),
            is_full: false,
            recording: None,
            installed: Vec::new(),
            copies: Vec::new(),
            has_short_lead: false,
            final_snapshot: None,
        }
    }

    /// Returns the server as the checks see it, if it runs.
    pub(crate) fn server(&self) -> Option<ServerView<'_>> {
        let replica = self.replica.as_ref()?;
        Some(ServerView {
            at: self.at,
            id: &self.id,
            replica,
            memory: &self.memory,
            corrupt_entry: self.corrupt_entry.as_ref(),
            has_diverged_object: self.has_diverged_object(),
        })
    }

    pub(crate) fn is_up(&self) -> bool {
        self.replica.is_some()
    }

    /// Whether the process has failed, but still exists.
    pub(crate) fn has_failed(&self) -> bool {
        self.replica.as_ref().is_some_and(|replica| replica.failed().is_some())
    }
}
