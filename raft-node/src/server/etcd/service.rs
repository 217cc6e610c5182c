//! The state that all etcd calls on a node share.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use raft_common::session::Sessions;
use raft_core::access;
use raft_core::kv::LockWaiters;
use raft_etcd::messages::LeaseKeepAliveResponse;
use raft_etcd::{Error, MemberIdentity};
use raft_fork::sync::Mutex;
use tokio::sync::oneshot;

use crate::node::Node;
use crate::server::http::cors::OriginPolicy;
use crate::server::http::route_metrics::RouteMetrics;
use crate::server::memory_budget::MemoryBudgets;

/// At least as many as there are calls in the table.
pub(super) const MAX_METHODS: usize = 64;
/// Room in a message for everything but its keys and values.
const OVERHEAD: usize = 64 << 10;

/// The result for each lease of a keep-alive.
pub(super) type KeepAliveResults = Vec<Result<LeaseKeepAliveResponse, Error>>;

/// Leases that a stream wants to keep.
pub(super) struct PendingKeepAlive {
    pub(super) leases: Vec<i64>,
    pub(super) respond: oneshot::Sender<KeepAliveResults>,
}

/// etcd's API of one node.
pub(super) struct Service {
    pub(super) node: Node,
    pub(super) origins: Arc<OriginPolicy>,
    pub(super) budgets: MemoryBudgets,
    /// Numbers the writes that this node forwards.
    pub(super) sessions: Sessions,
    /// For each caller with a keep-alive in flight, the leases for the next one.
    pub(super) keep_alives: Mutex<Vec<(Option<access::Caller>, Vec<PendingKeepAlive>)>>,
    pub(super) lock_waiters: Mutex<LockWaiters>,
    /// The highest revision that this node has given a client.
    pub(super) max_revision_returned: AtomicU64,
    /// The answered calls, by their rows in the table and by their formats.
    pub(super) request_metrics: [[OnceLock<Box<RouteMetrics>>; 2]; MAX_METHODS],
    member_id: u64,
    /// 0 until the node knows its cluster.
    cluster_id: AtomicU64,
}

impl Service {
    pub(super) fn new(node: Node, origins: Arc<OriginPolicy>, budgets: MemoryBudgets) -> Service {
        Service {
            member_id: raft_etcd::member_id(&node.config().node_id),
            cluster_id: AtomicU64::new(0),
            node,
            origins,
            budgets,
            sessions: Sessions::default(),
            keep_alives: Mutex::default(),
            lock_waiters: Mutex::default(),
            max_revision_returned: AtomicU64::new(0),
            request_metrics: std::array::from_fn(|_| Default::default()),
        }
    }

    /// Returns the most bytes of a request in protobuf. The longest transaction fits.
    pub(super) fn max_message_bytes(&self) -> usize {
        self.node.max_command_bytes() + OVERHEAD
    }

    /// Returns what each response says about this node.
    pub(super) fn origin(&self) -> MemberIdentity {
        let cluster_id = self.cluster_id.load(Ordering::Relaxed);
        let term = self.node.leader().term.0.saturating_add(self.node.node_metrics().etcd_term_offset.get());
        MemberIdentity { cluster_id, member_id: self.member_id, term }
    }

    /// Asks the node for the id of its cluster, unless that is known.
    pub(super) async fn learn_cluster(&self) {
        if self.cluster_id.load(Ordering::Relaxed) == 0
            && let Some(id) = Box::pin(self.node.cluster_id()).await
        {
            self.cluster_id.store(raft_etcd::cluster_id(id), Ordering::Relaxed);
        }
    }
}
