//! Measures how long voters take to respond to a candidate. The replica ignores votes that arrive after the
//! election timeout, so it cannot tell.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_common::system::setting_names::SettingNames;
use raft_core::consensus::Timing;
use raft_core::message::{DurableMessage, Message};
use raft_core::types::{NodeId, Term, Time};

use super::Reason;

/// The measurements since there was a leader.
#[derive(Debug, Default)]
pub(super) struct VoteLatencies {
    /// The last term in which this node was a candidate, and when it asked for votes. A candidate asks once
    /// in each term, so the term shows which request a vote answers. Pre-votes can repeat within a term.
    asked: Option<(Term, Time)>,
    took: BTreeMap<NodeId, Duration>,
}

impl VoteLatencies {
    /// Records that a message is sent.
    pub(super) fn sent(&mut self, message: &Message, now: impl FnOnce() -> Time) {
        if let Message::RequestVote(request)
        | Message::Durable { message: DurableMessage::RequestVote(request), .. } = message
            && !request.pre_vote
            && self.asked.is_none_or(|(term, _)| term != request.term)
        {
            self.asked = Some((request.term, now()));
        }
    }

    /// Records that a message has arrived.
    pub(super) fn received(&mut self, from: &NodeId, message: &Message, now: Time) {
        if let Message::VoteReply(reply)
        | Message::Durable {
            message: DurableMessage::VoteReply(reply) | DurableMessage::Vote { reply, .. },
            ..
        } = message
            && !reply.pre_vote
            && let Some((_, asked)) = self.asked.filter(|(term, _)| *term == reply.term)
        {
            self.took.insert(from.clone(), now.since(asked));
        }
    }

    /// Discards the measurements, because there is a leader.
    pub(super) fn forget(&mut self) {
        self.took.clear();
    }

    /// Returns the voters that take at least the shortest election timeout, and how long they take.
    pub(super) fn late(&self, timing: &Timing) -> BTreeMap<&NodeId, Duration> {
        let late = self.took.iter().filter(|(_, took)| **took >= timing.election_timeout_min);
        late.map(|(id, took)| (id, *took)).collect()
    }
}

/// Explains that there is no leader because votes arrive too late.
pub(super) fn explain(
    late: &BTreeMap<&NodeId, Duration>,
    timing: &Timing,
    names: &SettingNames,
) -> Option<Reason> {
    let (slowest, longest) = late.iter().max_by_key(|(_, took)| **took)?;
    let better = timing_for(*longest)?;
    let took: Vec<String> =
        late.iter().map(|(id, took)| format!("from {id} after {} ms", took.as_millis())).collect();
    let detail = format!(
        "Votes arrive too late, {}: the election timeout is {} to {} ms",
        took.join(", "),
        timing.election_timeout_min.as_millis(),
        timing.election_timeout_max.as_millis()
    );
    let SettingNames {
        election_timeout_min: min,
        election_timeout_max: max,
        heartbeat_interval: heartbeat,
        ..
    } = names;
    let advice = format!(
        "If the network between the nodes is that slow, start all of them with {min} {} \
         {max} {} {heartbeat} {}. If it is not, look for a slow disk or an \
         overloaded host.",
        better.election_timeout_min.as_millis(),
        better.election_timeout_max.as_millis(),
        better.heartbeat_interval.as_millis()
    );
    Some(Reason::about(slowest, "votes_late", detail, advice))
}

/// Returns timeouts that let elections succeed although answers take this long. Returns `None` if they would
/// exceed the allowed range.
fn timing_for(answers_take: Duration) -> Option<Timing> {
    let step = Duration::from_millis(50);
    let steps = u32::try_from(answers_take.as_millis() / step.as_millis()).ok()?;
    let heartbeat_interval = step.checked_mul(steps.checked_add(1)?)?;
    // A vote takes as long as an answer, and so does the new leader's first heartbeat. Timeouts of different
    // candidates must be further apart than that.
    let timing = Timing {
        election_timeout_min: heartbeat_interval.checked_mul(4)?,
        election_timeout_max: heartbeat_interval.checked_mul(8)?,
        heartbeat_interval,
    };
    timing.validate().is_ok().then_some(timing)
}

#[cfg(test)]
pub(super) mod tests {
    use raft_core::consensus::{Configuration, Consensus};
    use raft_core::kv::Store;
    use raft_core::log::{Identity, LogOptions, create};
    use raft_core::replica::{Action, Event, Options, RecoveredState, Replica, SnapshotEvery};
    use raft_core::types::{Incarnation, Level};

    use super::*;

    struct Server {
        replica: Replica,
        incarnation: Incarnation,
        votes: VoteLatencies,
    }

    /// Simulated servers. Their disks answer at once, but their network is slow.
    pub(in super::super) struct Cluster {
        servers: BTreeMap<NodeId, Server>,
        /// Messages in flight, as sender, receiver and message. The key is the arrival time and the order of
        /// sending.
        under_way: BTreeMap<(Time, usize), (NodeId, NodeId, Message)>,
        sent: usize,
        one_way: Duration,
        pub(in super::super) now: Time,
    }

