//! Compares elections with Figure 16 of the extended Raft paper, in fewer trials than `raft-sim --elections`.

use std::time::Duration;

use raft_sim::elections::{CrashMode, DowntimeCurve, FIGURE_16, run, run_all};

const JOBS: usize = 2;

fn curve(timeouts: (u64, u64)) -> &'static DowntimeCurve {
    FIGURE_16.iter().find(|curve| curve.timeouts == timeouts).expect("a curve of the figure")
}

#[test]
fn timeouts_alone_replace_a_leader_as_fast_as_in_the_paper() {
    for timeouts in [(150, 300), (12, 24)] {
        let times = run_all(200, timeouts, CrashMode::Paper, JOBS);
        let apart = curve(timeouts).distance(&times);
        assert!(apart < 0.2, "{timeouts:?}: {apart:.2} apart, {times:?}");
    }
}

#[test]
fn a_closed_connection_reveals_a_crash_before_any_timeout() {
    let times = run_all(20, (150, 300), CrashMode::Process, JOBS);
    assert!(times[10] < Duration::from_millis(75), "{times:?}");
}

#[test]
fn a_seed_repeats_its_trial() {
    for crash in [CrashMode::Paper, CrashMode::Power, CrashMode::Process] {
        assert_eq!(run(7, (150, 155), crash), run(7, (150, 155), crash));
    }
}
