//! Protocol bugs planted on purpose, to prove that the simulator, the model checker and the fuzzers would
//! find them.
//!
//! Each [`Bug`] breaks one rule. The production sources do not contain it: `hooks.txt` has the wrong code,
//! and `testing/mutants/plant.py` patches that into a copy of the repository. There, the rule calls [`is`] to
//! find out whether its bug is planted, so a test can choose the bug at run time. Compiling one program for
//! each bug would take hours.
//!
//! [`plant`] acts on all replicas of the process, so a program plants one bug at a time.
#![no_std]
#![forbid(unsafe_code)]

use core::sync::atomic::{AtomicU32, Ordering};

macro_rules! bugs {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// A rule of the protocol, broken on purpose.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Bug {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Bug {
            /// All bugs.
            pub const ALL: &[Bug] = &[$(Bug::$name),+];

            /// The name of the variant.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Bug::$name => stringify!($name),)+
                }
            }
        }
    };
}

bugs! {
    // Elections.
    /// A server stores that it voted, but not for whom (paper §5.2: votes outlive restarts).
    VoteNotPersisted,
    /// A follower gives its vote to everyone who asks (paper §5.2: one vote a term).
    VoteTwice,
    /// A voter does not check whose log is more up to date (paper §5.4.1).
    NoUpToDateCheck,
    /// Messages leave before the term and the vote behind them are durable (paper Figure 2).
    TermNotPersisted,
    /// Term and vote are never written (PySyncObj #84; paper Figure 2, "persistent state").
    HardStateNeverWritten,
    /// A pre-vote raises the term of the server that is asked, so a partitioned server deposes a working
    /// leader (dissertation §9.6).
    PreVoteBumpsTerm,
    /// A candidate counts votes of other terms (paper §5.2).
    StaleVoteCounted,
    /// Half of an even number of voters counts as a majority (paper §5.1).
    HalfIsMajority,
    /// A member that lost its disk participates under its old name at once (paper §5.2: it may have forgotten
    /// a vote or an entry).
    WipedMemberVotes,
    /// A member that was added later vouches for the new disk of a initial member (paper §5.2: it has not
    /// seen the earlier disk, which may have voted).
    LaterMemberWitnesses,
    /// The only initial member of a cluster loses its disk, and bootstraps another cluster at once although
    /// others have joined the first (paper §5.2).
    SecondClusterFounded,
    /// A member whose disk was rolled back participates as before (paper §5.2: it has forgotten a vote or an
    /// entry).
    DiskRollbackUnnoticed,
    /// A server keeps voting after another member told it that its disk was rolled back.
    ToldAndVotes,
    /// A restarted server reports the cluster version that it has applied, not the stored one. A peer that
    /// was rolled back to the first version then cannot store a new incarnation, and forgets its rollback at
    /// a restart.
    AppliedLevelReported,
    /// A server uses a new incarnation before it has stored it.
    RenewedBeforeStored,
    /// Servers do not store how far the members' disks have progressed, and forget it when they restart.
    DisksNotStored,
    /// The log does not name the processes that wrote it. So after a disk was rolled back, new frames count
    /// as the lost ones.
    RunNotStored,
    /// A leader does not tell the others how far the members' disks have progressed.
    DisksNotPassedOn,
    /// A server follows a leader without comparing their histories.
    HistoriesNotCompared,
    /// Voters whose disks were rolled back wait for a leader, even if they are too many to elect one.
    QuorumNotReadmitted,
    /// Two leaders of one term count as the same.
    TermIdIgnored,
    /// A server that was started to join others leads alone, from a disk that is older than they are.
    RestoredFirstMemberLeads,
    /// A standalone sole voter lets learners vote.
    StandaloneServerPromotes,
    /// A server with an empty log leads without all initial members.
    InitialMembersNotAwaited,
    /// A sole voter leads without all of its peer list.
    PeerListNotAwaited,
    /// A server with an empty log, or a sole voter, leads although a listed peer has conflicting data.
    ConflictingDataIgnored,
    /// A server that asks for votes while it awaits a peer leads once it has a majority.
    VotesCountedWhileAwaiting,
    /// An old member that restarts votes beside a recovered voter.
    RecoveredVoterIgnored,
    /// An old member votes again when its connection to a recovered voter ends.
    AbstentionEndsAtDisconnect,
    /// The members of a running quorum stop voting when they find a recovered voter.
    RunningQuorumAbstains,
    /// For the simulated operator: `recover` does not refuse while a missing member has a leader.
    RecoveredBesideQuorum,
    /// For the simulated node: a sole voter leads although its `--join` list is in another cluster.
    JoinedClusterIgnored,
    /// A wiped standalone server keeps serving its new cluster after the earlier one has reached it.
    WipedStandaloneServes,
    /// A sole voter leads before it has tried to reach the learners that have never responded.
    PeerListNotAsked,
    /// A restored sole voter that has added its peer list ignores their reports of the rollback.
    UnconfirmedMemberIgnored,
    /// A sole voter that has added its peer list serves although those peers are in another cluster.
    SeparateClusterServes,
    /// A cluster that has gained a voter serves although most of its members have bootstrapped another.
    GrownMinorityServes,
    /// The leader does not admit a first member whose first start is to join.
    JoiningFirstMemberIgnored,
    /// The election timeouts follow the slowest disk, although no quorum needs it.
    SlowestDiskCounts,
    /// A leader yields to a higher priority whose object still replays the log.
    ReplayingServerPreferred,
    /// A server whose object has yet to apply the commands that it missed campaigns without delay.
    ReplayingServerCampaigns,
    /// A server ignores the report of its disk in the response to its handshake.
    HandshakeReportIgnored,
    /// A server that has just started votes before it has tried to reach the other voters.
    VoteBeforeHandshakes,
    /// A rolled-back quorum is readmitted although a voter's directory is empty, perhaps only unmounted.
    EmptyDirectoryOutvoted,
    /// A server of another history can report a rollback, if it is no member.
    ForkedNonMemberObeyed,
    /// A server that joins a copy of a cluster connects to the original's addresses in the log.
    NewDirectoryDialsLog,
    /// The last member that moves counts as relocated, because its announced address is new.
    LastMoveRelocates,
    /// The first process that responds under a member's name keeps it, wherever the member is configured.
    ConfiguredAddressIgnored,
    /// A replaced host becomes the member again while its successor is down.
    SupersededDiskAdmitted,
    /// A server that has missed a replacement refuses the successor, even if that leads.
    LaggingServerRefusesSuccessor,
    /// Restored servers elect a candidate that lacks what a connected voter has committed.
    CommittedEntriesIgnored,
    /// The election timeouts ignore how long syncs take, so servers with slow disks elect no leader.
    SyncTimeIgnored,
    /// A server does not report its slow disk, so a candidate with a fast one does not wait for its vote.
    SyncTimeNotReported,

    // Access.
    /// A server that has not yet learned of a token's revocation accepts the token.
    RevokedTokenWorks,

    // Releases.
    /// The cluster version rises before every member understands it.
    LevelRaisedEarly,
    /// A leader sends entries to a member whose release cannot read them.
    UnreadableSent,
    /// A server writes what the first release cannot read before the cluster version has risen.
    UnreadableStored,

    // Replication.
    /// A leader commits entries of earlier terms by counting them (paper §5.4.2, Figure 8).
    CommitOldTerm,
    /// A follower acknowledges entries that its disk has not confirmed (paper Figure 2).
    AckBeforeSync,
    /// A follower reports its whole log as equal to the leader's, not only what it has compared (paper §5.3).
    AckBeyondMatch,
    /// A leader counts its own copy before its disk has confirmed it (dissertation §10.2.1).
    LeaderCountsUnsynced,
    /// `LeaderCountsUnsynced`, but only in a cluster of one: a write is applied and acknowledged before the
    /// log is synced (etcd #14370).
    AppliedBeforeSynced,
    /// A follower truncates its log at every entry that it is sent, not only on conflict (paper §5.3), so a
    /// late message removes acknowledged entries.
    TruncateCommitted,
    /// A follower does not check the term of the entry before the new ones (paper §5.3).
    NoMatchCheck,
    /// A follower commits up to the leader's index, even entries that it has not compared (paper Figure 2:
    /// the lesser of that index and the last *new* entry).
    CommitBeyondMatch,
    /// A follower keeps its entry if the leader's differs (paper §5.3).
    ConflictIgnored,
    /// A leader accepts a response from another term as one of its own.
    EpochMixup,
    /// A follower still obeys a leader whose term is over (paper §5.1).
    DeposedLeaderHeard,
    /// A follower accepts the snapshot of a leader whose term is over (paper Figure 13, rule 1).
    DeposedLeaderSnapshotTaken,

    // Reads.
    /// A leader reads without a round of heartbeats (dissertation §6.4, step 3).
    ReadWithoutRound,
    /// A new leader reads before an entry of its term is committed (dissertation §6.4, step 1).
    ReadBeforeTermStart,
    /// A leader gives a follower a read index without a round, although the two are no quorum.
    FollowerReadWithoutQuorum,
    /// During a change of the voters, a follower's request confirms the leader if the two are a majority of
    /// the new voters alone (paper §6).
    FollowerReadIgnoresOldVoters,
    /// Any voter's request confirms the leader if there are at most three voters, even during a change.
    FollowerReadCountsVoters,
    /// A follower without a leader asks any peer for a read index, which may be a deposed leader.
    FollowerAsksAnyPeer,
    /// A new leader gives a follower a read index before an entry of its term is committed.
    FollowerReadBeforeTermStart,
    /// A round counts as confirmed without a majority, so a deposed leader still answers.
    StaleLeaderServes,
    /// A round counts as confirmed by every server heard within the *longest* election timeout: a lease
    /// longer than the time for which voters refuse candidates (dissertation §6.4.1).
    LeaseMisuse,
    /// A read is answered before its index is applied (dissertation §6.4, step 4).
    ReadBeforeApplied,

    // Membership.
    /// A learner's vote and copies count (dissertation §4.2.1).
    LearnerCounted,
    /// During a change of the voters, one majority of old and new voters together decides (paper §6: both
    /// majorities must agree).
    JointIsOne,
    /// During a change of the voters, the new voters decide alone (paper §6: both majorities must agree).
    JointIsNewAlone,
    /// A configuration is in force only once it is committed (paper §6: once it is in the log).
    ConfigurationAtCommit,
    /// A change begins before the previous one is committed (paper §6: one at a time).
    ChangesOverlap,
    /// A change begins before an entry of the leader's term is committed (the fault found in 2015).
    ChangeBeforeTermStart,
    /// The members still listen to a removed server, and do not tell it that it was removed (paper §6).
    RemovedHeard,
    /// A removed server keeps standing for election (paper §6).
    RemovedStands,
    /// A server takes its own configuration for newer than any at a lower index, although it is not
    /// committed, and a leader may have overwritten it.
    UncommittedConfigurationWins,
    /// A server tells a peer of a removal that is not committed.
    UncommittedRemovalReported,
    /// A server with a log infers its removal from a peer's configuration, which may not be committed.
    RemovalInferred,
    /// A server that reads or receives a snapshot believes a removal that the snapshot has undone.
    RemovalBelievedDuringRestore,
    /// A configuration stays in force after its log entry is truncated (paper §6).
    ConfigurationOutlivesTruncation,

    // Applying, sessions, clients.
    /// Each batch applies the last entry of the previous one again (paper Figure 2: `lastApplied`).
    ApplyTwice,
    /// After a restart, committed entries count as applied but are missing in the store (etcd #13766: applied
    /// index and data out of step after a crash).
    AppliedIndexAheadOfData,
    /// At a start, the session table is not rebuilt from the log (dissertation §6.3).
    DedupeLostOnRestart,
    /// A numbered command of an unknown session is executed, although it may be a retry (dissertation §6.3).
    UnknownSessionExecuted,
    /// A forwarded command without a session is sent again after its stream broke (dissertation §6.3).
    SessionlessRetry,
    /// A command is forwarded although its client was told that it had no effect, and takes effect after
    /// newer ones (etcd #13433: a delayed old write beats a newer one).
    OldWriteAfterNew,
    /// A command that has waited for a leader is sent although its caller has gone.
    AbandonedWriteResumed,
    /// A command that was forwarded to an earlier leader is sent to the next although its caller has gone.
    AbandonedWriteReclaimed,
    /// A leader drops a delayed response, instead of sending it once its disk has caught up.
    DelayedResponseDropped,
    /// A client whose command may take effect is told that it had none.
    UncertainToldNoEffect,
    /// A request that has timed out also gets its late result.
    RespondedTwice,
    /// A leader does not compare the states of its followers with its own (`replica/divergence.rs`).
    StatesNotCompared,

    // Transactions and leases.
    /// A transaction runs its operations whatever its conditions say.
    ConditionsIgnored,
    /// A transaction that cannot run completely still runs the operations that can.
    RefusedHalfDone,
    /// A lease expires although it was renewed after the leader had found that its TTL had elapsed.
    KeptLeaseExpires,
    /// A new lease gets the first free id from its log index on, which an ended lease may have had.
    LeaseIdReused,
    /// The store generates an id that a client had chosen for a lease that has ended.
    ChosenLeaseIdReused,
    /// A watcher is not told that a snapshot has replaced changes that it has not seen.
    WatchOverGap,
    /// The changes of one transaction reach a watcher in two parts.
    WatchSplitsRevision,
    /// A transaction checks the conditions of a nested one only after earlier operations have run.
    ConditionsCheckedLate,
    /// A leader appends a transaction before the cluster has reached the level for it.
    LevelNotAwaited,
    /// A retried transaction runs again (dissertation §6.3).
    TransactionTwice,
    /// A lease expires after half its TTL.
    LeaseEndsEarly,
    /// The timers of leases run while a full disk makes the leader refuse renewals.
    RefusedRenewalsEndLease,
    /// The timers of leases run while the leader is suspended, so that nobody can renew them.
    SuspensionEndsLease,
    /// The leader appends no ticks, so a restart resets the age of each lease.
    LeaseClockStopped,
    /// A lease's age is the sum of its timer and the lease clock's count.
    LeaseAgesAdded,
    /// A renewal counts from the previous tick of the lease clock.
    RenewalCountsFromPreviousTick,
    /// A new leader gives a grace period to a key's TTL that nobody has renewed.
    UnrenewedTtlExtended,
    /// A start ends at the latest snapshot, so a server serves reads while it applies the rest of its log.
    StartEndsAtSnapshot,
    /// A restored snapshot does not say which keys a lease has, so they stay when it ends.
    SnapshotLosesLeaseKeys,
    /// A restored snapshot does not say how often keys were set.
    SnapshotLosesVersions,
    /// A listing of an earlier revision shows the current state.
    ListedAsItIsNow,

    // Snapshots.
    /// A snapshot includes some changes made while it is taken (paper §7: it is the state at one log index).
    SnapshotNotFrozen,
    /// A server ignores the members in a snapshot (paper §7: it includes the latest configuration).
    SnapshotLosesMembers,
    /// A server ignores the sessions in a snapshot (dissertation §6.3: they are part of the state).
    SnapshotLosesSessions,
    /// A snapshot replaces a newer state (paper §7, Figure 13).
    OlderSnapshotInstalled,
    /// A log that conflicts with an installed snapshot stays (paper §7, Figure 13, rule 7).
    SnapshotKeepsConflict,
    /// The log is removed before the record of the snapshot that replaces it is durable.
    LogRemovedFirst,
    /// A server accepts a snapshot whose checksums do not match.
    SnapshotChecksumsIgnored,

    // Objects alongside the store.
    /// A read of an object is answered before the object has applied what was acknowledged.
    ObjectReadBeforeApplied,
    /// An object that is behind gives its digest before it has reached the index.
    DigestBeforeObject,
    /// An object that is behind is frozen before it has reached the mark.
    ObjectFrozenEarly,
    /// An object that is behind runs earlier commands at a later version.
    VersionRaisedEarly,
    /// A session does not get an object's response that comes late.
    SessionLacksAnswer,
    /// The sessions that are frozen for a snapshot do not get an object's response that comes late.
    FrozenSessionLacksAnswer,
    /// A retried command is answered before the object has answered the first one.
    RepetitionBeforeAnswer,
    /// Sessions evict results by their size, although some are still pending.
    SessionsForgetByPace,
    /// A leader names an object, or raises its version, without asking the other members.
    ObjectNamedEarly,
    /// An object counts in digests and snapshots before the log names it.
    UnnamedObjectCounts,
    /// A restored object runs its first version.
    SnapshotLosesObjectVersion,
    /// A received snapshot replaces the state of an object that still works.
    InstalledWhileObjectWorks,
    /// A server that has stopped continues to apply the log.
    AppliedAfterStop,
    /// Its objects execute the commands that it dispatches in search of an outcome's record.
    ObjectsWorkAfterStop,
    /// It does not dispatch the record for which its final snapshot waits.
    FinalSnapshotLacksRecord,
    /// The store waits for an object that is behind.
    StoreWaitsForObject,
    /// A new leader expires no lease while an object is behind.
    LeasesWaitForObject,
    /// A received snapshot waits for the batch of a failed object.
    FailedObjectBlocksInstall,
    /// A healed object skips the commands that were queued after its snapshot.
    HealingDropsLaterCommands,
    /// The sessions do not get the responses to the commands that a healed object has skipped.
    HealingLosesResponses,
    /// A follower adopts the state hash of a snapshot without comparing the objects that have kept running.
    HealingHidesDivergence,
    /// A follower evicts no entry while its store waits for an object (`replica/log_readback.rs`).
    BlockedFollowerKeepsLog,
    /// A follower evicts the removal of the object for which its store waits, and never finds it.
    EvictedRemovalMissed,
    /// A follower keeps its state of an object in memory, although an operator has chosen the leader's.
    RepairIgnored,
    /// The leader's digest of a snapshot stands against all others (`replica/snapshots/comparison.rs`).
    LeadersDigestWins,
    /// A replica is outvoted although the members run different code.
    OtherCodeOutvoted,
    /// An object in memory is outvoted too, although its replicas may differ in their caches.
    InMemoryReplicaOutvoted,
    /// An outvoted leader keeps its leadership, and so never heals.
    OutvotedLeaderStays,
    /// The first fragment of a batch of records does not discard an earlier leader's incomplete batch.
    StaleFragmentsKept,
    /// The empty record of a deferred command enters the log.
    DeferredCommandRecorded,

    // The store's requests.
    /// A restored store has forgotten the last compaction.
    SnapshotLosesCompaction,
    /// A snapshot lacks the changes of its last revision, so a watch from that revision fails (kine #747).
    SnapshotLosesLastRevision,
    /// A compaction also forgets the changes of its own revision.
    CompactionTakesItsRevision,
    /// A request for several leases answers for all, but renews only the first.
    OnlyFirstLeaseKept,
    /// A set that keeps the lease of a missing key creates the key.
    IgnoredLeaseCreatesKey,

    // Job queues, and locks that take one write.
    /// A job's number comes from the queue's counter alone, which a delete or an import lowers.
    JobNumberFromCounter,
    /// The generator forgets a number that a put has taken from a counter ahead of it.
    JobNumberNotRetired,
    /// A put does not look for a stored job with its ID.
    PutOverwritesJob,
    /// A put takes the ID of a failed job.
    PutIgnoresFailedJob,
    /// A put runs whatever the conditions of its transaction say.
    PutIgnoresItsBranch,
    /// A claim with a TTL does not hide its job.
    ClaimHidesNothing,
    /// A claim takes a job that its own transaction removes.
    ClaimIgnoresItsTransaction,
    /// A claim leaves the job's due time behind.
    ClaimKeepsDueTime,
    /// A job that has used up its attempts is deleted, and not stored as failed.
    FailedJobDropped,
    /// A job that may have crashed its consumer is claimed together with others.
    RedeliveredJobBatched,
    /// A restore does not build the index of jobs.
    JobIndexNotRestored,
    /// The index counts a claim without an item as a job.
    ClaimWithoutItemCounted,
    /// The index takes an item for a job although its name is too long for an ID.
    LongNameIsJob,
    /// A transaction grants a lease that exists.
    LeaseGrantedTwice,
    /// A transaction that is refused still grants its lease.
    RefusedTransactionGrants,
    /// A leader accepts the requests for jobs below their cluster version.
    JobRequestsBeforeTheirLevel,

    // etcd's API.
    /// `count` is the length of the page (kine #271).
    CountIsPageLength,
    /// The later parts of a range show the current revision.
    PartsOfOtherRevisions,
    /// A range is cut at its limit before it is sorted and filtered.
    LimitBeforeSort,
    /// The header of a range at an earlier revision has that revision.
    OldRevisionInHeader,
    /// The header of a write that changed nothing has its log index, which the store may never reach.
    HeaderAheadOfStore,
    /// A transaction without writes is answered without asking the leader.
    ReadingTransactionIsStale,
    /// A key may occur twice in a branch that does not run.
    DuplicateKeyOverlooked,
    /// A contender takes a lock as soon as the one before it changes, although an older one has it.
    LockTakenOutOfTurn,
    /// A watch begins after its start revision.
    WatchSkipsItsStart,
    /// A watch with a future start gets earlier events.
    WatchBeforeItsStart,
    /// Progress is that of the fastest watch of a stream (etcd #15220).
    ProgressAheadOfEvents,
    /// Progress is reported although a watch has later events already.
    ProgressBehindEvents,
    /// The parts of a long revision are not marked as fragments.
    FragmentsNotMarked,

    // The disk.
    /// The commit index on disk includes uncommitted entries, and recovery trusts it (PySyncObj #202).
    CommitIndexAheadOfLog,
    /// A failed write counts as done (d-engine #404: it was only logged).
    DiskFailureIgnored,
    /// Recovery also truncates the last complete frame before the torn ones.
    TailCutTooFar,
    /// Recovery accepts a frame whose checksum does not match.
    ChecksumIgnored,
    /// A server acts on data that an earlier process wrote but did not sync, without syncing it.
    RepairsSkipped,
    /// A new directory gets its identity before its first segment.
    IdentityFirst,
    /// A leader whose disk does not answer keeps leading (hashicorp/raft #503).
    HungDiskLeads,
    /// For the simulated disk: a prepared file's name is not durable when the preparation is answered.
    DirectoryNotSynced,
    /// For the simulated disk: writes to a file do not wait for its preparation.
    PrepareNotAwaited,
}