    impl Cluster {
        pub(in super::super) fn new(timing: Timing, one_way: Duration, level: Level) -> Cluster {
            let ids = ["n1", "n2", "n3"].map(|name| NodeId::new(name).unwrap());
            let start = |(id, seed): (&NodeId, u64)| {
                let identity = Identity::new(id.clone(), Incarnation(seed));
                let (writer, _) = create(&identity, LogOptions::default());
                let configuration = Configuration::new(ids.clone());
                let snapshot_every = SnapshotEvery::default();
                let now = Time::ZERO;
                let options = Options { level, configuration, timing, seed, snapshot_every, now };
                let stored = RecoveredState::fresh(identity, writer);
                let replica = Replica::new(stored, Box::new(Store::new()), options);
                (
                    id.clone(),
                    Server { replica, incarnation: Incarnation(seed), votes: VoteLatencies::default() },
                )
            };
            let servers = ids.iter().zip(1..).map(start).collect();
            let mut cluster =
                Cluster { servers, under_way: BTreeMap::new(), sent: 0, one_way, now: Time::ZERO };
            for id in &ids {
                for peer in ids.iter().filter(|peer| *peer != id) {
                    cluster.step(id, Event::Connected { peer: peer.clone() });
                    cluster.step(id, Event::PeerLevel { peer: peer.clone(), level });
                }
            }
            cluster
        }

        fn step(&mut self, id: &NodeId, event: Event) {
            let server = self.servers.get_mut(id).unwrap();
            if let Event::Received { from, message, .. } = &event {
                server.votes.received(from, message, self.now);
            }
            server.replica.step(self.now, event);
            loop {
                let actions = server.replica.drain();
                if actions.is_empty() {
                    break;
                }
                for action in actions {
                    match action {
                        Action::Disk(batch) => server.replica.step(self.now, Event::Persisted(batch.seq)),
                        Action::Send { to, message } => {
                            server.votes.sent(&message, || self.now);
                            self.sent += 1;
                            let arrives = (self.now + self.one_way, self.sent);
                            self.under_way.insert(arrives, (id.clone(), to, message));
                        }
                        _ => {}
                    }
                }
            }
        }

        pub(in super::super) fn run(&mut self, time: Duration) {
            let end = self.now + time;
            loop {
                let (id, due) = self
                    .servers
                    .iter()
                    .map(|(id, s)| (id, s.replica.deadline()))
                    .min_by_key(|d| d.1)
                    .unwrap();
                let id = id.clone();
                let arrives = self.under_way.first_key_value().map(|((at, _), _)| *at);
                if due.min(arrives.unwrap_or(due)) > end {
                    self.now = end;
                    return;
                }
                if arrives.is_some_and(|at| at <= due) {
                    let ((at, _), (from, to, message)) = self.under_way.pop_first().unwrap();
                    self.now = at.max(self.now);
                    if self.servers.contains_key(&to) {
                        let incarnation = self.servers[&from].incarnation;
                        self.step(&to, Event::Received { from, incarnation, message });
                    }
                } else {
                    self.now = due.max(self.now);
                    self.step(&id, Event::Tick);
                }
            }
        }

        /// Stops a server. The others stay connected to it.
        pub(in super::super) fn pause(&mut self, id: &NodeId) {
            self.servers.remove(id);
            self.under_way.retain(|_, (from, _, _)| from != id);
        }

        pub(in super::super) fn members(&self) -> impl Iterator<Item = &Consensus> {
            self.servers.values().map(|server| server.replica.consensus())
        }

        /// Returns the leader and its term if all servers follow it.
        pub(in super::super) fn leader(&self) -> Option<(NodeId, Term)> {
            let mut views = self.servers.values().map(|server| {
                let consensus = server.replica.consensus();
                Some((consensus.leader()?.clone(), consensus.term()))
            });
            let first = views.next()??;
            views.all(|view| view.as_ref() == Some(&first)).then_some(first)
        }
    }

    #[test]
    fn the_suggested_timing_elects_a_stable_leader() {
        let levels = [Level::FIRST, Level::LATEST].into_iter().cycle();
        for (round_trip, level) in [320, 400, 1000, 3000].map(Duration::from_millis).into_iter().zip(levels) {
            let mut cluster = Cluster::new(Timing::default(), round_trip / 2, level);
            cluster.run(Duration::from_secs(30));
            assert_eq!(cluster.leader(), None, "{round_trip:?}");
            for (id, server) in &cluster.servers {
                let late = server.votes.late(&Timing::default());
                assert!(late.values().all(|took| *took == round_trip), "{id}: {late:?}");
            }
            let late = |server: &Server| server.votes.late(&Timing::default()).len();
            assert!(cluster.servers.values().all(|server| late(server) > 0), "{round_trip:?}");

            let better = timing_for(round_trip).unwrap();
            let mut cluster = Cluster::new(better, round_trip / 2, level);
            cluster.run(better.election_timeout_max * 4);
            let leader = cluster.leader();
            assert!(leader.is_some(), "{round_trip:?}: nobody leads with {better:?}");
            cluster.run(Duration::from_mins(1));
            assert_eq!(cluster.leader(), leader, "{round_trip:?}");
        }
        assert_eq!(timing_for(Duration::from_secs(20)), None, "beyond what is allowed");
    }
}
