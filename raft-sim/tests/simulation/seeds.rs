//! Runs seeds that must pass: the first ones, and all that have ever failed. `./prove` runs them with the
//! proofs.

use raft_sim::{Coverage, Fault, Options, RunStats, run, run_forcing, run_with_coverage};

fn passes(seed: u64, options: &Options) -> RunStats {
    let found = run(seed, options);
    assert_eq!(found.failure, None, "cargo run -p raft-sim -- --seed {seed} --story");
    found.counts
}

/// `SEEDS=1000..2000` selects other seeds.
#[test]
#[cfg_attr(debug_assertions, ignore = "takes minutes unless optimised: --profile proof")]
fn all_checks_pass_under_all_faults() {
    let seeds = std::env::var("SEEDS").unwrap_or_else(|_| "0..60".to_owned());
    let bounds = seeds.split_once("..").and_then(|(from, to)| Some((from.parse().ok()?, to.parse().ok()?)));
    let (from, to): (u64, u64) = bounds.expect("SEEDS=FROM..TO");
    let mut total = RunStats::default();
    for seed in from..to {
        total.add(&passes(seed, &Options::default()));
    }
    // Runs in which nothing happens would pass too.
    assert!(total.answered * 2 > total.operations, "most questions are answered: {total:?}");
    assert!(total.etcd_calls > to - from && total.etcd_events > to - from, "{total:?}");
    assert!(total.delivered_jobs > to - from, "{total:?}");
    assert!(total.crashes > 10 && total.leaders > to - from, "{total:?}");
}

/// Each line of `tests/regression_seeds.txt` has a seed, and why it failed.
#[test]
#[cfg_attr(debug_assertions, ignore = "takes minutes unless optimised: --profile proof")]
fn regression_seeds_pass() {
    let seeds = include_str!("../regression_seeds.txt").lines().filter(|line| !line.starts_with('#'));
    for line in seeds {
        let seed = line.split_whitespace().next().and_then(|seed| seed.parse().ok());
        passes(seed.unwrap_or_else(|| panic!("not a seed: {line}")), &Options::default());
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "takes minutes unless optimised: --profile proof")]
fn seeds_that_failed_with_forced_faults_pass() {
    let both = [Fault::GoneBack, Fault::Wipe];
    let objects = [Fault::SlowObject, Fault::HungObject, Fault::HungEverywhere];
    for (seed, forced, cause) in [
        (1040, &[Fault::GoneBack, Fault::AddMember][..], "a true report of an upgraded member was ignored"),
        (4050, &[Fault::GoneBack, Fault::AddMember], "the check counted a non-member of an earlier term"),
        (83_000_107, &objects, "a simulated object stayed busy with a migration in which it had failed"),
        (5_900_006_799, &both, "the stability check began before a pending kill"),
        (6_000_023_962, &both, "a voter ignored a first member that it had not met before a change"),
        (6_000_084_808, &[Fault::GoneBack], "the etcd check did not expect a read within a paused batch"),
        (6_200_060_553, &both, "a member that was taken back at level 1 kept its incarnation"),
        (6_400_001_927, &[Fault::GoneBack], "a removed member without a log made a rollback undetectable"),
        (6_400_008_619, &both, "a replay kept a log segment that an installed snapshot had replaced"),
        (6_400_060_872, &both, "a learner was promoted just after a rollback to before its admission"),
        (6_400_067_914, &[Fault::Wipe], "a restart at level 1 lost the id of the cluster's first term"),
        (6_400_080_593, &both, "two removed members that were rolled back formed a quorum"),
        (6_600_055_859, &[Fault::Wipe], "each leader of a losing branch had time to readmit its predecessor"),
        (9_300_003_479, &both, "the check took the logs of two clusters for compatible"),
        (9_500_007_014, &both, "the newest log was on a server whose removal was rolled back"),
        (255_083_677_000_431, &both, "a leader named the disk of a removed host from its old introduction"),
        (742_978_762_000_033, &both, "a forked member did not reject the leader of a term that it knew"),
    ] {
        assert_eq!(run_forcing(seed, &Options::default(), forced).failure, None, "{seed}: {cause}");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "takes minutes unless optimised: --profile proof")]
fn every_fault_is_injected_in_some_seed() {
    // Most faults fire within a few seeds. Memory is corrupted only in few worlds, such as the first two.
    let mut total = RunStats::default();
    for seed in [374, 824].into_iter().chain(0..400) {
        total.add(&run(seed, &Options { operations: Some(40), ..Options::default() }).counts);
        if total.never_fired().next().is_none() {
            return;
        }
    }
    let never: Vec<&str> = total.never_fired().map(Fault::name).collect();
    panic!("never fired: {never:?}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "takes minutes unless optimised: --profile proof")]
fn some_seed_evicts_entries_during_the_restore_after_a_start() {
    let options = Options { wants_story: true, ..Options::default() };
    let evicts = |seed| run(seed, &options).story.iter().any(|line| line.contains("evicts entries"));
    assert!((0..400).any(evicts));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "takes minutes unless optimised: --profile proof")]
fn seeds_reach_overwritten_configurations() {
    let mut coverage = Coverage::default();
    for seed in 0..100 {
        assert_eq!(run_with_coverage(seed, &Options::default(), &[], &mut coverage).failure, None, "{seed}");
    }
    assert!(coverage.absence_runs >= 10 && coverage.long_fault_runs >= 10, "{coverage}");
    assert!(coverage.overwritten_cores >= 10, "{coverage}");
    // A server that wrongly suspends itself would excuse its core.
    assert!(coverage.excused_cores * 20 < coverage.cores, "{coverage}");
}

/// The checks of each run require that no such write is sent, and that each such response is.
#[test]
#[cfg_attr(debug_assertions, ignore = "takes minutes unless optimised: --profile proof")]
fn seeds_drop_abandoned_writes_and_delay_responses() {
    let mut coverage = Coverage::default();
    let forced = [Fault::Abandons, Fault::SlowDisk];
    for seed in 0..100 {
        let result = run_with_coverage(seed, &Options::default(), &forced, &mut coverage);
        assert_eq!(result.failure, None, "{seed}");
    }
    assert!(coverage.dropped_writes >= 50 && coverage.delayed_responses >= 10, "{coverage}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "takes minutes unless optimised: --profile proof")]
fn excluded_faults_are_not_injected() {
    let all = run(2, &Options::default());
    let struck: Vec<Fault> =
        Fault::ALL.iter().copied().filter(|&fault| all.counts.fired[fault as usize] > 0).collect();
    assert!(!struck.is_empty());
    let none = run(2, &Options { without: struck.clone(), ..Options::default() });
    assert!(struck.iter().all(|&fault| none.counts.fired[fault as usize] == 0));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "takes minutes unless optimised: --profile proof")]
fn tracing_does_not_change_a_run() {
    let reported = run(5, &Options { wants_story: true, ..Options::default() });
    assert!(
        reported.story.iter().any(|line| line.contains("becomes Leader")),
        "{:?}",
        reported.story.first()
    );
    assert_eq!(reported.counts.trace, run(5, &Options::default()).counts.trace);
}
