//! Checks that the simulator finds planted bugs. It plants one bug of [`planted`] at a time, and
//! runs seeds until a check fails.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use planted::Bug;

use crate::{Failure, Fault, Options, run_forcing};

/// How a bug was caught.
#[derive(Clone, Debug)]
pub struct Detection {
    /// The first seed that failed. The search starts at seed 0.
    pub seed: u64,
    /// The failed check and its message.
    pub failure: Failure,
}

/// The faults to force in the search for a bug. Without them, it would take many times as many seeds.
#[must_use]
pub fn forced_for(bug: Bug) -> &'static [Fault] {
    match bug {
        Bug::HistoriesNotCompared
        | Bug::TermIdIgnored
        | Bug::QuorumNotReadmitted
        | Bug::HandshakeReportIgnored
        | Bug::StandaloneServerPromotes
        | Bug::InitialMembersNotAwaited
        | Bug::PeerListNotAwaited
        | Bug::ConflictingDataIgnored
        | Bug::VotesCountedWhileAwaiting
        | Bug::RecoveredVoterIgnored
        | Bug::AbstentionEndsAtDisconnect
        | Bug::RunningQuorumAbstains
        | Bug::RecoveredBesideQuorum
        | Bug::JoinedClusterIgnored
        | Bug::WipedStandaloneServes
        | Bug::PeerListNotAsked
        | Bug::SeparateClusterServes
        | Bug::GrownMinorityServes
        | Bug::JoiningFirstMemberIgnored
        | Bug::VoteBeforeHandshakes
        | Bug::EmptyDirectoryOutvoted
        | Bug::ForkedNonMemberObeyed
        | Bug::NewDirectoryDialsLog
        | Bug::LastMoveRelocates
        | Bug::ConfiguredAddressIgnored
        | Bug::SupersededDiskAdmitted
        | Bug::CommittedEntriesIgnored
        | Bug::LaggingServerRefusesSuccessor => &[Fault::GoneBack],
        Bug::RestoredFirstMemberLeads => &[Fault::GoneBack, Fault::AddMember],
        Bug::InstalledWhileObjectWorks => &[Fault::SlowObject, Fault::HungObject, Fault::CutOne],
        Bug::FailedObjectBlocksInstall | Bug::HealingDropsLaterCommands | Bug::HealingLosesResponses => {
            &[Fault::HungObject]
        }
        Bug::DeposedLeaderSnapshotTaken => &[
            Fault::Duplicate,
            Fault::Late,
            Fault::Delay,
            Fault::TakeSnapshot,
            Fault::Wipe,
            Fault::Crash,
            Fault::CrashLeader,
            Fault::Transfer,
        ],
        Bug::RemovedHeard => &[Fault::RemoveMember, Fault::RemoveCutOff],
        Bug::UncommittedConfigurationWins | Bug::RemovalInferred => &[Fault::ReplaceMember],
        Bug::AbandonedWriteResumed | Bug::AbandonedWriteReclaimed => {
            &[Fault::Abandons, Fault::CutLeader, Fault::PauseLeader]
        }
        Bug::DelayedResponseDropped => &[Fault::SlowDisk],
        Bug::RefusedRenewalsEndLease => &[Fault::FullDisk],
        _ => &[],
    }
}

/// Plants a bug and runs seeds from 0 until one fails. Returns `None` if all pass. Only one search may run at
/// a time, because all replicas of the process share the planted bug.
#[must_use]
pub fn find_failing_seed(bug: Bug, seeds: u64, jobs: usize) -> Option<Detection> {
    planted::plant(Some(bug));
    let next = AtomicU64::new(0);
    let first = Mutex::new(None::<Detection>);
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    let found_before =
                        || first.lock().is_ok_and(|first| first.as_ref().is_some_and(|c| c.seed < seed));
                    if seed >= seeds || found_before() {
                        return;
                    }
                    let failure = run_forcing(seed, &Options::default(), forced_for(bug)).failure;
                    let Some(failure) = failure else { continue };
                    let mut first = first.lock().expect("nobody panics holding it");
                    if first.as_ref().is_none_or(|known| seed < known.seed) {
                        *first = Some(Detection { seed, failure });
                    }
                }
            });
        }
    });
    planted::plant(None);
    first.into_inner().expect("nobody panics holding it")
}
