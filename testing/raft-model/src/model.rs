//! The model that the checker explores.

use std::sync::Arc;

use dashmap::DashMap;
use raft_core::replica::Role;
use stateright::{Model, Property};

use crate::action::{Action, Kind, Way};
use crate::bounds::Bounds;
use crate::cluster::Cluster;
use crate::names::Place;
use crate::rules::Rule;
use crate::steps::Steps;

/// A cluster within bounds.
pub struct Checked {
    steps: Steps,
    /// The first state that broke each rule. The checker alone would report the last one.
    first: DashMap<Rule, u64>,
}

impl Checked {
    /// Creates the model in its initial state.
    #[must_use]
    pub fn new(bounds: Bounds) -> Checked {
        Checked { steps: Steps::new(bounds), first: DashMap::new() }
    }

    /// The limits of the search.
    #[must_use]
    pub fn bounds(&self) -> &Bounds {
        self.steps.bounds()
    }

    /// The number of different steps that servers have taken.
    #[must_use]
    pub fn steps_run(&self) -> usize {
        self.steps.count()
    }

    fn is_first_broken(&self, rule: Rule, cluster: &Cluster) -> bool {
        let broken = cluster.broken.as_ref().is_some_and(|broken| broken.rule == rule);
        broken && *self.first.entry(rule).or_insert(cluster.fingerprint()) == cluster.fingerprint()
    }

    /// Lists the steps that a server can take.
    fn kinds(&self, cluster: &Cluster, place: Place) -> Vec<Kind> {
        let remaining = &cluster.remaining;
        let server = cluster.server(place);
        let view = &server.view;
        let mut kinds = Vec::new();
        let leads = view.role == Role::Leader;
        let stands_later = matches!(view.role, Role::Follower | Role::Candidate);
        // If a pre-candidate asked again, it would send the same messages as before.
        if (leads && remaining.step_downs > 0) || (stands_later && view.term.0 < self.bounds().terms) {
            kinds.push(Kind::Timeout);
        }
        if leads && remaining.heartbeats > 0 {
            kinds.push(Kind::Heartbeat);
        }
        if leads && remaining.entries > 0 {
            kinds.push(Kind::Propose(self.bounds().entries - remaining.entries + 1));
        }
        if leads && remaining.reads > 0 && cluster.past().reads.is_empty() {
            kinds.push(Kind::Read(self.bounds().reads - remaining.reads + 1));
        }
        for (at, packet) in cluster.packets.iter().enumerate().filter(|(_, packet)| packet.to == place) {
            let mut deliver = |way| kinds.push(Kind::Deliver(Arc::clone(packet), way));
            deliver(Way::InOrder);
            if packet.is_client_traffic() {
                continue;
            }
            if remaining.duplicates > 0 {
                deliver(Way::Twice);
            }
            if remaining.overtakes > 0 && cluster.packets[..at].iter().any(|other| other.same_link(packet)) {
                deliver(Way::Overtaking);
            }
        }
        kinds
    }
}

impl Model for Checked {
    type State = Cluster;
    type Action = Action;

    fn init_states(&self) -> Vec<Cluster> {
        vec![Cluster::fresh(&self.steps)]
    }

    fn actions(&self, cluster: &Cluster, actions: &mut Vec<Action>) {
        if cluster.broken.is_some() {
            return;
        }
        for place in Place::all(self.bounds().servers) {
            let server = cluster.server(place);
            let waits = server.waits_for_disk();
            for kind in self.kinds(cluster, place) {
                // A server that waits for its disk continues with `Kind::Persist`.
                if !waits {
                    actions.push(Action { server: place, kind: kind.clone(), slow: false });
                }
                // A slow disk is a fault of its own.
                let faults = u8::from(kind.is_fault(&server.view)) + 1;
                if waits || (cluster.remaining.slow_disks > 0 && cluster.remaining.faults >= faults) {
                    actions.push(Action { server: place, kind, slow: true });
                }
            }
            if waits {
                actions.push(Action { server: place, kind: Kind::Persist, slow: false });
            }
            if cluster.remaining.crashes > 0 {
                let crash = |kept| Action { server: place, kind: Kind::Crash { kept }, slow: false };
                actions.push(crash(false));
                if server.has_unflushed() {
                    actions.push(crash(true));
                }
            }
        }
    }

    fn next_state(&self, cluster: &Cluster, action: Action) -> Option<Cluster> {
        cluster.next(&self.steps, &action)
    }

    fn properties(&self) -> Vec<Property<Checked>> {
        let mut properties = rules();
        properties.extend([
            Property::sometimes("a leader is elected", |_, c: &Cluster| !c.past().leaders.is_empty()),
            Property::sometimes("every term has a leader", |model: &Checked, c: &Cluster| {
                c.past().leaders.len() as u64 == model.bounds().terms
            }),
            Property::sometimes("every command is committed", |model: &Checked, c: &Cluster| {
                c.past().executed.len() >= usize::from(model.bounds().entries)
            }),
            Property::sometimes("all servers have applied a command", |_, c: &Cluster| {
                c.views().all(|(_, view)| !view.applied.is_empty())
            }),
            Property::sometimes("a command is acknowledged", |_, c: &Cluster| c.past().acknowledged.0 > 0),
        ]);
        if self.bounds().reads > 0 {
            properties.push(Property::sometimes("a read is answered", |_, c: &Cluster| c.past().answered));
        }
        properties
    }
}

/// Creates one property for each rule. The checker takes plain functions, which cannot hold the rule as data.
fn rules() -> Vec<Property<Checked>> {
    macro_rules! never_broken {
        ($($rule:ident),+) => {
            vec![$(Property::always(Rule::$rule.name(), |model: &Checked, cluster: &Cluster| {
                !model.is_first_broken(Rule::$rule, cluster)
            })),+]
        };
    }
    let properties = never_broken!(
        ElectionSafety,
        LeaderAppendOnly,
        LogMatching,
        LeaderCompleteness,
        StateMachineSafety,
        OneVote,
        CommitGrows,
        DurableFirst,
        MajorityFirst,
        FreshRead,
        HarmlessPreVote,
        Assertions
    );
    assert_eq!(properties.len(), Rule::ALL.len(), "every rule is a property");
    properties
}
