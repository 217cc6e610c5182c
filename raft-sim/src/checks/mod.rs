//! The invariants that are checked after every step: those of the paper's Figure 3, and the rules on which
//! their proofs depend.
//!
//! | property | paper | file |
//! | --- | --- | --- |
//! | Election Safety | §5.2 | `election_safety` |
//! | Leader Append-Only | §5.3 | `leader_append_only` |
//! | Log Matching | §5.3 | `log_matching` |
//! | Leader Completeness | §5.4 | `leader_completeness` |
//! | State Machine Safety | §5.4.3 | `state_machine_safety` |
//! | a server votes once in each term, even after a restart or a lost disk | §5.2 | `one_vote_per_term` |
//! | the commit index never decreases | Figure 2 | `monotonic_commit` |
//! | a leader commits by counting only entries of its own term | §5.4.2 | `commit_rule` |
//! | servers use the latest configuration in their log; voters change jointly | §6 | `configurations` |
//! | a server reports its removal only once that is committed | §6 | `reported_removal` |
//! | state is durable before a message depends on it | Figure 2, §5.3 | `persist_before_send` |
//! | pre-votes and stale messages change nothing | dissertation §9.6, paper §5.1 | `ignored_messages` |
//! | a follower asks only its own leader for a read index | dissertation §6.4 | `read_requests` |
//! | followers have the entries that the leader believes they have | Figure 2 | `match_index` |
//! | servers that applied the same entries have the same state | – | `state_hash` |
//! | a snapshot is the same on all servers, and durable before the log is removed | §7 | `snapshots` |
//! | the log counts its unsynced bytes correctly, also in a replay | – | `unsynced_bytes` |
//! | a leader's disk is responsive | – | `hung_disk` |
//! | recovery detects corrupt logs and snapshots | – | `log_corruption`, `snapshot_corruption` |
//! | running ahead of an object gives the same state as sequential replay | – | `sequential_replay` |
//! | after any rollbacks and wipes, no server mixes two histories | – | `fork_safety` |
//! | restores keep acknowledged writes, and copies leave intact members alone | – | `restores` |
//! | the first release can read what it receives | – | `backward_compatibility` |
//!
//! A failed check panics. The message begins with the name of the property and a colon. "Assertion" means
//! that one of the replica's own assertions failed.
//!
//! Other modules check the following, the first thirteen during a run and the others at its end:
//!
//! | property | it fails when |
//! | --- | --- |
//! | Answers | a request gets a second response, or one from another process; or a task's result is untrue |
//! | Abandoned Write | a server forwards or appends a write after it knew that the caller had gone |
//! | Delayed Response | a leader drops a delayed response, or keeps it beyond an election timeout |
//! | Disk Rollback | a server was told that its disk was rolled back, and participates as before |
//! | Level | a leader raises the cluster version before every member has reported support for it |
//! | Replay | a recording, replayed from a checkpoint, ends in another state than its process |
//! | Monotonic Reads | a restarted server serves a state from before its stored commit index |
//! | Naming | the log names an object, or a version, that a member lacks |
//! | Object | an object gets a call that its contract rules out |
//! | Progress | the store waits for an object; or other parts do not respond while an object hangs |
//! | Stop | an object executes a command after its server's final snapshot; or that server never sleeps |
//! | Log Memory | a follower with a blocked object keeps more entries in memory than its limits allow |
//! | Healing | an object that diverges while another one heals keeps its wrong state |
//! | Linearizability | no order of operations explains what clients saw of a key or an object |
//! | Exactly Once | a write ran twice, or its retry got a different result |
//! | Nothing Acknowledged Is Lost | an acknowledged write is not where it was acknowledged |
//! | Without Effect | a write or a transaction ran although it was refused "without effect" |
//! | Transactions | a command's result differs from that of the reference model |
//! | Leases | a lease ended early, or through refused renewals; or a second late under a steady leader |
//! | Listing | a listing shows other keys than there were at its revision |
//! | Watch | a change arrives late, twice, in part or never; or the changes do not lead to the state |
//! | Etcd | the response or effect of an etcd call differs from that of the reference model |
//! | Etcd Watch | a watch of etcd's API loses, repeats or splits events, or reports wrong progress |
//! | A Value From Nowhere | a client read a value that no client wrote |
//! | Quiet | after all faults have healed, a removed server causes an election within ten timeouts |
//! | Removed | by then a removed server that reaches the leader does not know it, or stands for election |
//! | Core Liveness | connected hosts could elect a leader, but do not, or then commit no write |
//! | Liveness | a healed cluster does not converge and serve within 20 s and 20 election timeouts |

