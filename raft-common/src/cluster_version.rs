//! What a client knows about the cluster version. All its stores share that.

use std::time::Duration;

use raft_fork::sync::Mutex;
use tokio::time::Instant;

use crate::failure::Failure;
use crate::system::single_flight::SingleFlight;

/// How long a client assumes that the version is still too low. A new cluster starts at version 1 and raises
/// it at once, so the first recheck is due immediately, and the interval then grows between these bounds.
const MIN_RECHECK_INTERVAL: Duration = Duration::from_millis(8);
const MAX_RECHECK_INTERVAL: Duration = Duration::from_secs(2);
const RECHECK_BACKOFF: u32 = 4;

/// Whether the cluster accepts extended transactions.
#[derive(Debug, Default)]
pub struct KnownVersion {
    latest: Mutex<Option<Finding>>,
    /// The request that reads the version.
    pub request: SingleFlight<Result<bool, Failure>>,
}

#[derive(Clone, Copy, Debug)]
struct Finding {
    is_supported: bool,
    /// When it was made, or when its last recheck began.
    at: Instant,
    recheck_interval: Duration,
}

impl KnownVersion {
    /// Returns `None` until the first finding.
    pub fn is_supported(&self) -> Option<bool> {
        self.latest.lock().map(|finding| finding.is_supported)
    }

    /// Records a finding.
    pub fn record(&self, is_supported: bool) {
        let mut latest = self.latest.lock();
        let recheck_interval = latest.map_or(Duration::ZERO, |finding| finding.recheck_interval);
        *latest = Some(Finding { is_supported, at: Instant::now(), recheck_interval });
    }

    /// Returns true to one caller in each interval while the version is too low. That one reads it again.
    pub fn begin_recheck(&self) -> bool {
        let mut latest = self.latest.lock();
        let Some(finding) = latest.as_mut() else { return false };
        if finding.is_supported || finding.at.elapsed() < finding.recheck_interval {
            return false;
        }
        let longer = finding.recheck_interval * RECHECK_BACKOFF;
        finding.recheck_interval = longer.clamp(MIN_RECHECK_INTERVAL, MAX_RECHECK_INTERVAL);
        finding.at = Instant::now();
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_low_version_is_rechecked_at_once_and_then_less_often() {
        let known = KnownVersion::default();
        known.record(false);
        let mut rechecks = Vec::new();
        for millisecond in 0..5000 {
            if known.begin_recheck() {
                rechecks.push(millisecond);
                known.record(false);
            }
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        assert_eq!(rechecks, [0, 8, 40, 168, 680, 2680, 4680]);
        known.record(true);
        tokio::time::advance(MAX_RECHECK_INTERVAL).await;
        assert!(!known.begin_recheck());
    }
}
