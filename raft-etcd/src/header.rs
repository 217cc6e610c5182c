//! The ids of members and clusters, and the header of each response.

use raft_core::types::{ClusterId, LogIndex, NodeId};
use twox_hash::XxHash3_64;

use crate::messages::ResponseHeader;

/// The revision of a new store as clients see it. It is 1 in etcd, and some clients refuse 0. The log's first
/// entry is never a command, so no key has this revision.
pub(crate) const FIRST: LogIndex = LogIndex(1);

/// Returns the number by which etcd's clients know a member. It is never 0, and no release may change it.
#[must_use]
pub fn member_id(node: &NodeId) -> u64 {
    XxHash3_64::oneshot(node.as_str().as_bytes()).max(1)
}

/// Returns the number by which etcd's clients know a cluster. It is never 0, and no release may change it.
#[must_use]
pub fn cluster_id(cluster: ClusterId) -> u64 {
    XxHash3_64::oneshot(&cluster.0.to_le_bytes()).max(1)
}

/// The member that answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberIdentity {
    /// See [`cluster_id`].
    pub cluster_id: u64,
    /// See [`member_id`].
    pub member_id: u64,
    /// The member's current term, plus any offset that keeps it from decreasing.
    pub term: u64,
}

impl MemberIdentity {
    /// Returns the header of a response, as its field holds it.
    #[must_use]
    pub fn header(self, revision: LogIndex) -> Option<ResponseHeader> {
        let MemberIdentity { cluster_id, member_id, term } = self;
        let revision = revision.max(FIRST).0.cast_signed();
        Some(ResponseHeader { cluster_id, member_id, revision, raft_term: term })
    }
}