pub(crate) mod backward_compatibility;
mod commit_rule;
mod configurations;
mod election_safety;
pub(crate) mod fork_safety;
pub(crate) mod hung_disk;
pub(crate) mod ignored_messages;
mod leader_append_only;
mod leader_completeness;
pub(crate) mod log_corruption;
mod log_matching;
mod log_records;
mod match_index;
mod monotonic_commit;
mod one_vote_per_term;
mod persist_before_send;
pub(crate) mod quorum;
pub(crate) mod read_requests;
mod reported_removal;
pub(crate) mod restores;
mod sequential_replay;
pub(crate) mod snapshot_corruption;
mod snapshots;
mod state_hash;
mod state_machine_safety;
pub(crate) mod unsynced_bytes;

use raft_core::consensus::Configuration;
use raft_core::disk::DiskOp;
use raft_core::entry::{Entry, Payload};
use raft_core::log::Recovered;
use raft_core::message::Message;
use raft_core::replica::{CallReply, Replica};
use raft_core::types::{Level, LogIndex, NodeId, Term};

use crate::recorded_store::{Executed, Memory};
pub(crate) use leader_completeness::configuration_in;
use persist_before_send::{DurableState, PersistBeforeSend};

/// A server as the checks see it.
pub(crate) struct ServerView<'a> {
    /// The server's position in the list of servers.
    pub(crate) at: usize,
    pub(crate) id: &'a NodeId,
    pub(crate) replica: &'a Replica,
    /// The memory that holds the server's store.
    pub(crate) memory: &'a Memory,
    /// An entry that was corrupted in transit to this server. The server's log may have it in place of the
    /// correct one.
    pub(crate) corrupt_entry: Option<&'a Entry>,
    pub(crate) has_diverged_object: bool,
}

pub(crate) struct Checks {
    is_off: bool,
    election_safety: election_safety::ElectionSafety,
    leader_append_only: leader_append_only::LeaderAppendOnly,
    log_matching: log_matching::LogMatching,
    leader_completeness: leader_completeness::LeaderCompleteness,
    state_machine_safety: state_machine_safety::StateMachineSafety,
    state_hash: state_hash::StateHashChecker,
    match_index: match_index::MatchIndex,
    servers: Vec<NodeId>,
    one_vote: one_vote_per_term::OneVotePerTerm,
    monotonic_commit: monotonic_commit::MonotonicCommit,
    commit_rule: commit_rule::CommitRule,
    persist_before_send: PersistBeforeSend,
    configurations: configurations::ConfigurationChecker,
    snapshots: snapshots::SnapshotChecker,
    first_release: backward_compatibility::BackwardCompatibility,
}

/// What the checks remember about a copy of a disk.
#[derive(Clone, Debug)]
pub(crate) struct DiskCopyState {
    safe: DurableState,
    /// The terms of the entries in its log, from index 1.
    terms: Vec<Term>,
}

impl ServerView<'_> {
    /// Whether the server has the right entry, or the corrupted one that replaced it.
    fn has_expected_entry(&self, entry: &Entry, right: &Entry) -> bool {
        entry == right || self.corrupt_entry == Some(entry)
    }
}

impl Checks {
    pub(crate) fn new(servers: &[NodeId]) -> Checks {
        let count = servers.len();
        Checks {
            is_off: false,
            election_safety: election_safety::ElectionSafety::default(),
            leader_append_only: leader_append_only::LeaderAppendOnly::new(count),
            log_matching: log_matching::LogMatching::new(count),
            leader_completeness: leader_completeness::LeaderCompleteness::new(count),
            state_machine_safety: state_machine_safety::StateMachineSafety::new(count),
            state_hash: state_hash::StateHashChecker::default(),
            match_index: match_index::MatchIndex::new(servers.len()),
            servers: servers.to_vec(),
            one_vote: one_vote_per_term::OneVotePerTerm::default(),
            monotonic_commit: monotonic_commit::MonotonicCommit::new(count),
            commit_rule: commit_rule::CommitRule::new(count),
            persist_before_send: PersistBeforeSend::new(count),
            configurations: configurations::ConfigurationChecker::new(count),
            snapshots: snapshots::SnapshotChecker::new(count),
            first_release: backward_compatibility::BackwardCompatibility::default(),
        }
    }

    /// Lets the snapshots of one index differ in the corruption of their objects.
    pub(crate) fn allow_corrupt_objects(&mut self) {
        self.snapshots.allows_corrupt_objects = true;
    }

    /// Disables these checks, for a run in which committed entries may be lost (`world/disaster.rs`).
    pub(crate) fn disable(&mut self) {
        self.is_off = true;
    }

