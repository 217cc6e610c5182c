//! Three replicas with their event histories. Each message and each sync takes a millisecond.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::assert_matches;

use super::ring_buffer::MAX_HISTORY_RECORDS;
use super::*;
use crate::consensus::{Configuration, Timing};
use crate::entry::Command;
use crate::kv::{self, Store};
use crate::log::{Identity, LogOptions, create};
use crate::replica::{Options, RecoveredState, SnapshotEvery, Token};
use crate::types::Level;

struct Server {
    replica: Replica,
    history: EventHistory,
    inbox: Vec<Event>,
    is_cut: bool,
    is_paused: bool,
}

struct Cluster {
    servers: Vec<Server>,
    now: Time,
}

fn id(at: usize) -> NodeId {
    NodeId::new(&format!("n{at}")).unwrap()
}

fn server(at: usize, incarnation: u64, now: Time) -> Server {
    let identity = Identity::new(id(at), Incarnation(incarnation));
    let (writer, _) = create(&identity, LogOptions::default());
    let options = Options {
        configuration: Configuration::new((0..3).map(id)),
        timing: Timing::default(),
        seed: at as u64,
        snapshot_every: SnapshotEvery::default(),
        level: Level::LATEST,
        now,
    };
    let replica = Replica::new(RecoveredState::fresh(identity, writer), Box::new(Store::new()), options);
    let history = EventHistory::new(now, &replica);
    Server { replica, history, inbox: Vec::new(), is_cut: false, is_paused: false }
}

impl Cluster {
    /// Returns a cluster that has had a leader for a while, and that leader.
    fn led() -> (Cluster, usize) {
        let servers = (0..3).map(|at| server(at, 1, Time::ZERO)).collect();
        let mut cluster = Cluster { servers, now: Time::ZERO };
        (0..3).for_each(|at| cluster.connect(at, (at + 1) % 3));
        cluster.run(2000);
        let leader = cluster.leader_besides(3);
        (cluster, leader)
    }

    fn connect(&mut self, one: usize, other: usize) {
        for (at, peer) in [(one, other), (other, one)] {
            let level = Event::PeerLevel { peer: id(peer), level: Level::LATEST };
            self.servers[at].inbox.extend([Event::Connected { peer: id(peer) }, level]);
        }
    }

    fn leader_besides(&self, old: usize) -> usize {
        (0..3).find(|at| *at != old && self.servers[*at].replica.consensus().leads()).unwrap()
    }

    fn run(&mut self, millis: u64) {
        for _ in 0..millis {
            self.now = self.now + Duration::from_millis(1);
            let arrived: Vec<(usize, Event)> = (0..3).flat_map(|at| self.turn(at)).collect();
            arrived.into_iter().for_each(|(at, event)| self.servers[at].inbox.push(event));
        }
    }

    fn turn(&mut self, at: usize) -> Vec<(usize, Event)> {
        let is_cut: Vec<bool> = self.servers.iter().map(|server| server.is_cut).collect();
        let Server { replica, history, inbox, is_paused: false, .. } = &mut self.servers[at] else {
            return Vec::new();
        };
        inbox.extend((replica.deadline() <= self.now).then_some(Event::Tick));
        if inbox.is_empty() {
            return Vec::new();
        }
        for event in inbox.drain(..) {
            history.before_step(self.now, replica, &event);
            replica.step(self.now, event);
        }
        let actions = replica.drain();
        history.after_drain(self.now, replica, &actions);
        let incarnation = replica.consensus().incarnation();
        let effect = |action| match action {
            Action::Disk(batch) if batch.sync => Some((at, Event::Persisted(batch.seq))),
            Action::Send { to, message } => {
                let to = (0..3).find(|other| id(*other) == to && !is_cut[at] && !is_cut[*other])?;
                Some((to, Event::Received { from: id(at), incarnation, message }))
            }
            _ => None,
        };
        actions.into_iter().filter_map(effect).collect()
    }