impl Bug {
    /// The bugs that show only when members change. The scenarios of `raft-core` catch them too.
    pub const OF_MEMBERSHIP: &[Bug] = &[
        Bug::LearnerCounted,
        Bug::JointIsOne,
        Bug::JointIsNewAlone,
        Bug::ConfigurationAtCommit,
        Bug::ChangesOverlap,
        Bug::ChangeBeforeTermStart,
        Bug::RemovedHeard,
        Bug::RemovedStands,
        Bug::UncommittedConfigurationWins,
        Bug::ConfigurationOutlivesTruncation,
        Bug::LaterMemberWitnesses,
        Bug::SecondClusterFounded,
    ];

    /// The bugs that show when a snapshot is installed. The scenarios of `raft-core` catch them too.
    pub const OF_INSTALLING: &[Bug] = &[
        Bug::SnapshotLosesMembers,
        Bug::SnapshotLosesSessions,
        Bug::OlderSnapshotInstalled,
        Bug::SnapshotKeepsConflict,
        Bug::RemovalBelievedDuringRestore,
    ];

    /// Bugs that show when a disk is rolled back. The scenarios of `raft-core` catch them too.
    pub const OF_DISKS: &[Bug] =
        &[Bug::DiskRollbackUnnoticed, Bug::ToldAndVotes, Bug::DisksNotPassedOn, Bug::RunNotStored];

