//! Captures a simulation's state in the playground's timeline, if one is attached.

use raft_core::types::Time;

use super::World;
use crate::timeline::{HostState, ReplicaSample, SharedTimeline, Timeline};

impl World {
    /// Captures everything from now on.
    pub(crate) fn attach_timeline(&mut self, shared_timeline: SharedTimeline) {
        for node in &self.nodes {
            shared_timeline.borrow_mut().position(&node.id);
        }
        self.shared_timeline = Some(shared_timeline);
    }

    /// Calls `note` with the timeline, unless there is none or it is complete.
    pub(super) fn capture(&self, note: impl FnOnce(&mut Timeline)) {
        let Some(mut timeline) =
            self.shared_timeline.as_ref().map(|shared_timeline| shared_timeline.borrow_mut())
        else {
            return;
        };
        if timeline.reach(self.now) {
            note(&mut timeline);
        }
    }

    /// Calls `note` with the timeline and a running server, unless there is no timeline.
    pub(super) fn capture_server(&self, at: usize, note: impl FnOnce(&mut Timeline, ReplicaSample<'_>)) {
        let node = &self.nodes[at];
        let (Some(shared_timeline), Some(replica)) = (&self.shared_timeline, &node.replica) else { return };
        let sample = ReplicaSample {
            replica,
            run: node.generation,
            now: self.now,
            local: node.clock.read(self.now),
            deadline: node.clock.when(replica.consensus().election_deadline(), Time::ZERO),
        };
        note(&mut shared_timeline.borrow_mut(), sample);
    }

    /// Notes that no single step is to blame if a check fails from now on.
    pub(super) fn capture_end(&self) {
        self.capture(|timeline| {
            timeline.add_caption(None, "The run is over. All responses to clients are checked.".to_owned())
        });
        self.shared_timeline
            .iter()
            .for_each(|shared_timeline| shared_timeline.borrow_mut().forget_latest_event());
    }

    /// Captures the state of all hosts, and of the network between them.
    pub(super) fn capture_hosts(&self) {
        self.capture(|timeline| {
            for node in self.nodes.iter().filter(|node| node.is_in_use) {
                let machine = HostState {
                    up: node.is_up(),
                    paused: node.is_up() && node.paused_until > self.now,
                    empty: node.disk.safe().is_empty(),
                    full: node.is_full,
                    recovering: node.missing.is_some(),
                    slow: self.network.is_slow(node.at),
                    cut: (0..self.nodes.len()).filter(|to| self.network.is_cut(node.at, *to)).collect(),
                };
                // User actions have their own captions.
                let Some(before) = timeline.machine(node.at, &machine).filter(|_| !self.is_interactive)
                else {
                    continue;
                };
                for (happens, what) in [
                    (before.up && !machine.up, "goes down"),
                    (!before.empty && machine.empty, "loses its disk"),
                    (!before.up && machine.up, "starts"),
                ] {
                    if happens {
                        timeline.add_caption(Some(node.at), format!("{} {what}.", node.id));
                    }
                }
            }
        });
    }
}
