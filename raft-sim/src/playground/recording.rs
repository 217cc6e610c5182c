//! Films the replay of a node's recording. The film knows the other servers only by their messages.

use std::time::Duration;

use raft_core::kv::Store;
use raft_core::message::Message;
use raft_core::record::{Observer, ReplayError, replay_observed};
use raft_core::replica::{Action, Event, Notice, Replica};
use raft_core::state_machine::StateMachine;
use raft_core::types::{NodeId, Time};

use super::{About, begin, describe};
use crate::film::{Camera, Machine, Shot};

/// The most servers in a film. A cluster has fewer, unless many have come and gone.
const MOST_SERVERS: usize = 16;

/// How long a message seems to travel. A recording has only one of its two times.
const WAY: Duration = Duration::from_micros(100);

/// Films the time around `at`. Without one, it films the moment that matters: a crash of the replica, a
/// difference from the recording, or else the last change of leader or failure of the disk.
pub(super) fn film(file: &[u8], at: Option<Time>) -> Result<(), String> {
    let matters = replay(file, at)?;
    if at.is_none() && matters.is_some() {
        replay(file, matters)?;
    }
    describe(|about| about.opens = matters.map_or(about.end, Time::as_micros));
    Ok(())
}

/// Films a replay, and returns the moment that matters.
fn replay(file: &[u8], target: Option<Time>) -> Result<Option<Time>, String> {
    let camera = begin(About { kind: "recording", link: "file".to_owned(), ..About::default() }, target);
    let mut filming = Filming { camera, has_begun: false, matters: None };
    let mut machine = || -> Box<dyn StateMachine> { Box::new(Store::new()) };
    match replay_observed(file, None, env!("CARGO_PKG_VERSION"), &mut machine, &mut filming) {
        Ok(summary) => describe(|about| about.end = summary.to.as_micros()),
        // The playground reports it as it reports a failed check.
        Err(error @ ReplayError::Differs { .. }) => panic!("Replay: {error}"),
        Err(error) => return Err(format!("The playground cannot show this file: {error}.")),
    }
    Ok(filming.matters)
}

struct Filming {
    camera: Camera,
    has_begun: bool,
    matters: Option<Time>,
}

impl Filming {
    /// Returns the replica for the film, in which it is the first server.
    fn shot<'a>(&mut self, now: Time, replica: &'a Replica) -> Shot<'a> {
        let consensus = replica.consensus();
        let shot = Shot { replica, run: 1, now, local: now, deadline: consensus.election_deadline() };
        if !std::mem::replace(&mut self.has_begun, true) {
            describe(|about| about.begin = now.as_micros());
            let mut film = self.camera.borrow_mut();
            film.begin_at(now);
            film.position(consensus.id());
            film.machine(0, &Machine { up: true, ..Machine::default() });
            film.after_drain(0, shot, &[]);
        }
        shot
    }

    /// Films a message between the recorded server and a peer.
    fn message(&self, now: Time, peer: &NodeId, is_sent: bool, message: &Message) {
        let mut film = self.camera.borrow_mut();
        if film.reach(now) && film.server_count() < MOST_SERVERS {
            let peer = film.position(peer);
            let (from, to) = if is_sent { (0, peer) } else { (peer, 0) };
            film.sends(from, to, message);
            film.under_way(now + WAY);
        }
    }
}

impl Observer for Filming {
    fn before_step(&mut self, now: Time, replica: &Replica, event: &Event) {
        let shot = self.shot(now, replica);
        self.camera.borrow_mut().before_step(0, shot, event);
        if let Event::Received { from, message, .. } = event {
            self.message(now, from, false, message);
        }
    }

    fn after_drain(&mut self, now: Time, replica: &Replica, actions: &[Action]) {
        let shot = self.shot(now, replica);
        self.camera.borrow_mut().after_drain(0, shot, actions);
        for action in actions {
            match action {
                Action::Send { to, message } => self.message(now, to, true, message),
                Action::Notice(notice) if matters(notice) => self.matters = Some(now),
                _ => {}
            }
        }
    }
}

fn matters(notice: &Notice) -> bool {
    matches!(
        notice,
        Notice::RoleChanged { .. }
            | Notice::Following { .. }
            | Notice::Wiped { .. }
            | Notice::WentBack { .. }
            | Notice::DiskFull { .. }
            | Notice::DiskHangs { .. }
            | Notice::Failed { .. }
    )
}
