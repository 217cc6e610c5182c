//! Schedules *early* snapshots, which small objects get long before the log needs one. Edited code then
//! replays no commands after a kill, and replicas soon report a command that is not deterministic.
//!
//! Such a snapshot follows a pause in the commands. Each one adds a cost to a debt, which is measured in time
//! and decreases as time passes. The pause grows with the debt, which limits the long-run rate of writes.

use std::time::Duration;

use raft_core::consensus::Timing;
use raft_core::types::Time;

/// The largest store beside which objects get early snapshots.
pub(super) const MAX_STORE_BYTES: u64 = 4 << 20;

/// A snapshot costs this much, plus a second for so many bytes, which allows 354 MB a day.
const BASE_COST: Duration = Duration::from_secs(45);
const BYTES_PER_SECOND: u64 = 4 << 10;

/// The pause is this long, plus this fraction of the debt.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const DEBT_PER_PAUSE: u32 = 1000;

/// Without a pause, replicas are compared this long after a command, unless that would increase the debt.
const COMPARISON_DELAY: Duration = Duration::from_secs(30);

/// How long optional snapshots wait for an absent member. One that stays down must not end them for good.
const MAX_ABSENCE: Duration = Duration::from_hours(1);

/// Whether optional snapshots wait for a follower whose last response is `silence` old. If it had to catch up
/// from a snapshot, it would lose its history, and its own state of each object.
///
/// A paused process stays connected. The status reports it after a second, when a snapshot is already due.
pub(super) fn delays_snapshots(is_connected: bool, silence: Duration, timing: &Timing) -> bool {
    (!is_connected || silence >= timing.election_timeout_min) && silence < MAX_ABSENCE
}

#[derive(Default)]
pub(super) struct EarlySnapshots {
    /// When the next one is due.
    pub(super) due: Option<Time>,
    /// When the first command since the last one was seen.
    changed_at: Option<Time>,
    /// When the cost of the last one is paid, and when the whole debt is.
    last_paid_at: Time,
    all_paid_at: Time,
}

impl EarlySnapshots {
    pub(super) fn note_change(&mut self, now: Time, has_peers: bool) {
        let pause = now + MIN_PAUSE + self.all_paid_at.max(now).since(now) / DEBT_PER_PAUSE;
        let comparison = self.last_paid_at.max(*self.changed_at.get_or_insert(now) + COMPARISON_DELAY);
        self.due = Some(if has_peers { pause.min(comparison) } else { pause });
    }

    /// Returns true once for each snapshot that is due.
    pub(super) fn take_due(&mut self, now: Time) -> bool {
        let is_due = self.due.take_if(|due| *due <= now).is_some();
        self.changed_at.take_if(|_| is_due);
        is_due
    }

    /// Adds the cost of a snapshot of about this size.
    pub(super) fn charge(&mut self, now: Time, bytes: u64) {
        // The estimate may be from a state that has shrunk since.
        let cost = BASE_COST + Duration::from_secs(bytes.min(4 * MAX_STORE_BYTES) / BYTES_PER_SECOND);
        self.last_paid_at = now + cost;
        self.all_paid_at = self.all_paid_at.max(now) + cost;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400;

    /// Returns the times of the snapshots between commands at these times, all in seconds.
    fn snapshots(commands: impl Iterator<Item = u64>, bytes: u64, has_peers: bool) -> Vec<u64> {
        let (mut early, mut taken) = (EarlySnapshots::default(), Vec::new());
        for now in commands.map(|second| Time::ZERO + Duration::from_secs(second)) {
            if let Some(due) = early.due.filter(|_| early.take_due(now)) {
                early.charge(due, bytes);
                taken.push(due.since(Time::ZERO).as_secs());
            }
            early.note_change(now, has_peers);
        }
        taken
    }

    #[test]
    fn a_command_every_two_seconds_costs_less_than_400_mb_a_day() {
        for bytes in [10_000, 1 << 20, MAX_STORE_BYTES] {
            for has_peers in [false, true] {
                let taken = snapshots((0..DAY).step_by(2), bytes, has_peers);
                assert_eq!(taken[0], 1);
                assert!(taken.len() as u64 * bytes < 400_000_000, "{} of {bytes} bytes", taken.len());
            }
        }
    }

    #[test]
    fn snapshots_wait_for_an_absent_member_for_an_hour() {
        let timing = Timing::default();
        assert!(!delays_snapshots(true, timing.heartbeat_interval, &timing));
        assert!(delays_snapshots(false, Duration::ZERO, &timing));
        for is_connected in [false, true] {
            let delays = |silence| delays_snapshots(is_connected, silence, &timing);
            assert!(delays(MIN_PAUSE) && delays(Duration::from_secs(3599)));
            assert!(!delays(Duration::from_hours(1)));
        }
    }

    #[test]
    fn small_replicas_are_compared_every_minute_whatever_the_debt() {
        let taken = snapshots((0..DAY).step_by(10).chain(DAY..2 * DAY), 10_000, true);
        assert!(taken.windows(2).all(|pair| pair[1] - pair[0] < 60));
        assert!(taken[taken.len() - 1] > 2 * DAY - 60);
    }
}
