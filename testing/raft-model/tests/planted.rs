//! Checks that the model checker finds planted bugs, so that a run without findings means something.
//!
//! `CommitOldTerm`, `AckBeyondMatch`, `EpochMixup` and `DeposedLeaderHeard` do not show within small bounds.
//! The simulator catches them.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use planted::{Bug, plant};
use raft_model::{Bounds, Counterexample, Report, ResourceUsage, Rule, Scenario, run};

/// All tests of a process share the planted bug, so only one may run at a time.
static PLANTED: Mutex<()> = Mutex::new(());

fn explore(bug: Bug, bounds: Bounds) -> Report {
    let _alone = PLANTED.lock().unwrap_or_else(PoisonError::into_inner);
    plant(Some(bug));
    // A single thread finds a shortest counterexample first.
    let report = run(
        bounds,
        ResourceUsage {
            threads: 1,
            max_states: 6_000_000,
            timeout: Duration::from_mins(15),
            until_broken: true,
        },
    );
    plant(None);
    println!("{}\n{report}", bug.name());
    report
}

fn counterexample(bug: Bug, bounds: Bounds) -> Counterexample {
    explore(bug, bounds).broken.into_iter().next().unwrap_or_else(|| panic!("{} was not found", bug.name()))
}

fn caught(bug: Bug, bounds: Bounds, by: &[Rule]) {
    let found = counterexample(bug, bounds);
    let names: Vec<_> = by.iter().map(|rule| rule.name()).collect();
    assert!(names.contains(&found.rule), "{} was caught by {}: {}", bug.name(), found.rule, found.story);
    assert!(found.story.contains("BROKEN"), "{}", found.story);
}

fn small() -> Bounds {
    Bounds { entries: 1, ..Bounds::default() }
}

#[test]
fn elections() {
    caught(Bug::VoteNotPersisted, small(), &[Rule::DurableFirst]);
    caught(Bug::HardStateNeverWritten, small(), &[Rule::DurableFirst]);
    caught(Bug::TermNotPersisted, small(), &[Rule::DurableFirst]);
    caught(Bug::VoteTwice, small(), &[Rule::OneVote]);
    caught(Bug::NoUpToDateCheck, small(), &[Rule::LeaderCompleteness, Rule::StateMachineSafety]);
    let pre_votes = Bounds { pre_votes: true, faults: 0, ..small() };
    caught(Bug::PreVoteBumpsTerm, pre_votes, &[Rule::HarmlessPreVote]);
    let stale = Bounds { keep_dead: true, entries: 0, ..Bounds::default() };
    caught(Bug::StaleVoteCounted, stale, &[Rule::ElectionSafety]);
}

#[test]
fn replication() {
    caught(Bug::AckBeforeSync, small(), &[Rule::DurableFirst]);
    caught(Bug::LeaderCountsUnsynced, small(), &[Rule::MajorityFirst]);
    let two = Bounds::default();
    caught(Bug::TruncateCommitted, two, &[Rule::MajorityFirst, Rule::DurableFirst, Rule::Assertions]);
    caught(Bug::ConflictIgnored, two, &[Rule::LogMatching]);
    let heartbeat = Bounds { faults: 0, heartbeats: 1, ..small() };
    caught(Bug::NoMatchCheck, heartbeat, &[Rule::LogMatching]);
    caught(Bug::CommitBeyondMatch, heartbeat, &[Rule::StateMachineSafety, Rule::LeaderCompleteness]);
}

#[test]
fn recovery_and_applying() {
    caught(Bug::TailCutTooFar, small(), &[Rule::DurableFirst]);
    let two = Bounds::default();
    caught(Bug::CommitIndexAheadOfLog, two, &[Rule::StateMachineSafety, Rule::LeaderCompleteness]);
    caught(Bug::AppliedIndexAheadOfData, two, &[Rule::StateMachineSafety]);
    caught(Bug::ApplyTwice, two, &[Rule::StateMachineSafety]);
}

#[test]
fn reads() {
    let reads = Bounds { reads: 1, faults: 0, ..small() };
    for bug in
        [Bug::ReadWithoutRound, Bug::StaleLeaderServes, Bug::ReadBeforeTermStart, Bug::ReadBeforeApplied]
    {
        caught(bug, reads, &[Rule::FreshRead]);
    }
}

#[test]
fn rollbacks() {
    let base = Bounds::of(Scenario::Rollback);
    // With this bug no peer warns the server, so the scenario misses its goal.
    let missed = explore(Bug::DiskRollbackUnnoticed, base).never_seen;
    assert_eq!(missed, ["the server is a voter again, with a new incarnation"]);
    caught(Bug::ToldAndVotes, base, &[Rule::RollbackRemembered]);
    let restarts = Bounds { faults: 3, crashes: 2, slow_disks: 0, step_downs: 0, ..base };
    caught(Bug::AppliedLevelReported, restarts, &[Rule::RollbackRemembered]);
}

#[test]
fn wipes() {
    for scenario in [Scenario::Admission, Scenario::Wipe] {
        caught(Bug::WipedMemberVotes, Bounds::of(scenario), &[Rule::DurableFirst]);
    }
}
