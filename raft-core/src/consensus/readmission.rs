//! Readmits all voters at once, if too many were rolled back to elect a leader that could readmit them.
//!
//! That happens when all disks are restored from images of different ages. A majority cannot decide then,
//! because its members may have forgotten votes and entries. But a *unanimous* election can: the winner's log
//! is the most up to date of all that are left, conflicts with none, and no voter follows an earlier leader.
//!
//! A pre-vote finds the highest term, and confirms that the intact voters cannot elect a leader. The winner
//! appends a revision bump, and then a configuration that names each voter's present disk. So every leader
//! that counts on these disks has the bump. The voters are admitted once that configuration is committed.
//!
//! Every voter must have a log. An empty directory may only be unmounted, so the operator decides.
//! So too for a sole voter: the server that reported its rollback may be of a cluster that has grown since.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use rand_chacha::rand_core::Rng;
use serde::{Deserialize, Serialize};

use super::{Consensus, RoleState};
use crate::entry::Payload;
use crate::extension::{Extension, ReadmissionRequest, ReadmissionVote};
use crate::message::VoteRefusal;
use crate::notice::RoleReason;
use crate::types::{EntryId, Incarnation, Level, LogIndex, NodeId, Term, Time};

/// This server's state as a candidate in unanimous elections.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Readmission {
    /// The wall-clock time at [`Time::ZERO`], since 1970.
    unix_origin: Duration,
    request: Option<ReadmissionRequest>,
    /// The votes for `request`, each with the voter's disk.
    votes: BTreeMap<NodeId, (Incarnation, ReadmissionVote)>,
    won: Option<(Term, Time)>,
}

impl Consensus {
    /// The term and time in which this process last readmitted a rolled-back quorum, as its leader.
    #[must_use]
    pub fn readmitted_quorum(&self) -> Option<(Term, Time)> {
        self.readmission.won
    }

    pub(crate) fn set_unix_time(&mut self, since_epoch: Duration) {
        self.readmission.unix_origin = since_epoch.saturating_sub(self.now.since(Time::ZERO));
    }

    /// Starts a pre-vote if all voters are connected, and this server cannot win an ordinary election.
    pub(super) fn campaign_for_readmission(&mut self) {
        self.learn_cluster_id_if_refused();
        let seems_intact = |id: &NodeId| {
            !self.admission.introduced().get(id).is_some_and(|hello| hello.is_another_disk)
                && self.vote_refusals().get(id) != Some(&VoteRefusal::NotAdmitted)
        };
        let expects_election = self.may_campaign() && self.configuration().has_majority(seems_intact);
        if !expects_election && self.may_lead_readmission() {
            self.request_readmission(None);
        }
    }

    /// Peers accept the new disk of an earlier winner only if it names its cluster. It may have been rolled
    /// back to before it applied the first entry. A later configuration shows that this entry is final.
    fn learn_cluster_id_if_refused(&mut self) {
        if self.cluster_id.is_none()
            && self.configurations.index() > LogIndex(1)
            && self.others().iter().any(|id| self.admission.is_refused_for_its_disk(id, self.incarnation))
            && let Some(Payload::Genesis(genesis)) = self.log.get(LogIndex(1)).map(|entry| &entry.payload)
        {
            self.cluster_id = Some(genesis.cluster_id);
        }
    }

    fn may_lead_readmission(&self) -> bool {
        let allows = |id: &NodeId| {
            self.levels.may_send(id, Level::REVISION_BUMPS)
                || !(self.configuration().votes(id) || self.connected.contains(id))
        };
        let last = self.last_entry();
        self.configurations.index() > LogIndex::ZERO
            && self.configuration().votes(&self.id)
            && self.admission.removed_by().is_none_or(|(peer, _)| !self.may_have_committed_beyond(peer, last))
            && self.others().iter().all(allows)
            && self.may_vote_for_readmission(last)
    }

    /// Whether this server may vote for a log that ends with `last`. Not if the cluster has continued
    /// from there with other members.
    fn may_vote_for_readmission(&self, last: EntryId) -> bool {
        let has_later_members = self.admission.unlisted().any(|(id, hello)| {
            hello.configuration_index > last.index
                && self.connected.contains(id)
                && !self.configuration().votes(id)
                && self.may_have_committed_beyond(id, last)
        });
        // A suspended server is about to change its incarnation.
        !self.admission.is_suspended()
            && !has_later_members
            && self.knows_configuration()
            && !self.abstains()
            && !self.disk.is_hung()
            && self.active_leader().is_none()
            && self.log.is_up_to_date(last.term, last.index)
    }

    fn last_entry(&self) -> EntryId {
        EntryId { index: self.log.last_index(), term: self.log.last_term() }
    }

    pub(super) fn other_voters(&self) -> Vec<NodeId> {
        self.others().into_iter().filter(|id| self.configuration().votes(id)).collect()
    }

