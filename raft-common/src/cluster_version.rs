//! What a client knows about the cluster version. All its stores share that.

use std::time::Duration;

use raft_fork::sync::Mutex;
use tokio::time::Instant;

use crate::failure::Failure;
use crate::system::single_flight::SingleFlight;

/// How long a client assumes that the version is still too low.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Whether the cluster accepts extended transactions.
#[derive(Debug, Default)]
pub struct KnownVersion {
    /// The last finding, and its time.
    latest: Mutex<Option<(bool, Instant)>>,
    /// The request that reads the version.
    pub request: SingleFlight<Result<bool, Failure>>,
}

impl KnownVersion {
    /// Returns `None` until the first finding.
    pub fn is_supported(&self) -> Option<bool> {
        self.latest.lock().map(|(is_supported, _)| is_supported)
    }

    /// Records a finding.
    pub fn record(&self, is_supported: bool) {
        *self.latest.lock() = Some((is_supported, Instant::now()));
    }

    /// Returns true to one caller in each interval while the version is too low. That one reads it again.
    pub fn begin_recheck(&self) -> bool {
        let mut latest = self.latest.lock();
        let is_due = matches!(*latest, Some((false, at)) if at.elapsed() >= RECHECK_INTERVAL);
        if is_due {
            *latest = Some((false, Instant::now()));
        }
        is_due
    }
}
