use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use raft_common::system::setting_names::SettingNames;
use raft_core::consensus::{Configuration, Member, MemberRole, Promotion, Timing};
use raft_core::entry::{Command, Entry, Payload};
use raft_core::kv::{self, Key, Store, Value};
use raft_core::log::{Identity, LogOptions, create};
use raft_core::message::{AppendEntries, Hello, HelloRejection, IncarnationSource, Message, Round};
use raft_core::outcome::{CommandResult, Outcome};
use raft_core::parts::Address;
use raft_core::replica::{Action, Event, Options, RecoveredState, Reply, SnapshotEvery};
use raft_core::types::{Applied, ClusterId, Incarnation, Level, LogIndex, StateHash, Term};

use super::*;
use crate::api::metrics::NodeMetrics;
use crate::machine::RunningObject;
use crate::node::transport::ConnectFailureKind;

fn id(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

/// The entry at this index, with the entry before it already committed.
fn append(index: u64, payload: Payload) -> Message {
    let term = Term(1);
    Message::AppendEntries(AppendEntries {
        term,
        prev_log_index: LogIndex(index - 1),
        prev_log_term: Term(u64::from(index > 1)),
        entries: vec![Entry { index: LogIndex(index), term, payload }],
        leader_commit: LogIndex(index),
        round: Round(0),
    })
}

/// Creates the member `a`, which follows `b` and receives these messages from it.
fn following(messages: impl IntoIterator<Item = Message>) -> Replica {
    let introductions = [
        Message::Hello(Hello { members: [id("a"), id("b")].into(), ..Hello::default() }),
        Message::Welcome { known: Incarnation(1), by: IncarnationSource::Record },
    ];
    receiving(&["a", "b"], introductions.into_iter().chain(messages))
}

/// Creates the member `a`, which was started with these members and receives these messages from `b`.
fn receiving(members: &[&str], messages: impl IntoIterator<Item = Message>) -> Replica {
    let identity = Identity::new(id("a"), Incarnation(1));
    let (writer, _) = create(&identity, LogOptions::default());
    let configuration = Configuration::new(members.iter().map(|name| id(name)));
    let options = Options {
        level: Level::LATEST,
        configuration,
        timing: Timing::default(),
        seed: 1,
        snapshot_every: SnapshotEvery::default(),
        now: Time::ZERO,
    };
    let mut replica = Replica::new(RecoveredState::fresh(identity, writer), Box::new(Store::new()), options);
    for message in messages {
        replica.step(Time::ZERO, Event::Received { from: id("b"), incarnation: Incarnation(2), message });
        for action in replica.drain() {
            if let Action::Disk(batch) = action {
                replica.step(Time::ZERO, Event::Persisted(batch.seq));
            }
        }
    }
    replica
}

fn explained(replica: &Replica) -> Explanation {
    explained_without(&LinkStates::default(), replica)
}

fn explained_without(links: &LinkStates, replica: &Replica) -> Explanation {
    explained_by(&Config::new(id("a"), 1), links, &NodeMetrics::new(Duration::ZERO), replica)
}

fn explained_by(
    config: &Config,
    states: &LinkStates,
    metrics: &NodeMetrics,
    replica: &Replica,
) -> Explanation {
    let mut config = config.clone();
    config.peers = [(id("a"), "h:1".into()), (id("b"), "h:2".into())].into();
    explained_as(&config, states, metrics, replica, &RunningObjects::default())
}

/// Explains a node that may have objects.
fn explained_as(
    config: &Config,
    states: &LinkStates,
    metrics: &NodeMetrics,
    replica: &Replica,
    objects: &RunningObjects,
) -> Explanation {
    let votes = &VoteLatencies::default();
    let acceptor = &Acceptor::default();
    of(NodeView {
        config,
        replica,
        states,
        votes,
        metrics,
        now: Time::ZERO,
        acceptor,
        objects,
        held_promotion: None,
    })
}

/// The configuration `a`, `b` and this one, as the log has it.
fn configuration_with(name: &str, member: Member) -> Payload {
    // In the log, a configuration is its members and the voters that leave.
    let members =
        BTreeMap::from([(id("a"), Member::default()), (id("b"), Member::default()), (id(name), member)]);
    let encoded = postcard::to_vec(&(members, BTreeSet::<NodeId>::new())).unwrap();
    Payload::Configuration(Box::new(postcard::from_bytes(&encoded).unwrap()))
}

#[test]
fn a_member_without_data_does_not_report_removed_members_as_missing() {
    let links = LinkStates::default();
    links.failed(&id("c"), "connection refused".to_owned(), ConnectFailureKind::Network);
    // `d` has replaced `c`.
    let reasons_of = |present: [&str; 3], configuration_index: u64| {
        let hello = Hello {
            cluster_id: Some(ClusterId(7)),
            members: present.map(id).into(),
            configuration_index: LogIndex(configuration_index),
            ..Hello::default()
        };
        let known = Incarnation(9);
        let shown = Incarnation(1);
        let lost = Message::HelloRejected(HelloRejection::OtherIncarnation { known, shown });
        let replica = receiving(&["a", "b", "c"], [Message::Hello(hello), lost]);
        explained_without(&links, &replica).reasons
    };
    let codes = |reasons: &[Reason]| reasons.iter().map(|reason| reason.code).collect::<Vec<_>>();
    let reasons = reasons_of(["a", "b", "d"], 5);
    assert_eq!(codes(&reasons), ["wiped"], "{reasons:?}");
    assert!(reasons[0].advice.ends_with("b knows the current members: ask it which are missing."));
    let reasons = reasons_of(["a", "b", "c"], 1);
    assert_eq!(codes(&reasons), ["wiped", "majority_lost", "peer_unreachable"], "{reasons:?}");
}

#[test]
fn a_node_that_was_never_added_can_join_even_if_a_newcomer_says_so() {
    let hello = Hello {
        cluster_id: Some(ClusterId(7)),
        members: [id("b"), id("c")].into(),
        configuration_index: LogIndex(5),
        ..Hello::default()
    };
    let mut config = Config::new(id("a"), 1);
    config.peers = [("a", "h:1"), ("c", "h:3"), ("d", "h:4")].map(|(n, at)| (id(n), at.into())).into();
    let mut replica = receiving(&["a", "c", "d"], [Message::Hello(hello)]);
    replica.use_routes(config.peers.clone());
    let metrics = NodeMetrics::new(Duration::ZERO);
    for (names, end) in [
        (&SettingNames::FLAGS, "restart it with --join h:3,h:4 instead of --peers."),
        (&SettingNames::KEYS, "restart it with `join` h:3,h:4 instead of `peers`."),
    ] {
        config.setting_names = names;
        let explanation =
            explained_as(&config, &LinkStates::default(), &metrics, &replica, &RunningObjects::default());
        let advice = &explanation.reasons[0].advice;
        assert!(advice.ends_with(end), "{advice}");
    }
}

#[test]
fn a_member_that_was_added_again_is_not_reported_as_rolled_back() {
    let role = MemberRole::Learner;
    let incarnation = Some(Incarnation(1));
    let learner = Member { role, incarnation, ..Member::default() };
    let replica =
        following([append(1, Payload::Level(Level::LATEST)), append(2, configuration_with("a", learner))]);
    let reasons = explained(&replica).reasons;
    assert_eq!(reasons[0].code, "not_admitted", "{reasons:?}");
    assert!(reasons[0].detail.starts_with("This member was added to the cluster again"), "{reasons:?}");
}

#[test]
fn a_diverged_node_says_so_and_what_to_do() {
    let at = Applied { index: LogIndex(1), hash: StateHash(7) };
    let replica = following([append(1, Payload::Noop), Message::Diverged { term: Term(1), at }]);
    let explanation = explained(&replica);
    assert!(!explanation.ok);
    let reason = &explanation.reasons[0];
    assert_eq!((reason.code, reason.node_id.clone()), ("diverged", Some(id("a"))));
    let expected = "This node has stopped working: at log index 1 its state differs from that of b (hash ";
    assert!(reason.detail.starts_with(expected), "{}", reason.detail);
    assert!(reason.detail.contains(" here, 0000000000000007 there)"), "{}", reason.detail);
    assert!(reason.advice.starts_with("Restart this node"), "{}", reason.advice);
}

#[test]
fn a_program_whose_copies_differ_learns_the_object_the_call_and_likely_causes() {
    let command = |text: &'static str| {
        let data = Address::default_object("Jobs").unwrap().command(text.as_bytes());
        Payload::Command(raft_core::entry::Command { session: None, data })
    };
    let at = Applied { index: LogIndex(3), hash: StateHash(7) };
    let replica = following([
        append(1, command("compare Jobs.last after ran() at log index 1\n{}")),
        append(2, command(r#"{"call":"ran"}"#)),
        append(3, Payload::Noop),
        Message::Diverged { term: Term(1), at },
    ]);
    let advice = super::diverged_advice(Some("Jobs"), &replica, replica.diverged().unwrap());
    for part in [
        "their replicas of Jobs differ. The last command before that, at log index 2, is the command",
        r#"{"call":"ran"}. The nodes have compared Jobs.last after ran() at log index 1. Check"#,
        "uses the time",
        "before its node had started",
    ] {
        assert!(advice.contains(part), "{part}: {advice}");
    }
    assert!(!advice.contains("memory or disk"), "{advice}");
}

#[test]
fn a_warning_of_a_running_state_machine_is_reported() {
    let config = Config::new(id("a"), 1);
    let replica = following([append(1, Payload::Noop)]);
    let jobs = RunningObject::new(Address::shared("jobs").unwrap(), 1);
    jobs.health_warning.set(Some("Jobs.last differs".to_owned()));
    let metrics = NodeMetrics::new(Duration::ZERO);
    let objects = RunningObjects::new(vec![jobs.into()]);
    let explanation = explained_as(&config, &LinkStates::default(), &metrics, &replica, &objects);
    let reason = explanation.reasons.iter().find(|reason| reason.code == "copies_differ").unwrap();
    assert!(explanation.ok, "it goes on");
    assert_eq!(reason.detail, "This node's state machine reports: Jobs.last differs");
}

#[test]
fn every_member_names_one_that_is_still_without_its_data() {
    let links = LinkStates::default();
    let reasons_of = |promotion: Promotion| {
        let role = MemberRole::Learner;
        let incarnation = Some(Incarnation(1));
        let member = Member { role, incarnation, promotion, ..Member::default() };
        let messages = [append(1, Payload::Level(Level::LATEST)), append(2, configuration_with("c", member))];
        explained_without(&links, &following(messages)).reasons
    };
    let reasons = reasons_of(Promotion::Voter);
    assert_eq!((reasons[0].code, reasons[0].node_id.clone()), ("catching_up", Some(id("c"))), "{reasons:?}");
    assert_eq!(reasons_of(Promotion::No), [], "it stays a learner");
    links.failed(&id("c"), "connection refused".to_owned(), ConnectFailureKind::Network);
    let codes: Vec<_> = reasons_of(Promotion::Voter).iter().map(|reason| reason.code).collect();
    assert_eq!(codes, ["peer_unreachable"], "it gets no data while it is down");
}

#[test]
fn slow_writes_are_named_with_their_cause() {
    let replica = following([append(1, Payload::Noop)]);
    let links = LinkStates::default();
    let slow = Duration::from_millis(600);
    let config = Config::new(id("a"), 1);
    let metrics = NodeMetrics::new(Duration::ZERO);
    let explained = || explained_by(&config, &links, &metrics, &replica);
    let codes = || explained().reasons.into_iter().map(|reason| reason.code).collect::<Vec<_>>();
    let write = Outcome { index: LogIndex(1), result: CommandResult::SessionOpen };
    for (expected, step) in [
        (&[][..], &(|| {}) as &dyn Fn()),
        (&["writes_slow"], &|| metrics.answered(&Reply::Done(write.clone()), slow, Instant::now())),
        (&["disk_slow"], &|| metrics.synced(slow)),
    ] {
        (0..4).for_each(|_| step());
        assert_eq!(codes(), expected);
    }
    assert!(explained().summary.starts_with("b leads, but a has a problem: "), "{}", explained().summary);
}

#[test]
fn a_store_that_is_nearly_full_is_named() {
    let mut config = Config::new(id("a"), 1);
    let set = |n: u64| {
        let command =
            kv::Command::Set { key: Key::new(&format!("k{n}")).unwrap(), value: Value::Json("1".into()) };
        append(n, Payload::Command(Command { session: None, data: command.encode() }))
    };
    let replica = following((1..=9).map(set));
    let mut codes = |keys: usize| {
        config.limits.keys = keys;
        let metrics = NodeMetrics::new(Duration::ZERO);
        let reasons = explained_by(&config, &LinkStates::default(), &metrics, &replica).reasons;
        reasons.into_iter().map(|reason| reason.code).collect::<Vec<_>>()
    };
    assert_eq!((codes(0), codes(20), codes(10)), (vec![], vec![], vec!["near_limit"]));
}

#[test]
fn a_new_node_says_once_which_peers_to_start() {
    let replica = receiving(&["a", "b", "c"], []);
    let mut config = Config::new(id("a"), 1);
    let text = |config: &Config| {
        let reason = lost_data::standing(config, &replica, |_| false).unwrap();
        format!("{}. {}", reason.detail, reason.advice)
    };
    config.peers = crate::settings::config::documented_cluster();
    assert_eq!(text(&config).matches("Start ").count(), 1, "{}", text(&config));
    config.peers.clear();
    assert!(text(&config).contains(". Start b, c. A new cluster forms"), "{}", text(&config));
}

#[test]
fn a_new_node_says_that_its_cluster_needs_all_members() {
    for size in 2..=5 {
        let condition = format!("once all {size} members have connected. From then on");
        let replica = receiving(&["a", "b", "c", "d", "e"][..size], []);
        let advice = lost_data::standing(&Config::new(id("a"), 1), &replica, |_| false).unwrap().advice;
        assert!(advice.contains(&condition), "{advice}");
    }
}

#[test]
fn a_host_with_a_hung_disk_may_be_stopped_only_if_the_others_are_a_quorum() {
    for (members, may_stop) in [(&["a"][..], false), (&["a", "b"], false), (&["a", "b", "c"], true)] {
        let advice = hung_advice(&receiving(members, []));
        assert_eq!(advice.contains("stop this host"), may_stop, "{members:?}: {advice}");
    }
}
