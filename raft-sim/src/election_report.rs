//! Prints how long clusters have no leader, beside the paper's Figure 16.

use std::fmt::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use raft_sim::elections::{CrashMode, DowntimeCurve, FIGURE_16, TRIAL_TIMEOUT, run_all};

const HEADER: &str = "\
Milliseconds without a leader after a crash: in the paper / here by the paper's rules. Apart is the largest
vertical distance between the two curves. The last two columns show the servers as they ship, with pre-votes.

| timeouts | median | mean | p99 | longest | apart | shipped: median | p99 |
| --- | --- | --- | --- | --- | --- | --- | --- |";

/// Runs all trials, prints a table, and writes the time of each trial to `csv`.
pub(crate) fn print(jobs: usize, csv: Option<&Path>) -> ExitCode {
    let began = Instant::now();
    let mut trials = "timeouts_ms,rules,without_leader_ms\n".to_owned();
    println!("{HEADER}");
    for curve in &FIGURE_16 {
        let (low, high) = curve.timeouts;
        let mut measure = |crash, rules| {
            let times = run_all(curve.trials(), curve.timeouts, crash, jobs);
            for time in &times {
                let _ = writeln!(trials, "{low}-{high},{rules},{:.3}", millis(*time));
            }
            times
        };
        let here = measure(CrashMode::Paper, "paper");
        let [median, _, p99, _] = summary(&measure(CrashMode::Power, "shipped"));
        println!("| {low}–{high} | {} | {median} | {p99} |", compared(curve, &here));
    }
    let killed = summary(&run_all(1000, (150, 300), CrashMode::Process, jobs));
    println!("\nWhen only the leader's process dies, closed connections tell the followers, not timeouts:");
    println!(
        "median {} ms, p99 {} ms. All of this took {:.1} s.",
        killed[0],
        killed[2],
        began.elapsed().as_secs_f64()
    );
    if let Some(path) = csv
        && let Err(error) = std::fs::write(path, trials)
    {
        eprintln!("raft-sim: cannot write {}: {error}", path.display());
        return ExitCode::from(2);
    }
    ExitCode::SUCCESS
}

/// Returns the columns that compare the paper with the simulated times.
fn compared(curve: &DowntimeCurve, here: &[Duration]) -> String {
    let paper = [curve.deciles[4], curve.mean, curve.p99, curve.longest];
    let columns: Vec<String> =
        paper.iter().zip(summary(here)).map(|(paper, here)| format!("{paper:.0} / {here}")).collect();
    let is_cut = here.last().is_some_and(|longest| *longest >= TRIAL_TIMEOUT);
    let apart = if is_cut { String::new() } else { format!("{:.0} %", 100.0 * curve.distance(here)) };
    format!("{} | {apart}", columns.join(" | "))
}

/// Returns the median, the mean, the 99th percentile and the longest of ascending times, in milliseconds.
fn summary(times: &[Duration]) -> [String; 4] {
    let at = |percent: usize| times[times.len() * percent / 100];
    let sum: Duration = times.iter().sum();
    let longest = *times.last().expect("some trials");
    let mean = sum / u32::try_from(times.len()).expect("few trials");
    let is_cut = longest >= TRIAL_TIMEOUT;
    let text = |time: Duration, is_cut| format!("{}{:.0}", if is_cut { ">" } else { "" }, millis(time));
    [
        text(at(50), at(50) >= TRIAL_TIMEOUT),
        text(mean, is_cut),
        text(at(99), at(99) >= TRIAL_TIMEOUT),
        text(longest, is_cut),
    ]
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}