    fn set(&mut self, at: usize, key: &str) {
        let set = kv::Command::Set { key: kv::Key::new(key).unwrap(), value: kv::Value::Json("9".into()) };
        let command = Command { session: None, data: set.encode() };
        let deadline = self.now + Duration::from_secs(1);
        self.servers[at].inbox.push(Event::Propose { token: Token(self.now.as_micros()), deadline, command });
    }

    fn report(&self, at: usize, since: u64) -> Report {
        let server = &self.servers[at];
        server.history.report(self.now, &server.replica, since, true)
    }

    fn marks(&self) -> Vec<u64> {
        (0..3).map(|at| self.report(at, 0).seq).collect()
    }
}

/// The names of the events' variants.
fn kinds(notes: &[HistoryRecord]) -> String {
    let kind = |note: &HistoryRecord| format!("{:?}", note.event).split(' ').next().unwrap().into();
    notes.iter().map(kind).collect::<Vec<String>>().join(" ")
}

#[test]
fn a_partitioned_leader_and_its_successor_record_the_whole_election() {
    let (mut cluster, old) = Cluster::led();
    let marks = cluster.marks();
    let cut_us = cluster.now.as_micros();
    cluster.servers[old].is_cut = true;
    cluster.set(old, "x");
    cluster.run(1000);
    let new = cluster.leader_besides(old);
    let winner = cluster.report(new, marks[new]).events;
    assert_eq!(
        kinds(&winner),
        "Heard Role Asked Asked Answered Role Saved Asked Asked Answered Role Committed"
    );
    let HistoryEvent::Heard { beats, leader } = &winner[0].event else { panic!() };
    assert_eq!((beats.len(), leader), (MAX_RECEIVED_HEARTBEATS, &id(old)));
    assert_eq!(beats[7].at_us - beats[6].at_us, 50_000);
    assert!(winner[1].at_us - beats[7].timer_us.unwrap() < 1000, "it stood when its timer ran out");
    let voter = 3 - old - new;
    let voted = cluster.report(voter, marks[voter]).events;
    assert_eq!(kinds(&voted), "Asked Answered Asked Heard Saved Answered Following Committed");

    let deposed = cluster.report(old, marks[old]);
    let HistoryEvent::Sent { beats, answered, unconfirmed_us, .. } = &deposed.events[0].event else {
        panic!()
    };
    assert!(beats.iter().filter(|beat| beat.at_us > answered[&id(new)]).count() >= 5, "sent in vain");
    assert_eq!(*unconfirmed_us, Some(cut_us + 1000));
    let unconfirmed = deposed.log.last().unwrap();
    assert_eq!((unconfirmed.committed, unconfirmed.text.as_deref()), (false, Some("x=9")));

    cluster.servers[old].is_cut = false;
    cluster.run(500);
    let healed = cluster.report(old, deposed.seq).events;
    let index = unconfirmed.index;
    let undone =
        HistoryEvent::Undone { from: index, to: index, of_term: deposed.term, writes: 1, leader: id(new) };
    assert_eq!(healed.iter().filter(|note| note.event == undone).count(), 1, "{healed:?}");
    assert!(!kinds(&cluster.report(old, 0).events).contains("Paused"));
}

#[test]
fn repeated_pre_votes_evict_nothing_and_deltas_sum_to_the_total() {
    let (mut cluster, leader) = Cluster::led();
    let alone = (leader + 1) % 3;
    let mut followed = cluster.report(alone, 0);
    let before = followed.events.len();
    cluster.servers[alone].is_cut = true;
    for _ in 0..60 {
        cluster.run(1000);
        followed.absorb(cluster.report(alone, followed.seq));
    }
    assert_eq!(followed, cluster.report(alone, 0));
    assert_eq!(kinds(&followed.events[before..]), "Heard Role Asked Asked Role Asked Asked Role Asked Asked");
    let last = followed.events.last().unwrap();
    assert!(last.count > 200 && last.first_us < 3_000_000 && last.at_us > 61_700_000, "{last:?}");
}

