//! Checks that nothing within the bounds breaks a rule.

use std::time::Duration;

use raft_model::{Bounds, Report, ResourceUsage, Scenario, run};

fn explore(bounds: Bounds) -> Report {
    let report = run(
        bounds,
        ResourceUsage {
            threads: 2,
            max_states: 20_000_000,
            timeout: Duration::from_mins(15),
            until_broken: true,
        },
    );
    println!("{report}");
    report
}

/// Allows loss and one of these faults: a crash, a repeated or reordered message, a slow disk, or a leader
/// that steps down.
#[test]
fn one_entry_and_any_one_fault() {
    let report = explore(Bounds { entries: 1, ..Bounds::default() });
    assert!(report.complete, "{report}");
    assert!(report.unique > 100_000, "fewer states than there are: {report}");
    // With one entry and no heartbeat, the last follower never learns that the entry is committed.
    assert!(report.never_seen.iter().all(|name| name.starts_with("all servers")), "{report}");
}

#[test]
fn heartbeats_spread_what_is_committed() {
    let report = explore(Bounds { entries: 1, terms: 1, heartbeats: 1, faults: 1, ..Bounds::default() });
    assert!(report.complete && report.never_seen.is_empty(), "{report}");
}

#[test]
fn reads_are_fresh() {
    let report = explore(Bounds { entries: 1, reads: 1, faults: 0, ..Bounds::default() });
    assert!(report.complete, "{report}");
    assert!(!report.never_seen.contains(&"a read is answered"), "{report}");
}

#[test]
fn pre_votes_in_flight() {
    let report = explore(Bounds { entries: 0, terms: 1, faults: 1, pre_votes: true, ..Bounds::default() });
    assert!(report.complete, "{report}");
    assert!(!report.never_seen.contains(&"every term has a leader"), "{report}");
}

/// Checks that dropping messages without effect merges states but hides none: the same events remain
/// possible.
#[test]
fn dead_messages_make_no_difference() {
    let bounds = Bounds { entries: 1, faults: 0, ..Bounds::default() };
    let without = explore(bounds);
    let with = explore(Bounds { keep_dead: true, ..bounds });
    assert!(without.complete && with.complete);
    assert!(without.unique < with.unique, "{without}{with}");
    assert_eq!(without.never_seen, with.never_seen);
}

/// Checks that a scenario breaks no rule, and reaches its goal.
fn holds(bounds: Bounds) {
    let report = explore(bounds);
    assert!(report.complete && report.never_seen.is_empty(), "{report}");
}

/// Allows one partition, and no other fault.
fn with_partition(bounds: Bounds) -> Bounds {
    Bounds { faults: 1, crashes: 0, slow_disks: 0, step_downs: 0, duplicates: 0, overtakes: 0, ..bounds }
}

#[test]
fn replication_at_the_latest_level() {
    let base = Bounds { elections: 1, entries: 1, ..Bounds::of(Scenario::Replication) };
    holds(Bounds { deviations: 1, ..base });
    holds(Bounds { reads: 1, faults: 1, ..base });
}

#[test]
fn admission() {
    holds(Bounds { elections: 1, deviations: 1, ..Bounds::of(Scenario::Admission) });
}

#[test]
fn a_wipe() {
    let base = Bounds::of(Scenario::Wipe);
    holds(Bounds { elections: 1, deviations: 1, ..base });
    holds(with_partition(Bounds { elections: 1, ..base }));
    holds(Bounds { entries: 1, faults: 1, ..base });
}

#[test]
fn a_rollback() {
    let base = Bounds::of(Scenario::Rollback);
    holds(Bounds { elections: 1, deviations: 1, ..base });
    holds(Bounds { entries: 1, faults: 1, ..base });
    holds(Bounds { faults: 3, crashes: 2, ..with_partition(base) });
}

#[test]
fn a_membership_change() {
    let base = Bounds::of(Scenario::Membership);
    holds(Bounds { deviations: 1, ..base });
    holds(Bounds { faults: 1, ..base });
    holds(Bounds { elections: 1, entries: 1, ..base });
}

#[test]
fn a_snapshot() {
    let base = Bounds::of(Scenario::Snapshot);
    holds(Bounds { deviations: 1, faults: 1, ..base });
    holds(Bounds { elections: 1, faults: 1, ..base });
    holds(Bounds { entries: 1, faults: 1, ..base });
}

#[test]
#[ignore = "takes minutes"]
fn scenarios_with_larger_bounds() {
    for scenario in [Scenario::Admission, Scenario::Wipe, Scenario::Rollback, Scenario::Snapshot] {
        holds(with_partition(Bounds { elections: 1, entries: 1, ..Bounds::of(scenario) }));
    }
    holds(Bounds { elections: 1, entries: 1, deviations: 2, ..Bounds::of(Scenario::Replication) });
    holds(Bounds { entries: 1, deviations: 1, ..Bounds::of(Scenario::Membership) });
}

#[test]
fn a_search_that_times_out_is_incomplete() {
    let bounds = Bounds { entries: 9, deviations: 9, ..Bounds::of(Scenario::Wipe) };
    let effort = ResourceUsage {
        threads: 1,
        max_states: 2_000_000,
        timeout: Duration::from_millis(100),
        until_broken: true,
    };
    let report = run(bounds, effort);
    assert!(!report.complete && report.generated < effort.max_states, "{report}");
}
