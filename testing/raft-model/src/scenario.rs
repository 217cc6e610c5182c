//! The configurations that run at the latest cluster version: where each begins, and what it must be able to
//! reach.

use raft_core::consensus::Change;
use raft_core::replica::Role;
use raft_core::task::Task;
use raft_core::types::Level;

use crate::action::{Action, ActionKind};
use crate::bounds::Scenario;
use crate::cluster::Cluster;
use crate::step_cache::StepCache;
use crate::symmetry::ServerIndex;

/// The setup fails if one of its steps causes more messages than this.
const MAX_SETUP_MESSAGES: usize = 1000;

impl Scenario {
    /// Runs new servers without faults, up to the state at which the search begins.
    pub(crate) fn initial_state(self, steps: &StepCache) -> Cluster {
        let mut cluster = Cluster::connecting(steps);
        if self != Scenario::Admission {
            cluster = deliver_all(cluster, steps);
            let mut images = vec![cluster.servers.clone()];
            // The restarts make these the images of stopped servers. The next are of running ones.
            let restarts = cluster.places().map(|server| (server, ActionKind::Crash { kept: true }));
            let work = [ActionKind::Timeout, ActionKind::Tick, ActionKind::Propose(0), ActionKind::Tick]
                .map(|kind| (ServerIndex(0), kind));
            for (server, kind) in restarts.chain(work) {
                let action = Action { server, kind, slow: false };
                cluster = deliver_all(cluster.next(steps, &action).unwrap_or(cluster), steps);
            }
            assert_eq!(cluster.view(ServerIndex(0)).level, Level::LATEST, "the setup failed: {cluster:?}");
            images.push(cluster.servers.clone());
            cluster.images = images.into();
        }
        cluster.reset_bounds(steps);
        cluster
    }

    /// The ways in which this scenario's event can happen at a server. It happens once on each path.
    pub(crate) fn events(self, cluster: &Cluster, place: ServerIndex) -> Vec<ActionKind> {
        let view = cluster.view(place);
        match self {
            Scenario::Admission | Scenario::Wipe => vec![ActionKind::Wipe],
            Scenario::Rollback => {
                (0..cluster.images.len()).map(|image| ActionKind::Rollback { image }).collect()
            }
            Scenario::Snapshot if view.role == Role::Leader => vec![ActionKind::Administer(Task::Snapshot)],
            Scenario::Membership if view.role == Role::Leader => {
                let new = cluster.places().last().expect("there are servers").id();
                let address = format!("{new}:1");
                let mut changes = Vec::new();
                for old in view.configuration.voters().cloned() {
                    changes.push(Change::Remove { id: old.clone(), force: false });
                    changes.push(Change::Replace { old, new: new.clone(), address: address.clone() });
                }
                changes.push(Change::Add { id: new, address, learner_only: false, priority: 0 });
                changes.into_iter().map(|change| ActionKind::Administer(Task::Change(change))).collect()
            }
            Scenario::Replication | Scenario::Snapshot | Scenario::Membership => Vec::new(),
        }
    }

    /// What some path must reach. Otherwise the bounds are too small to test the scenario.
    pub(crate) fn goal(self) -> &'static str {
        match self {
            Scenario::Replication => "a second leader commits an entry",
            Scenario::Admission => "all servers are admitted and run at the latest level",
            Scenario::Wipe | Scenario::Rollback => "the server is a voter again, with a new incarnation",
            Scenario::Membership => "the new server has replaced a voter",
            Scenario::Snapshot => "a follower installs a snapshot",
        }
    }

    pub(crate) fn is_goal(self, cluster: &Cluster) -> bool {
        let past = cluster.past();
        match self {
            Scenario::Replication => past.committed.iter().any(|(entry, _)| entry.term.0 > 1),
            Scenario::Admission => {
                cluster.views().all(|(_, view)| view.is_admitted && view.level == Level::LATEST)
            }
            Scenario::Wipe | Scenario::Rollback => cluster.loss.is_some_and(|loss| {
                let view = cluster.view(loss.server);
                let is_voter = view.configuration.is_voter(&loss.server.id());
                view.is_admitted && is_voter && view.incarnation != loss.incarnation
            }),
            Scenario::Membership => cluster.views().last().is_some_and(|(new, view)| {
                let members = &view.configuration;
                view.is_admitted && members.is_voter(&new.id()) && members.members().len() == new.at()
            }),
            Scenario::Snapshot => past.installed,
        }
    }
}

fn deliver_all(mut cluster: Cluster, steps: &StepCache) -> Cluster {
    for _ in 0..MAX_SETUP_MESSAGES {
        let action = cluster.default_action().filter(|_| cluster.broken.is_none());
        let Some(action) = action else { return cluster };
        cluster = cluster.next(steps, &action).expect("a delivery changes the state");
    }
    panic!("the servers never stop sending messages: {cluster:?}")
}