    /// The bugs around a sole voter with a peer list.
    pub const OF_SOLE_VOTERS: &[Bug] = &[
        Bug::PeerListNotAsked,
        Bug::SeparateClusterServes,
        Bug::GrownMinorityServes,
        Bug::JoiningFirstMemberIgnored,
        Bug::UnconfirmedMemberIgnored,
    ];

    /// The bugs with which a second cluster forms, or a recovery stops the wrong one. The scenarios of
    /// `raft-core` catch them too.
    pub const OF_FORMATION: &[Bug] = &[
        Bug::StandaloneServerPromotes,
        Bug::InitialMembersNotAwaited,
        Bug::PeerListNotAwaited,
        Bug::ConflictingDataIgnored,
        Bug::VotesCountedWhileAwaiting,
        Bug::RecoveredVoterIgnored,
        Bug::AbstentionEndsAtDisconnect,
        Bug::RunningQuorumAbstains,
        Bug::WipedStandaloneServes,
    ];

    /// The wrong rules for a follower's reads. The scenarios of `raft-core` catch them too.
    pub const OF_FOLLOWER_READS: &[Bug] =
        &[Bug::FollowerReadIgnoresOldVoters, Bug::FollowerReadCountsVoters, Bug::FollowerAsksAnyPeer];

    /// The bugs with which one slow member delays the cluster.
    pub const OF_SLOW_MEMBERS: &[Bug] =
        &[Bug::SlowestDiskCounts, Bug::ReplayingServerPreferred, Bug::ReplayingServerCampaigns];

