//! Counts how often runs reach rare states. A run that never reaches a state says nothing about it.

use std::fmt;

/// How often one or more seeds reached each rare state.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Coverage {
    /// Runs in which hosts missed several membership changes.
    pub absence_runs: u64,
    /// Runs whose faults could last for the whole run.
    pub long_fault_runs: u64,
    /// Runs in which a server used a configuration that could no longer be committed.
    pub overwritten_runs: u64,
    /// Cores that had to recover without the other hosts.
    pub cores: u64,
    /// Those of them that began with an overwritten configuration.
    pub overwritten_cores: u64,
    /// Those of them in which the paper's rules allowed no election.
    pub excused_cores: u64,
    /// Writes that a server did not send again, because their callers had gone.
    pub dropped_writes: u64,
    /// Responses to a leader's own clients that waited for its disk.
    pub delayed_responses: u64,
}

impl Coverage {
    /// Adds the counts of other runs.
    pub fn add(&mut self, other: &Coverage) {
        self.absence_runs += other.absence_runs;
        self.long_fault_runs += other.long_fault_runs;
        self.overwritten_runs += other.overwritten_runs;
        self.cores += other.cores;
        self.overwritten_cores += other.overwritten_cores;
        self.excused_cores += other.excused_cores;
        self.dropped_writes += other.dropped_writes;
        self.delayed_responses += other.delayed_responses;
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} runs with long absences, {} with long faults, {} with an overwritten configuration",
            self.absence_runs, self.long_fault_runs, self.overwritten_runs
        )?;
        writeln!(
            f,
            "{} abandoned writes dropped, {} responses delayed",
            self.dropped_writes, self.delayed_responses
        )?;
        write!(
            f,
            "{} cores healed alone, {} with an overwritten configuration, {} without a possible election",
            self.cores, self.overwritten_cores, self.excused_cores
        )
    }
}
