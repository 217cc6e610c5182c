//! Checks that a follower asks only its own leader for a read index. The request names no term, so a deposed
//! leader would take it as a confirmation of its leadership. A violation rarely causes a stale read, so this
//! checks the rule itself.

use std::collections::BTreeSet;

use raft_core::message::Message;
use raft_core::replica::{Action, Replica};
use raft_core::types::NodeId;

/// The leaders that a server has followed since it last had no message waiting. A message waits until the
/// server's state is durable, and the server may have another leader by the time that it is sent.
#[derive(Debug, Default)]
pub(crate) struct RecentLeaders(BTreeSet<NodeId>);

impl RecentLeaders {
    pub(crate) fn note(&mut self, replica: &Replica) {
        self.0.extend(replica.consensus().leader().cloned());
    }

    /// Checks the actions of one turn.
    pub(crate) fn check(&mut self, replica: &Replica, actions: &[Action]) {
        self.note(replica);
        for action in actions {
            if let Action::Send { to, message: Message::ReadIndex { .. } } = action {
                let id = replica.consensus().id();
                assert!(
                    self.0.contains(to),
                    "Reads Ask The Leader: {id} asks {to}, which it does not follow"
                );
            }
        }
        if !replica.has_held_messages() {
            self.0.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use raft_core::consensus::{Configuration, Timing};
    use raft_core::entry::{Entry, Genesis, Payload};
    use raft_core::kv::{Key, Query, Store};
    use raft_core::log::{Identity, LogOptions, Record, Recovery, create, recover};
    use raft_core::message::{AppendEntries, Round};
    use raft_core::replica::{Consistency, Event, Options, SnapshotEvery, Token};
    use raft_core::types::{ClusterId, HardState, Incarnation, Level, LogIndex, Term, Time};

    use super::*;
    use crate::disk::Disk;

    fn named(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    /// `n2`, whose log ends with an uncommitted entry that raises the cluster version.
    fn follower() -> Replica {
        let configuration = Configuration::new(["n1", "n2", "n3"].map(named));
        let genesis = Genesis { cluster_id: ClusterId(7), configuration: configuration.clone() };
        let entry = |index, payload| Record::Entry(Entry { index: LogIndex(index), term: Term(1), payload });
        let records = [
            Record::Peer { node_id: named("n1"), incarnation: Incarnation(1) },
            Record::Admitted,
            Record::HardState(HardState { term: Term(1), voted_for: None }),
            entry(1, Payload::Genesis(genesis.into())),
            entry(2, Payload::Level(Level::RUNS)),
        ];
        let (mut writer, ops) = create(&Identity::new(named("n2"), Incarnation(2)), LogOptions::default());
        let mut disk = Disk::default();
        disk.repair(&ops);
        disk.repair(&writer.append(&records).1);
        let Ok(Recovery::Found(found)) = recover(disk.safe(), &named("n2"), LogOptions::default()) else {
            panic!("the disk has a log");
        };
        let options = Options {
            configuration,
            timing: Timing::default(),
            seed: 1,
            snapshot_every: SnapshotEvery { bytes: u64::MAX, entries: u64::MAX },
            level: Level::LATEST,
            now: Time::ZERO,
        };
        Replica::new((*found).into(), Box::new(Store::new()), options)
    }

    fn heartbeat(commit: u64) -> Event {
        let append = AppendEntries {
            term: Term(1),
            prev_log_index: LogIndex(2),
            prev_log_term: Term(1),
            entries: Default::default(),
            leader_commit: LogIndex(commit),
            round: Round::default(),
        };
        Event::Received {
            from: named("n1"),
            incarnation: Incarnation(1),
            message: Message::AppendEntries(append),
        }
    }

    /// Applying an entry can queue a record after the turn's write. Messages then wait for the next turn's.
    #[test]
    fn a_request_may_wait_for_a_write_that_has_not_begun() {
        let mut replica = follower();
        let mut leaders = RecentLeaders::default();
        let mut turn = |events: Vec<Event>| {
            events.into_iter().for_each(|event| replica.step(Time::ZERO, event));
            leaders.note(&replica);
            let actions = replica.drain();
            leaders.check(&replica, &actions);
            actions
        };
        let persisted = |actions: &[Action]| {
            let seq = |action: &Action| if let Action::Disk(batch) = action { Some(batch.seq) } else { None };
            actions.iter().filter_map(seq).map(Event::Persisted).collect::<Vec<Event>>()
        };
        let asks = |actions: &[Action]| {
            actions.iter().any(|it| matches!(it, Action::Send { message: Message::ReadIndex { .. }, .. }))
        };
        let mut events = vec![Event::Connected { peer: named("n1") }, heartbeat(1)];
        for _ in 0..3 {
            events = persisted(&turn(events));
        }

        let query = Query::Get { key: Key::new("x").unwrap() }.encode();
        let consistency = Consistency::Linearizable;
        let deadline = Time::from_micros(1_000_000);
        let read = Event::Query { token: Token(1), deadline, consistency, query };
        let waiting = turn(vec![heartbeat(2), read]);
        assert!(persisted(&waiting).is_empty() && !asks(&waiting), "{waiting:?}");

        let writing = turn(vec![Event::Disconnected { peer: named("n1"), process_died: true }]);
        assert!(asks(&turn(persisted(&writing))));
    }
}