    /// The bugs that the simulator must catch. For the others, the situation is too rare there, and only
    /// `raft-core/tests/planted.rs` or the model checker catches them.
    pub fn simulated() -> impl Iterator<Item = Bug> {
        let is_rare = |bug: &Bug| {
            matches!(
                bug,
                Bug::RunNotStored
                    | Bug::AppliedLevelReported
                    | Bug::LaterMemberWitnesses
                    | Bug::SecondClusterFounded
                    | Bug::UnconfirmedMemberIgnored
                    | Bug::SnapshotKeepsConflict
                    | Bug::RemovalBelievedDuringRestore
                    | Bug::WatchSplitsRevision
                    | Bug::RevokedTokenWorks
            )
        };
        Bug::ALL.iter().copied().filter(move |bug| !is_rare(bug))
    }
}

static PLANTED: AtomicU32 = AtomicU32::new(0);

#[inline]
fn number(bug: Bug) -> u32 {
    bug as u32 + 1
}

/// Plants a bug in every replica of this process, and removes the previous one. `None` only removes it.
///
/// # Panics
/// Outside the patched copy, where the bug would have no effect.
pub fn plant(bug: Option<Bug>) {
    if !cfg!(feature = "woven") {
        panic!("this build has no hooks for bugs: use `testing/mutants/plant.py` in place of `cargo`");
    }
    PLANTED.store(bug.map_or(0, number), Ordering::SeqCst);
}

/// Whether this bug is planted.
#[inline]
#[must_use]
pub fn is(bug: Bug) -> bool {
    PLANTED.load(Ordering::Relaxed) == number(bug)
}