    /// Records that a server's process starts, with the state that recovery found on its disk.
    pub(crate) fn on_start(&mut self, at: usize, found: Option<&Recovered>) {
        if self.is_off {
            return;
        }
        self.monotonic_commit.on_start(at);
        self.commit_rule.on_start(at);
        self.state_machine_safety.on_start(at);
        self.leader_append_only.on_start(at);
        self.persist_before_send.on_start(at, found, &self.log_matching);
        self.log_matching.on_start(at, found, &self.leader_completeness);
        self.configurations.on_start(at);
        self.snapshots.on_start(at, found);
    }

    /// Records that a server's disk was replaced by an empty one.
    pub(crate) fn wiped(&mut self, at: usize) {
        if self.is_off {
            return;
        }
        self.persist_before_send.wiped(at, &self.log_matching);
    }

    /// Returns what the checks must remember about a copy of a server's disk.
    pub(crate) fn copied(&self, at: usize) -> DiskCopyState {
        let safe = self.persist_before_send.safe(at).clone();
        let terms = self.log_matching.terms_to(at, safe.entries).to_vec();
        DiskCopyState { safe, terms }
    }

    /// Whether the copy of a server's disk still has everything that is durable on the disk.
    pub(crate) fn is_up_to_date(&self, at: usize, copied: &DiskCopyState) -> bool {
        let safe = self.persist_before_send.safe(at);
        *safe == copied.safe && self.log_matching.terms_to(at, safe.entries) == copied.terms
    }

    /// Records that an earlier copy replaced a server's disk. A voter may have forgotten votes.
    pub(crate) fn on_rollback(&mut self, at: usize, copied: &DiskCopyState, is_voter: bool) {
        self.persist_before_send.on_rollback(at, copied.safe.clone(), &self.log_matching);
        self.log_matching.on_rollback(at, copied.terms.clone());
        if is_voter {
            self.one_vote.on_rollback(&self.servers[at]);
        }
    }

    /// Records that a server uses a new incarnation.
    pub(crate) fn renewed(&mut self, server: &ServerView<'_>) {
        if self.is_off {
            return;
        }
        self.persist_before_send.renewed(server);
        self.one_vote.on_rollback_detected(server.id);
    }

    /// Records that the cluster has admitted a server again after its disk was lost or rolled back.
    pub(crate) fn on_readmission(&mut self, at: usize) {
        self.one_vote.on_rollback_detected(&self.servers[at]);
    }

    /// Returns the latest configuration that any server knows to be committed.
    pub(crate) fn latest_configuration(&self) -> Option<&Configuration> {
        let last = LogIndex(self.committed().len() as u64);
        self.leader_completeness.configuration_at(last).map(|(_, configuration)| configuration)
    }

    /// Checks a server that has become leader. This runs after each event, because the server may lead only
    /// until the next one.
    pub(crate) fn check_leader(&mut self, server: &ServerView<'_>) {
        if self.is_off {
            return;
        }
        let consensus = server.replica.consensus();
        let is_durable = self.persist_before_send.safe(server.at).hard_state.term >= consensus.term();
        if self.election_safety.check((server.at, server.id), consensus, &self.one_vote, is_durable) {
            self.leader_completeness.check_new_leader(server.id, consensus);
        }
    }

    /// Checks a server after a step, before its actions are executed. Returns the new cluster version if this
    /// server has just raised it as leader.
    pub(crate) fn after_step(&mut self, server: &ServerView<'_>) -> Option<Level> {
        if self.is_off {
            return None;
        }
        let consensus = server.replica.consensus();
        let kept = self.log_matching.check(server, consensus.log(), &self.leader_completeness);
        let base = consensus.log().base().index;
        self.snapshots.check(server.at, server.id, base);
        self.persist_before_send.on_log_retained(server.at, kept);
        self.leader_append_only.check(server.at, server.id, consensus);
        self.configurations.check(server, kept, &self.leader_completeness);
        self.leader_completeness.note_committed(server, consensus, &self.log_matching);
        reported_removal::check(consensus, &self.leader_completeness);
        self.persist_before_send.check_commit(server.at, consensus, &self.servers, &self.log_matching);
        self.monotonic_commit.check(server.at, server.id, consensus.commit_index());
        self.commit_rule.check(server.at, server.id, consensus);
        self.state_machine_safety.check(server);
        self.state_hash.check(server);
        unsynced_bytes::check(server.at, consensus.log());
        self.match_index.check(&self.servers, consensus, &self.persist_before_send, &self.log_matching);
        self.first_release.check(server, kept)
    }

