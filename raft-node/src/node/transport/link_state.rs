//! The state of the connections to the peers, for status reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use raft_core::consensus::PeerProcess;
use raft_core::types::{Level, NodeId};
use raft_fork::sync::Mutex;
use tokio::sync::watch;

use crate::machine::{RunningObjects, SupportedObjects};

/// How long to report a duplicate after the last sign of it.
const DUPLICATE_WARNING_TTL: Duration = Duration::from_secs(30);

/// The state of the connection to a peer.
#[derive(Clone, Debug, Default)]
pub(crate) struct LinkState {
    /// When the connection was opened, as long as it is open.
    pub(crate) opened: Option<Instant>,
    /// Why the last attempt failed, or why the connection was closed.
    pub(crate) error: Option<String>,
    /// The process at the other end, while the connection is open.
    pub(crate) end: Option<RemotePeer>,
    /// The kind of that failure.
    pub(crate) obstacle: ConnectFailureKind,
}

/// The kind of failure of a connection to a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ConnectFailureKind {
    /// Nothing responds, or the connection broke.
    #[default]
    Network,
    /// The TCP connection is open, but the process at the other end does not respond.
    Silent,
    /// The peer's name has no address, or no name server answers.
    Name,
    /// Only one side uses TLS, or one does not accept the other's certificate.
    Tls,
    /// The peer refuses this node, or this node the peer. The error says why.
    Refusal,
    /// The peer refuses this process because another one has the same data directory.
    Duplicate,
}

/// The process at the other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RemotePeer {
    pub(crate) process: PeerProcess,
    /// The position of the token that it accepts, in this node's file.
    pub(crate) token: usize,
    pub(crate) level: Level,
    pub(crate) objects: SupportedObjects,
}

/// A second process with a member's id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Duplicate {
    /// The address that the other process gives.
    pub(crate) address: String,
    /// When this node last refused it, or was warned of it.
    pub(crate) reported: Instant,
}

impl Duplicate {
    /// What the operator of the original is told.
    pub(crate) fn warning(node_id: &NodeId, address: &str) -> String {
        format!(
            "another process at {address} runs as {node_id} with a copy of this node's data directory, and \
             the other members refuse it. Stop that process. A new member needs a name of its own and an \
             empty data directory"
        )
    }
}

/// The connections to all peers.
#[derive(Clone, Debug, Default)]
pub(crate) struct LinkStates(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    links: Mutex<BTreeMap<NodeId, LinkState>>,
    /// Signals that a connection was opened.
    opened: watch::Sender<()>,
    /// The cluster's level.
    level: AtomicU32,
    /// The highest level that this node agrees to; `None` for the latest.
    max_level: Option<Level>,
    duplicates: Mutex<BTreeMap<NodeId, Duplicate>>,
    /// Whether the node listens only on loopback, although other hosts have to reach it.
    is_loopback_only: AtomicBool,
    /// Whether a peer has reached it since its start.
    was_reached: AtomicBool,
    /// The objects of this node.
    objects: Arc<RunningObjects>,
}

impl LinkStates {
    /// Creates the state for a node whose cluster has this level.
    pub(crate) fn at(level: Level, max_level: Level, objects: Arc<RunningObjects>) -> LinkStates {
        let states =
            LinkStates(Arc::new(Shared { objects, max_level: Some(max_level), ..Shared::default() }));
        states.set_level(level);
        states
    }

    /// The state of the connection to a peer.
    pub(crate) fn of(&self, peer: &NodeId) -> LinkState {
        self.0.links.lock().get(peer).cloned().unwrap_or_default()
    }

    /// The cluster's level. Connections to and from releases that do not understand it are refused.
    pub(crate) fn level(&self) -> Level {
        Level(self.0.level.load(Ordering::Relaxed)).max(Level::FIRST)
    }

    /// The highest level that this node reports to its peers as supported.
    pub(crate) fn supported_level(&self) -> Level {
        self.0.max_level.unwrap_or(Level::LATEST).max(self.level())
    }

    /// The objects of this node.
    pub(crate) fn objects(&self) -> &RunningObjects {
        &self.0.objects
    }

    /// Sets the cluster's level.
    pub(crate) fn set_level(&self, level: Level) {
        self.0.level.store(level.0, Ordering::Relaxed);
    }

    /// A second process with this id that was running recently: a copy of this node, or another disk with
    /// a peer's name.
    pub(crate) fn duplicate(&self, id: &NodeId) -> Option<Duplicate> {
        let known = self.0.duplicates.lock().get(id).cloned();
        known.filter(|duplicate| duplicate.reported.elapsed() < DUPLICATE_WARNING_TTL)
    }

    /// Whether a member has found that this process runs on a copy of another one's data directory.
    pub(super) fn was_refused_as_duplicate(&self) -> bool {
        self.0.links.lock().values().any(|link| link.obstacle == ConnectFailureKind::Duplicate)
    }

    /// Records a second process with this id. Returns whether it is new.
    pub(crate) fn record_duplicate(&self, id: &NodeId, address: String) -> bool {
        let has_changed = self.duplicate(id).is_none_or(|known| known.address != address);
        self.0.duplicates.lock().insert(id.clone(), Duplicate { address, reported: Instant::now() });
        has_changed
    }

    pub(crate) fn record_loopback_only(&self) {
        self.0.is_loopback_only.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_loopback_only(&self) -> bool {
        self.0.is_loopback_only.load(Ordering::Relaxed)
    }

    /// Records that a peer has reached this node.
    pub(crate) fn record_reached(&self) {
        self.0.was_reached.store(true, Ordering::Relaxed);
    }

    pub(crate) fn was_reached(&self) -> bool {
        self.0.was_reached.load(Ordering::Relaxed)
    }

    pub(crate) fn opened(&self, peer: &NodeId, end: RemotePeer) {
        let state = LinkState { opened: Some(Instant::now()), end: Some(end), ..LinkState::default() };
        self.0.links.lock().insert(peer.clone(), state);
        self.0.opened.send_replace(());
    }

    /// Waits until this node opens a connection to a peer, and it leads to another process than this one.
    pub(crate) async fn until_other_process(&self, peer: &NodeId, process: Option<u64>) {
        let mut opened = self.0.opened.subscribe();
        let before = self.of(peer).opened;
        while opened.changed().await.is_ok() {
            let link = self.of(peer);
            if link.opened != before && link.end.is_some_and(|end| end.process.number != process) {
                return;
            }
        }
    }

    pub(crate) fn forget(&self, peer: &NodeId) {
        self.0.links.lock().remove(peer);
    }

    /// Records a failure. Returns whether the reason is new.
    pub(crate) fn failed(&self, peer: &NodeId, error: String, obstacle: ConnectFailureKind) -> bool {
        let state = LinkState { error: Some(error), obstacle, ..LinkState::default() };
        let before = self.0.links.lock().insert(peer.clone(), state.clone());
        before.is_none_or(|before| before.opened.is_some() || before.error != state.error)
    }
}
