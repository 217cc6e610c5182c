//! Passes the disk's completions to the replica.

use raft_core::replica::{Event, Observation};
use raft_core::types::Time;

use super::Driver;
use crate::disk::Completion;

impl Driver {
    pub(super) fn handle_completion(&mut self, now: Time, completion: Completion) {
        let event = match completion {
            Completion::Persisted(seq) => {
                self.node.node_metrics().persisted.set(seq.0);
                Event::Persisted(seq)
            }
            Completion::Background { seq, outcome } => Event::BackgroundDone { seq, outcome },
            Completion::Full(failure) => {
                let fault = failure.fault();
                return self.observe(now, Observation::DiskFault { fault, reason: failure.to_string() });
            }
            Completion::HasSpace => Event::DiskHasSpace,
            Completion::Failed(failure) => Event::DiskFailed { reason: failure.to_string() },
        };
        self.step(now, event);
    }

    pub(super) fn observe(&mut self, now: Time, observation: Observation) {
        self.recorder.observe(now, &observation);
        self.replica.observe(now, observation);
    }
}
