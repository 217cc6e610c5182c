//! The statistics of one run, or the totals of many.

use crate::fault::{Fault, FaultCounts};

/// Event counts of one or more runs.
#[derive(Clone, Debug, Default)]
pub struct RunStats {
    /// The number of runs.
    pub seeds: u64,
    /// Simulated time, in microseconds.
    pub micros: u64,
    /// Events that the simulator processed.
    pub events: u64,
    /// Messages that servers sent.
    pub messages: u64,
    /// Batches that disks received.
    pub batches: u64,
    /// Processes that were killed, and hosts that lost power.
    pub crashes: u64,
    /// Recoveries that truncated a torn tail of the log.
    pub torn_tails: u64,
    /// Elections that a server won.
    pub leaders: u64,
    /// Membership changes that were reported to an operator as done.
    pub changes: u64,
    /// Complete snapshots that servers took or received.
    pub snapshots: u64,
    /// Complete snapshots that servers received.
    pub installed: u64,
    /// Servers whose memory was corrupted.
    pub damaged: u64,
    /// Corrupted servers whose divergence the others detected. The rest crashed or lost their disk first, or
    /// never used the corrupt data again.
    pub found_out: u64,
    /// Recorded events that were replayed.
    pub replayed: u64,
    /// Operations that clients requested.
    pub operations: u64,
    /// Operations that clients got a response to.
    pub answered: u64,
    /// Calls of etcd's API that succeeded.
    pub etcd_calls: u64,
    /// Events that watches of etcd's API received.
    pub etcd_events: u64,
    /// Jobs that the store has chosen for a claim.
    pub delivered_jobs: u64,
    /// How often each fault fired.
    pub fired: FaultCounts,
    /// A hash of everything that happened in the run. For many runs, the sum of their hashes, which does not
    /// depend on the order.
    pub trace: u64,
}

impl RunStats {
    /// Adds the statistics of other runs.
    pub fn add(&mut self, other: &RunStats) {
        self.seeds += other.seeds;
        self.micros += other.micros;
        self.events += other.events;
        self.messages += other.messages;
        self.batches += other.batches;
        self.crashes += other.crashes;
        self.torn_tails += other.torn_tails;
        self.leaders += other.leaders;
        self.changes += other.changes;
        self.snapshots += other.snapshots;
        self.installed += other.installed;
        self.damaged += other.damaged;
        self.found_out += other.found_out;
        self.replayed += other.replayed;
        self.operations += other.operations;
        self.answered += other.answered;
        self.etcd_calls += other.etcd_calls;
        self.etcd_events += other.etcd_events;
        self.delivered_jobs += other.delivered_jobs;
        self.fired.resize(Fault::ALL.len(), 0);
        self.fired.iter_mut().zip(&other.fired).for_each(|(sum, more)| *sum += more);
        self.trace = self.trace.wrapping_add(other.trace);
    }

    /// Faults that never fired.
    pub fn never_fired(&self) -> impl Iterator<Item = Fault> {
        Fault::ALL
            .iter()
            .copied()
            .filter(|&fault| self.fired.get(fault as usize).is_none_or(|fired| *fired == 0))
    }

    /// Formats the statistics as text.
    #[must_use]
    pub fn to_text(&self, seconds: f64) -> String {
        let hours = self.micros as f64 / 3.6e9;
        let faults: u64 = self.fired.iter().sum();
        format!(
            "{} seeds, {hours:.1} simulated hours, {} events, {} messages, {} disk batches\n\
             {faults} faults, {} crashes, {} torn ends cut off, {} elections won, {} changes of the members\n\
             {} snapshots made or received, {} installed\n\
             {} times memory was damaged, {} times the others found out\n\
             {} events were recorded and replayed\n\
             {} operations asked for, {} answered\n\
             {} calls of etcd's API succeeded, and its watches got {} events\n\
             {} jobs were delivered\n\
             {seconds:.1} s, {:.1} seeds/s, trace {:016x}",
            self.seeds,
            self.events,
            self.messages,
            self.batches,
            self.crashes,
            self.torn_tails,
            self.leaders,
            self.changes,
            self.snapshots,
            self.installed,
            self.damaged,
            self.found_out,
            self.replayed,
            self.operations,
            self.answered,
            self.etcd_calls,
            self.etcd_events,
            self.delivered_jobs,
            self.seeds as f64 / seconds.max(1e-9),
            self.trace
        )
    }

    /// Formats how often each fault fired, one in each line.
    #[must_use]
    pub fn faults_to_text(&self) -> String {
        let line = |fault: &Fault| {
            let fired = self.fired.get(*fault as usize).copied().unwrap_or_default();
            format!("{:<22} {:>10}  {}\n", fault.name(), fired, fault.what())
        };
        Fault::ALL.iter().map(line).collect()
    }
}