#[test]
fn a_paused_leader_notices_the_gap_and_an_idle_cluster_notes_nothing() {
    let (mut cluster, old) = Cluster::led();
    let marks = cluster.marks();
    cluster.run(3000);
    assert_eq!(cluster.marks(), marks);
    let paused_us = cluster.now.as_micros();
    cluster.servers[old].is_paused = true;
    cluster.run(1000);
    cluster.servers[old].is_paused = false;
    cluster.run(1);
    let first = &cluster.report(old, marks[old]).events[0];
    let HistoryEvent::Paused { since_us } = first.event else { panic!("{first:?}") };
    assert!(paused_us - since_us <= 50_000 && first.at_us == paused_us + 1_001_000, "{first:?}");
}

#[test]
fn peers_record_a_crash_and_both_sides_record_a_lost_disk() {
    let (mut cluster, old) = Cluster::led();
    let other = (old + 1) % 3;
    let mark = cluster.marks()[other];
    // The leader's last message and the end of its stream arrive in one turn.
    cluster.set(old, "x");
    cluster.run(1);
    let last_us = cluster.now.as_micros() + 1000;
    cluster.servers[old].is_paused = true;
    for at in [other, 3 - old - other] {
        cluster.servers[at].inbox.push(Event::Disconnected { peer: id(old), process_died: true });
    }
    cluster.run(500);
    let seen = cluster.report(other, mark).events;
    assert_eq!(seen[0].event, HistoryEvent::Disconnected { peer: id(old), process_died: true });
    assert_eq!((kinds(&seen[1..2]).as_str(), seen[1].at_us), ("Heard", last_us));

    cluster.servers[old] = server(old, 2, cluster.now);
    (0..3).filter(|at| *at != old).for_each(|at| cluster.connect(at, old));
    cluster.run(500);
    assert!(kinds(&cluster.report(other, mark).events).contains("NewDisk"));
    let own = cluster.report(old, 0).events;
    assert_matches!(own[0].event, HistoryEvent::Started { empty: true, .. });
    assert!(kinds(&own).contains("Wiped"), "{own:?}");
}

#[test]
fn samples_count_writes_and_time_commits_and_syncs() {
    let (mut cluster, leader) = Cluster::led();
    cluster.run(8100);
    for _ in 0..100 {
        cluster.set(leader, &"long key ".repeat(9));
        cluster.run(20);
    }
    cluster.run(8100);
    let report = cluster.report(leader, 0);
    let sample = report.samples[1].clone();
    assert_eq!((sample.writes, sample.lag), (100, Some(0)));
    assert_eq!((sample.sync_us, sample.commit_us), (Some(1000), Some(3000)));
    assert_eq!(cluster.report((leader + 1) % 3, 0).samples[1].commit_us, None);
    assert_eq!((report.log.len(), report.log[11].text.as_ref().unwrap().chars().count()), (12, 40));
    let Server { history, replica, .. } = &cluster.servers[leader];
    let hidden = history.report(cluster.now, replica, 0, false);
    assert!(!format!("{hidden:?}{history:?}").contains("long key"));
}

#[test]
fn the_ring_is_bounded_and_distant_events_are_not_merged() {
    let mut ring = HistoryBuffer::new(10);
    for at in 0..2 * MAX_HISTORY_RECORDS as u64 {
        ring.add(at * 11, Term(1), HistoryEvent::Stopping);
    }
    assert_eq!(
        (ring.notes.len(), ring.notes[0].at_us),
        (MAX_HISTORY_RECORDS, MAX_HISTORY_RECORDS as u64 * 11)
    );
    assert!(size_of::<HistoryRecord>() * MAX_HISTORY_RECORDS < 70_000);
}
