//! What all calls of etcd's clients share on a node.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use raft_core::access;
use raft_etcd::messages::LeaseKeepAliveResponse;
use raft_etcd::{Error, Origin};
use raft_fork::sync::Mutex;
use tokio::sync::oneshot;

use crate::client::session::Sessions;
use crate::node::Node;
use crate::server::http::budget::Budgets;
use crate::server::http::origins::Origins;
use crate::server::http::tally::Tally;

/// At least as many as there are calls in the table.
pub(super) const MOST_METHODS: usize = 64;
/// Room in a message for everything but its keys and values.
const OVERHEAD: usize = 64 << 10;

/// The result for each lease of a keep-alive.
pub(super) type Kept = Vec<Result<LeaseKeepAliveResponse, Error>>;

/// Leases that a stream wants to keep.
pub(super) struct Keeping {
    pub(super) leases: Vec<i64>,
    pub(super) respond: oneshot::Sender<Kept>,
}

/// etcd's API of one node.
pub(super) struct Service {
    pub(super) node: Node,
    pub(super) origins: Arc<Origins>,
    pub(super) budgets: Budgets,
    /// Numbers the writes that this node forwards.
    pub(super) sessions: Sessions,
    /// For each caller with a keep-alive under way, the leases for the next one.
    pub(super) keeping: Mutex<Vec<(Option<access::Caller>, Vec<Keeping>)>>,
    /// The highest revision that this node has given a client.
    pub(super) shown: AtomicU64,
    /// The answered calls, by their rows in the table and by their formats.
    pub(super) answered: [[OnceLock<Box<Tally>>; 2]; MOST_METHODS],
    member_id: u64,
    /// 0 until the node knows its cluster.
    cluster_id: AtomicU64,
}

impl Service {
    pub(super) fn new(node: Node, origins: Arc<Origins>, budgets: Budgets) -> Service {
        Service {
            member_id: raft_etcd::member_id(&node.config().node_id),
            cluster_id: AtomicU64::new(0),
            node,
            origins,
            budgets,
            sessions: Sessions::default(),
            keeping: Mutex::default(),
            shown: AtomicU64::new(0),
            answered: std::array::from_fn(|_| Default::default()),
        }
    }

    /// Returns the most bytes of a request in protobuf. The longest transaction fits.
    pub(super) fn longest_message(&self) -> usize {
        self.node.max_command_bytes() + OVERHEAD
    }

    /// Returns what each response says about this node.
    pub(super) fn origin(&self) -> Origin {
        let cluster_id = self.cluster_id.load(Ordering::Relaxed);
        Origin { cluster_id, member_id: self.member_id, term: self.node.leader().term.0 }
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
