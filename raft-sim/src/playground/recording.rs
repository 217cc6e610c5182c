//! Captures a timeline from the replay of a node's recording. The other servers are known only by their
//! messages.

use std::time::Duration;

use raft_core::kv::Store;
use raft_core::message::Message;
use raft_core::recording::{Observer, ReplayError, replay_observed};
use raft_core::replica::{Action, Event, Notice, Replica};
use raft_core::state_machine::StateMachine;
use raft_core::types::{NodeId, Time};

use super::{RunMetadata, begin, describe};
use crate::timeline::{HostState, ReplicaSample, SharedTimeline};

/// The maximum number of servers in a timeline. A cluster has fewer, unless its membership has changed often.
const MAX_SERVERS: usize = 16;

/// The latency shown for a message. A recording has only its send time or its receive time.
const ASSUMED_LATENCY: Duration = Duration::from_micros(100);

/// Captures the time around `at`. The default is the most significant moment: a crash of the replica, a
/// divergence from the recording, or else the last leader change or disk failure.
pub(super) fn capture(file: &[u8], at: Option<Time>) -> Result<(), String> {
    let matters = replay(file, at)?;
    if at.is_none() && matters.is_some() {
        replay(file, matters)?;
    }
    describe(|about| about.opens = matters.map_or(about.end, Time::as_micros));
    Ok(())
}

/// Captures a replay, and returns its most significant moment.
fn replay(file: &[u8], target: Option<Time>) -> Result<Option<Time>, String> {
    let shared_timeline =
        begin(RunMetadata { kind: "recording", link: "file".to_owned(), ..RunMetadata::default() }, target);
    let mut capture = ReplayCapture { shared_timeline, has_begun: false, matters: None };
    let mut machine = || -> Box<dyn StateMachine> { Box::new(Store::new()) };
    match replay_observed(file, None, env!("CARGO_PKG_VERSION"), &mut machine, &mut capture) {
        Ok(summary) => describe(|about| about.end = summary.to.as_micros()),
        // The playground reports it as it reports a failed check.
        Err(error @ ReplayError::Differs { .. }) => panic!("Replay: {error}"),
        Err(error) => return Err(format!("The playground cannot show this file: {error}.")),
    }
    Ok(capture.matters)
}

struct ReplayCapture {
    shared_timeline: SharedTimeline,
    has_begun: bool,
    matters: Option<Time>,
}

impl ReplayCapture {
    /// Returns the replica for the timeline, in which it is the first server.
    fn sample<'a>(&mut self, now: Time, replica: &'a Replica) -> ReplicaSample<'a> {
        let consensus = replica.consensus();
        let sample =
            ReplicaSample { replica, run: 1, now, local: now, deadline: consensus.election_deadline() };
        if !self.has_begun {
            self.has_begun = true;
            describe(|about| about.begin = now.as_micros());
            let mut timeline = self.shared_timeline.borrow_mut();
            timeline.begin_at(now);
            timeline.position(consensus.id());
            timeline.machine(0, &HostState { up: true, ..HostState::default() });
            timeline.after_drain(0, sample, &[]);
        }
        sample
    }

    /// Captures a message between the recorded server and a peer.
    fn message(&self, now: Time, peer: &NodeId, is_sent: bool, message: &Message) {
        let mut timeline = self.shared_timeline.borrow_mut();
        let accepts_events = timeline.reach(now);
        if accepts_events && timeline.server_count() < MAX_SERVERS {
            let peer = timeline.position(peer);
            let (from, to) = if is_sent { (0, peer) } else { (peer, 0) };
            timeline.sends(from, to, message);
            timeline.under_way(now + ASSUMED_LATENCY);
        }
    }
}

impl Observer for ReplayCapture {
    fn before_step(&mut self, now: Time, replica: &Replica, event: &Event) {
        let sample = self.sample(now, replica);
        self.shared_timeline.borrow_mut().before_step(0, sample, event);
        if let Event::Received { from, message, .. } = event {
            self.message(now, from, false, message);
        }
    }

    fn after_drain(&mut self, now: Time, replica: &Replica, actions: &[Action]) {
        let sample = self.sample(now, replica);
        self.shared_timeline.borrow_mut().after_drain(0, sample, actions);
        for action in actions {
            match action {
                Action::Send { to, message } => self.message(now, to, true, message),
                Action::Notice(notice) if is_significant(notice) => self.matters = Some(now),
                _ => {}
            }
        }
    }
}

fn is_significant(notice: &Notice) -> bool {
    matches!(
        notice,
        Notice::RoleChanged { .. }
            | Notice::Following { .. }
            | Notice::Wiped { .. }
            | Notice::RolledBack { .. }
            | Notice::DiskFull { .. }
            | Notice::DiskHangs { .. }
            | Notice::Failed { .. }
    )
}
