//! For model checking: extracts the part of the consensus state that decides the server's future behaviour.

use core::hash::{Hash, Hasher};

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use super::progress::{ReplicationState, SnapshotTransfer};
use super::{Consensus, FollowerState, Leadership, RoleState, Votes};
use crate::entry::{Entry, Payload};
use crate::message::{AppendEntries, Message, VoteReply};
use crate::types::{NodeId, Time};

/// Maps servers to numbers, so that states which differ only in the servers' names become equal.
pub(crate) type NodeNumbering<'a> = &'a dyn Fn(&NodeId) -> u8;

impl Consensus {
    /// Sets the time to `now` and makes all earlier moments as old as they can be: no leader was heard
    /// lately, and nothing is due yet.
    ///
    /// The random generator starts over. It decides only timeouts, which this function resets, and the
    /// cluster's id, which is then always the same.
    pub(crate) fn forget_time(&mut self, now: Time) {
        self.now = now;
        self.rng = ChaCha8Rng::seed_from_u64(0);
        self.election_deadline = now + self.timing.election_timeout_max;
        self.leader_heard = None;
        self.eager_until = None;
        self.latency = super::Latency::default();
        self.admission.repeat_introductions_at(now + self.timing.heartbeat_interval);
        if let RoleState::Leader(leadership) = &mut self.role {
            leadership.quorum_check_at = now + self.timing.heartbeat_interval;
            leadership.applied.clear();
            leadership.forwarded_until.clear();
            for progress in leadership.progress.values_mut() {
                progress.last_contact = now;
                progress.heartbeat_due = now + self.timing.heartbeat_interval;
            }
        }
    }

    pub(crate) fn expire_contact(&mut self, peer: &NodeId) {
        if let RoleState::Leader(leadership) = &mut self.role
            && let Some(progress) = leadership.progress.get_mut(peer)
        {
            progress.last_contact = Time::ZERO;
        }
    }

    /// Hashes the state that later steps depend on. The code names every field, so that the author of a new
    /// one has to decide whether it belongs here. The following is left out:
    ///
    /// - what never changes
    /// - the list of configurations, because the log itself is hashed
    /// - what [`Consensus::forget_time`] makes equal
    /// - what the replica has applied, because the replica hashes that
    /// - what only an operator reads
    /// - what only later levels use, because their models use `Replica::hash_state`
    pub(crate) fn project(&self, names: NodeNumbering<'_>, mut out: &mut dyn Hasher) {
        let Consensus {
            id: _,
            incarnation: _,
            configurations: _,
            timing: _,
            latency: _,
            rng: _,
            now: _,
            hard_state,
            hard_state_changed,
            log,
            snapshots,
            next_snapshot,
            commit_index,
            applied: _,
            has_wrong_hash: _,
            has_objects: _,
            first_leader_commit: _,
            startup,
            cluster_id,
            role,
            election_deadline: _,
            leader_heard: _,
            eager_until: _,
            last_refusals: _,
            admission,
            connected,
            levels: _,
            disks: _,
            lineages: _,
            renewal: _,
            readmission: _,
            given: _,
            handshakes: _,
            disk,
            outbox,
            notices: _,
            records,
        } = self;
        (hard_state.term, hard_state.voted_for.as_ref().map(names), hard_state_changed).hash(&mut out);
        for entry in log.range(log.first_index()..=log.last_index()) {
            project_entry(entry, out);
        }
        (log.base(), snapshots, next_snapshot).hash(&mut out);
        (log.last_index(), log.written(), log.durable(), commit_index).hash(&mut out);
        (cluster_id.is_some(), startup).hash(&mut out);
        match role {
            RoleState::Follower(following) => project_following(following, names, out),
            RoleState::PreCandidate(votes) => (1u8, project_votes(votes, names)).hash(&mut out),
            RoleState::Candidate(votes) => (2u8, project_votes(votes, names)).hash(&mut out),
            RoleState::Leader(leadership) => project_leadership(leadership, names, out),
        }
        (admission.is_admitted(), disk.is_hung(), disk.is_full()).hash(&mut out);
        project_names(connected, names).hash(&mut out);
        (records.len(), outbox.len()).hash(&mut out);
        for (to, message) in outbox {
            names(to).hash(&mut out);
            project_message(message, out);
        }
    }
}

fn project_names<'a>(ids: impl IntoIterator<Item = &'a NodeId>, names: NodeNumbering<'_>) -> u64 {
    ids.into_iter().fold(0, |set, id| set | 1 << names(id))
}

fn project_following(following: &FollowerState, names: NodeNumbering<'_>, mut out: &mut dyn Hasher) {
    let FollowerState { leader, verified, reported, round, reply_due } = following;
    (0u8, leader.as_ref().map(names), verified, reported, round, reply_due).hash(&mut out);
}

/// Refusals are left out, because only an operator reads them.
fn project_votes(votes: &Votes, names: NodeNumbering<'_>) -> (u64, bool) {
    let Votes { granted, refused: _, transfer } = votes;
    (project_names(granted, names), *transfer)
}

/// Leaves out whether a follower has answered, because that only influences the choice of a successor. Also
/// leaves out changes of members and of the level, because the model has none.
fn project_leadership(leadership: &Leadership, names: NodeNumbering<'_>, mut out: &mut dyn Hasher) {
    let Leadership {
        progress,
        term_start,
        round,
        transfer,
        changes: _,
        raise: _,
        applied: _,
        forwarded_until: _,
        quorum_check_at: _,
    } = leadership;
    (3u8, term_start, round, transfer.is_some()).hash(&mut out);
    let mut of_peers: alloc::vec::Vec<_> = progress
        .iter()
        .map(|(id, p)| (names(id), p.match_index, p.next_index, project_replication_state(&p.state), p.round))
        .collect();
    of_peers.sort_unstable_by_key(|(name, ..)| *name);
    of_peers.hash(&mut out);
}

/// Leaves out the bytes in flight, because they matter only above several megabytes.
fn project_replication_state(state: &ReplicationState) -> u8 {
    match state {
        ReplicationState::Probe { waiting } => u8::from(*waiting),
        ReplicationState::Replicate(_) => 2,
        ReplicationState::Snapshot(SnapshotTransfer { is_located, is_sent, .. }) => {
            3 + u8::from(*is_located) + 2 * u8::from(*is_sent)
        }
    }
}

/// Hashes an entry. Leaves out the first entry's cluster id and members, which never change in the model.
pub fn project_entry(entry: &Entry, mut out: &mut dyn Hasher) {
    (entry.index, entry.term).hash(&mut out);
    match &entry.payload {
        Payload::Genesis(_) => 0u8.hash(&mut out),
        other => (1u8, other).hash(&mut out),
    }
}

/// Hashes a message. Leaves out why a vote was refused, because only an operator reads that.
pub fn project_message(message: &Message, mut out: &mut dyn Hasher) {
    match message {
        Message::VoteReply(VoteReply { term, pre_vote, refusal }) => {
            (0u8, term, pre_vote, refusal.is_some()).hash(&mut out);
        }
        Message::AppendEntries(append) => {
            let AppendEntries { term, prev_log_index, prev_log_term, entries, leader_commit, round } = append;
            (1u8, term, prev_log_index, prev_log_term, leader_commit, round, entries.len()).hash(&mut out);
            entries.iter().for_each(|entry| project_entry(entry, out));
        }
        other => (2u8, other).hash(&mut out),
    }
}