    /// Checks a batch that a server sends to its disk.
    pub(crate) fn on_submit(&mut self, server: &ServerView<'_>, ops: &[DiskOp]) {
        if self.is_off {
            return;
        }
        self.first_release.writes(server, ops);
        self.persist_before_send.on_submit(server, ops, &self.servers);
    }

    /// Records that the disk has finished the oldest batch.
    pub(crate) fn finished(&mut self, at: usize, flushed: bool) {
        if self.is_off {
            return;
        }
        self.persist_before_send.finished(at, flushed);
    }

    pub(crate) fn sends(&mut self, server: &ServerView<'_>, to: &NodeId, message: &Message) {
        if self.is_off {
            return;
        }
        self.one_vote.sends(server, to, message);
        self.persist_before_send.sends(server, to, message);
    }

    pub(crate) fn on_rpc_response(&mut self, server: &ServerView<'_>, reply: &CallReply) {
        if self.is_off {
            return;
        }
        self.persist_before_send.on_rpc_response(server, reply);
    }

    /// Returns the leader of this term.
    pub(crate) fn leader_of(&self, term: Term) -> Option<usize> {
        self.election_safety.leader_of(term)
    }

    /// Checks that a command is committed when a server reports to a client that it took effect.
    pub(crate) fn check_acknowledgement(&mut self, index: LogIndex) {
        let is_committed = self.leader_completeness.committed_at(index).is_some();
        assert!(
            is_committed,
            "Acknowledged is committed: entry {index} was acknowledged and is not committed"
        );
    }

    /// Whether a server has an entry on its disk, or had it before the disk was lost or rolled back.
    pub(crate) fn has_durable_entry(&self, at: usize, entry: &Entry) -> bool {
        self.persist_before_send.has(at, entry.index, entry.term, &self.log_matching)
    }

    /// Returns all commands that the log has executed so far, on any server.
    pub(crate) fn executed(&self) -> &[Executed] {
        self.state_machine_safety.executed()
    }

    /// Whether exactly this entry is committed.
    pub(crate) fn is_committed(&self, entry: &Entry) -> bool {
        self.leader_completeness.committed_at(entry.index) == Some(entry)
    }

    /// Records that an operator removes an object.
    pub(crate) fn expect_removal(&mut self) {
        self.state_hash.has_removal = true;
    }

    /// Checks a complete snapshot file on a server's disk.
    pub(crate) fn check_snapshot(&mut self, at: usize, index: LogIndex, file: &[u8]) {
        if self.is_off {
            return;
        }
        let configuration = self.leader_completeness.configuration_at(index);
        let is = snapshots::ExpectedSnapshot { state_hash: self.state_hash.at(index), configuration };
        self.snapshots.check_complete(at, &self.servers[at], file, index, &is);
    }

    /// Records that a snapshot file was removed from a server's disk.
    pub(crate) fn on_snapshot_removed(&mut self, at: usize, index: LogIndex) {
        if self.is_off {
            return;
        }
        self.snapshots.on_removed(at, index);
    }

    /// Returns the entry at this index if any server knows that it is committed.
    pub(crate) fn committed_at(&self, index: LogIndex) -> Option<&Entry> {
        self.leader_completeness.committed_at(index)
    }

    /// Whether any server ever had a complete snapshot at this index.
    pub(crate) fn is_snapshot_anywhere(&self, index: LogIndex) -> bool {
        self.snapshots.is_anywhere(index)
    }

    /// Whether the first release can read a message.
    pub(crate) fn first_release_can_read(&self, message: &Message) -> bool {
        backward_compatibility::can_read_message(message, |index| self.level_at(index))
    }

    /// Returns the cluster version at an index.
    pub(crate) fn level_at(&self, index: LogIndex) -> Level {
        let entries = self.committed().iter().take_while(|(entry, _)| entry.index <= index);
        let raised = entries.filter_map(|(entry, _)| match entry.payload {
            Payload::Level(level) => Some(level),
            _ => None,
        });
        raised.last().unwrap_or_default()
    }

    /// Returns the log index at which the cluster reached a version.
    pub(crate) fn raised_to(&self, level: Level) -> Option<LogIndex> {
        let is_it = |entry: &Entry| matches!(entry.payload, Payload::Level(to) if to >= level);
        self.committed().iter().find(|(entry, _)| is_it(entry)).map(|(entry, _)| entry.index)
    }

    /// Returns the committed entries from index 1 on.
    pub(crate) fn committed(&self) -> &[(Entry, Term)] {
        self.leader_completeness.committed()
    }
}
