//! Tracks servers of other clusters that connect to this one as to a member.
//!
//! Such a cluster may have added this server by mistake. Or this server was its member, lost its disk, and
//! has bootstrapped a second cluster. Only in that case does the other cluster know a disk of this server.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::Admission;
use crate::members::Configuration;
use crate::types::{NodeId, Time};

/// How long a refusal counts. A refused server repeats its introduction several times a second.
const REFUSAL_TTL: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct OtherClusters {
    /// When the refusal of each such server expires.
    pub(super) expiries: BTreeMap<NodeId, Time>,
    /// Non-members that have a record of a disk of this server.
    known_to: BTreeSet<NodeId>,
}

impl Admission {
    /// A running server of another cluster, in which a server with this one's id has participated.
    #[must_use]
    pub fn peer_in_earlier_cluster(&self) -> Option<&NodeId> {
        self.other_clusters.expiries.keys().find(|peer| self.other_clusters.known_to.contains(*peer))
    }

    pub(super) fn note_other_cluster(&mut self, peer: &NodeId, now: Time) {
        self.other_clusters.expiries.insert(peer.clone(), now + REFUSAL_TTL);
    }

    pub(in super::super) fn note_if_known_to(&mut self, peer: &NodeId, is_known: bool) {
        let known_to = &mut self.other_clusters.known_to;
        if !is_known {
            known_to.remove(peer);
        } else if known_to.len() < Configuration::MAX_MEMBERS {
            known_to.insert(peer.clone());
        }
    }

    pub(in super::super) fn forget_other_clusters(&mut self, now: Time) {
        for (peer, _) in self.other_clusters.expiries.extract_if(.., |_, expiry| *expiry <= now) {
            self.refusals.remove(&peer);
        }
    }
}