    fn request_readmission(&mut self, term: Option<Term>) {
        let request = ReadmissionRequest { id: self.rng.next_u64(), term, last: self.last_entry() };
        let own = self.grant_readmission(&self.id.clone(), request);
        self.readmission.request = Some(request);
        self.readmission.votes = [(self.id.clone(), (self.incarnation, own))].into();
        for peer in self.other_voters() {
            self.send_extension(&peer, Extension::ReadmissionRequest(request));
        }
    }

    /// Votes for a candidate whose log continues this server's, whether or not the two are admitted.
    pub(crate) fn handle_readmission_request(&mut self, from: &NodeId, request: ReadmissionRequest) {
        if request.term.is_none_or(|term| term > self.term() && term <= Term::MAX)
            && self.may_vote_for_readmission(request.last)
            && self.may_share_cluster_with(from)
            && self.could_follow(from, request.last.term)
        {
            let vote = self.grant_readmission(from, request);
            self.send_extension(from, Extension::ReadmissionVote(vote));
        }
    }

    fn grant_readmission(&mut self, candidate: &NodeId, request: ReadmissionRequest) -> ReadmissionVote {
        if let Some(term) = request.term {
            self.adopt_term(term, None, RoleReason::QuorumRolledBack);
            self.grant(candidate);
        }
        ReadmissionVote {
            request: request.id,
            term: self.term(),
            is_admitted: self.admission.is_admitted(),
            is_electable: self.may_campaign()
                && self.configuration().has_majority(|id| !self.has_lost_its_disk(id)),
            last: self.last_entry(),
        }
    }

    /// Counts a vote. `bump` creates the revision bump for a time in microseconds since 1970.
    pub(crate) fn handle_readmission_vote(
        &mut self,
        (from, shown): (&NodeId, Incarnation),
        vote: ReadmissionVote,
        bump: fn(u64) -> Payload,
    ) {
        let Some(request) = self.readmission.request.filter(|it| it.id == vote.request) else { return };
        if !self.configuration().votes(from) || vote.term >= Term::MAX {
            return;
        }
        self.readmission.votes.insert(from.clone(), (shown, vote));
        if request.last != self.last_entry() || !self.may_lead_readmission() || !self.has_readmission_votes()
        {
            return;
        }
        match request.term {
            None => {
                let terms = self.readmission.votes.values().map(|(_, vote)| vote.term);
                self.request_readmission(Some(terms.fold(self.term(), Term::max).next()));
            }
            Some(term) if term == self.term() => self.lead_readmission(bump),
            Some(_) => {}
        }
    }

    /// Whether all voters have voted, and their votes show a quorum that was rolled back.
    fn has_readmission_votes(&self) -> bool {
        let votes = &self.readmission.votes;
        let is_intact = |id: &NodeId| {
            votes.get(id).is_some_and(|(shown, vote)| {
                vote.is_admitted && self.known_incarnation(id).is_none_or(|known| known == *shown)
            })
        };
        // The intact voters may have an earlier configuration, in which they are no quorum.
        let intact = votes.iter().filter(|(id, _)| is_intact(id)).map(|(_, (_, vote))| vote);
        let best = intact.max_by_key(|vote| (vote.last.term, vote.last.index, vote.is_electable));
        let can_elect =
            self.configuration().has_majority(is_intact) && best.is_some_and(|it| it.is_electable);
        self.other_voters().iter().all(|id| votes.contains_key(id))
            && votes.values().all(|(_, vote)| vote.last.index > LogIndex::ZERO)
            && !votes.keys().all(is_intact)
            && !can_elect
    }

    fn lead_readmission(&mut self, bump: fn(u64) -> Payload) {
        self.readmission.request = None;
        self.readmission.won = Some((self.term(), self.now));
        let votes = core::mem::take(&mut self.readmission.votes);
        let mut disks: BTreeMap<_, _> = votes.into_iter().map(|(id, (shown, _))| (id, shown)).collect();
        disks.insert(self.id.clone(), self.incarnation);
        if !self.admission.is_admitted() {
            self.admit();
        }
        self.become_leader();
        if self.level() < Level::REVISION_BUMPS {
            self.append_own(Payload::Level(self.levels.known().max(Level::REVISION_BUMPS)));
        }
        let unix_time = self.readmission.unix_origin + self.now.since(Time::ZERO);
        let bumped = self.append_own(bump(u64::try_from(unix_time.as_micros()).unwrap_or_default()));
        if let RoleState::Leader(leadership) = &mut self.role {
            // Reads wait for this index, so that none returns a revision from before the bump.
            leadership.term_start = bumped;
        }
        self.adopt(self.configuration().clone().naming(&disks));
        // The voters accept this server's new disk once they know that it has a later configuration.
        for peer in self.other_voters() {
            self.send_hello(&peer);
        }
    }
}
