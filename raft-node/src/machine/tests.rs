use std::assert_matches;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_core::message::{AppendEntries, Round};
use raft_core::types::{LogIndex, NodeId, Term};
use serde::{Deserialize, Serialize};

use super::{App, Committed, Hosted, Machine, StateMachine};
use crate::NodeBuilder;
use crate::api::error::RequestError;
use crate::blocking::tests::{explain_json, status_json};
use crate::blocking::{Administration, AppClient, Call, FailureCode, Node, Replicated};
use crate::client::{ClientConfig, NewMember};
use crate::settings::config::{Config, Storage};

mod errors;
mod hanging;
mod healing;
mod objects;
mod replay;
mod shutdown;
mod timers;
pub(super) mod wrappers;

/// Adds numbers. From version 2 on, each counts twice.
#[derive(Default, Serialize, Deserialize)]
struct Sum {
    value: i64,
    #[serde(default)]
    version: u32,
}

impl App for Sum {
    const NAME: &'static str = "sum";
    type Command = i64;
    type Answer = Result<i64, String>;
    type Question = ();
    type Reply = (i64, u32);

    fn apply(&mut self, add: i64) -> Result<i64, String> {
        assert_ne!(add, 666, "a bad number");
        if add < 0 {
            return Err(format!("{add} is negative"));
        }
        self.value += if self.version > 1 { 2 * add } else { add };
        Ok(self.value)
    }

    fn query(&self, (): ()) -> (i64, u32) {
        (self.value, self.version)
    }

    fn version_raised(&mut self, version: u32) {
        self.version = version;
    }
}

const TIMEOUT: Duration = Duration::from_secs(20);

fn patient() -> Call<'static> {
    Call { timeout: Some(TIMEOUT), ..Call::default() }
}

/// Returns the configurations of nodes that form a cluster.
pub(crate) fn cluster(ids: &[&str], dir: &Path) -> Vec<Config> {
    let ports: Vec<u16> = ids.iter().map(|_| crate::testing::reserve_port()).collect();
    let peers: BTreeMap<NodeId, String> = ids
        .iter()
        .zip(&ports)
        .map(|(id, port)| (NodeId::new(id).unwrap(), format!("127.0.0.1:{port}")))
        .collect();
    ids.iter()
        .zip(&ports)
        .map(|(id, port)| Config {
            peers: peers.clone(),
            storage: Storage::Directory(dir.join(id)),
            ..Config::new(NodeId::new(id).unwrap(), *port)
        })
        .collect()
}

fn start_app<A: App>(config: Config, first: A) -> Result<Replicated<A>, crate::Failure> {
    NodeBuilder::new(config).start_blocking_replicated(first)
}

fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < Duration::from_secs(30), "{what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_cluster_replicates_a_type_through_snapshots_and_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let configs = cluster(&["a", "b", "c"], dir.path());
    let start = |config: &Config| start_app(config.clone(), Sum::default()).unwrap();
    let mut nodes: Vec<Replicated<Sum>> = configs.iter().map(start).collect();
    assert_eq!(nodes[0].propose(&2, patient()).unwrap(), Ok(2));
    assert_eq!(nodes[1].propose(&3, patient()).unwrap(), Ok(5));
    assert_eq!(nodes[2].propose(&-1, patient()).unwrap(), Err("-1 is negative".to_owned()));
    assert!(nodes[0].node().snapshot(patient()).unwrap().index > 0);
    drop(nodes.remove(2));
    assert_eq!(nodes[0].propose(&4, patient()).unwrap(), Ok(9));
    nodes.clear();
    let nodes: Vec<Replicated<Sum>> = configs.iter().map(start).collect();
    for node in &nodes {
        assert_eq!(node.query(&(), patient()).unwrap(), (9, 0));
    }
    let status = status_json(&nodes[0].node().store());
    assert!(status.contains(r#""state_machine":{"name":"sum","version":1,"latest_version":1}"#), "{status}");
}

#[test]
fn the_version_rises_once_all_members_support_it() {
    let dir = tempfile::tempdir().unwrap();
    let configs = cluster(&["a", "b"], dir.path());
    let start = |config: &Config, version| {
        NodeBuilder::new(config.clone())
            .start_blocking(Machine::from(Sum::default()).with_version(version), patient())
            .unwrap()
    };
    let ask = |node: &Node| -> (i64, u32) {
        serde_json::from_slice(
            &node.store().with_timeout(TIMEOUT).query(None, Bytes::from_static(b"null")).unwrap(),
        )
        .unwrap()
    };
    let add =
        |node: &Node| node.store().with_timeout(TIMEOUT).propose(None, Bytes::from_static(b"1")).unwrap();
    let a = start(&configs[0], 1);
    let b = start(&configs[1], 2);
    assert_eq!(add(&a), r#"{"Ok":1}"#);
    drop(a);
    let a = start(&configs[0], 2);
    until("the version rises", || ask(&a).1 == 2);
    assert_eq!(add(&a), r#"{"Ok":3}"#);
    drop(a);
    let refused = NodeBuilder::new(configs[0].clone())
        .start_blocking(Machine::from(Sum::default()), patient())
        .unwrap_err();
    assert!(refused.message.contains("run code that has it"), "{refused}");
    assert!(!status_json(&b.store()).contains("failed"));
}

/// [`Sum`] before and after a version that adds a command.
#[derive(Default, Serialize, Deserialize)]
struct VersionedCounter<const VERSION: u32>(i64);

#[derive(Serialize, Deserialize)]
enum CommandV1 {
    Add(i64),
}

#[derive(Serialize, Deserialize)]
enum CommandV2 {
    Add(i64),
    Clear,
}

impl App for VersionedCounter<1> {
    const NAME: &'static str = "tally";
    type Command = CommandV1;
    type Answer = i64;
    type Question = ();
    type Reply = i64;

    fn apply(&mut self, CommandV1::Add(number): CommandV1) -> i64 {
        self.0 += number;
        self.0
    }

    fn query(&self, (): ()) -> i64 {
        self.0
    }
}

impl App for VersionedCounter<2> {
    const NAME: &'static str = "tally";
    const VERSION: u32 = 2;
    type Command = CommandV2;
    type Answer = i64;
    type Question = ();
    type Reply = i64;

    fn apply(&mut self, command: CommandV2) -> i64 {
        self.0 = match command {
            CommandV2::Add(number) => self.0 + number,
            CommandV2::Clear => 0,
        };
        self.0
    }

    fn query(&self, (): ()) -> i64 {
        self.0
    }

    fn since(command: &CommandV2) -> u32 {
        if matches!(command, CommandV2::Clear) { 2 } else { 1 }
    }
}

#[test]
fn a_new_command_waits_for_its_version_and_stops_no_node() {
    let dir = tempfile::tempdir().unwrap();
    let configs = cluster(&["a", "b"], dir.path());
    let a = start_app(configs[0].clone(), VersionedCounter::<1>::default()).unwrap();
    let b = start_app(configs[1].clone(), VersionedCounter::<2>::default()).unwrap();
    assert_eq!(b.propose(&CommandV2::Add(5), patient()).unwrap(), 5);
    let refused = b.propose(&CommandV2::Clear, patient()).unwrap_err();
    assert_eq!(refused.code, FailureCode::BadRequest);
    assert!(refused.message.contains("needs version 2 of the state machine tally"), "{refused}");
    // Serde's error message lists the commands that the code knows.
    for (node, known) in [(a.node(), "expected `Add`"), (b.node(), "expected `Add` or `Clear`")] {
        let unknown =
            node.store().with_timeout(TIMEOUT).propose(None, Bytes::from_static(b"\"Sub\"")).unwrap_err();
        assert!(unknown.message.contains(known), "{unknown}");
    }
    for node in [a.node(), b.node()] {
        assert_eq!(node.store().with_timeout(TIMEOUT).query(None, Bytes::from_static(b"null")).unwrap(), "5");
        let query = node.store().with_timeout(TIMEOUT).query(None, Bytes::from_static(b"1")).unwrap_err();
        assert!(query.message.contains("the query cannot be read"), "{query}");
    }
    drop(a);
    let a = start_app(configs[0].clone(), VersionedCounter::<2>::default()).unwrap();
    until("the version rises", || b.propose(&CommandV2::Clear, patient()).is_ok_and(|now| now == 0));
    assert_eq!(
        a.propose(&CommandV2::Clear, patient()).unwrap(),
        0,
        "even if it has not applied the new version"
    );
}

#[test]
fn a_command_whose_version_cannot_be_checked_is_not_sent() {
    let dir = tempfile::tempdir().unwrap();
    let configs = cluster(&["a", "b"], dir.path());
    let a = start_app(configs[0].clone(), VersionedCounter::<1>::default()).unwrap();
    let b = start_app(configs[1].clone(), VersionedCounter::<2>::default()).unwrap();
    assert_eq!(b.propose(&CommandV2::Add(5), patient()).unwrap(), 5);
    drop(a);
    let hasty = Call { timeout: Some(Duration::from_millis(50)), ..Call::default() };
    for _ in 0..10 {
        let late = b.propose(&CommandV2::Clear, hasty).unwrap_err();
        assert_eq!((late.code, late.maybe_happened()), (FailureCode::NoLeader, false), "{late}");
    }
}

/// Notes before and after their commands got another field.
#[derive(Default, Serialize, Deserialize)]
struct Notes<const NEW: bool>(Vec<String>);

#[derive(Serialize, Deserialize)]
struct Short {
    text: String,
}

#[derive(Serialize, Deserialize)]
struct Long {
    text: String,
    memo: String,
}

macro_rules! notes {
    ($new:literal, $command:ty) => {
        impl App for Notes<$new> {
            const NAME: &'static str = "notes";
            type Command = $command;
            type Answer = usize;
            type Question = ();
            type Reply = Vec<String>;

            fn apply(&mut self, command: $command) -> usize {
                self.0.push(command.text);
                self.0.len()
            }

            fn query(&self, (): ()) -> Vec<String> {
                self.0.clone()
            }
        }
    };
}

notes!(false, Short);
notes!(true, Long);

#[test]
fn code_that_cannot_read_earlier_commands_loses_none() {
    let dir = tempfile::tempdir().unwrap();
    let config = alone(dir.path());
    let old = start_app(config.clone(), Notes::<false>::default()).unwrap();
    assert_eq!(old.propose(&Short { text: "kept".to_owned() }, patient()).unwrap(), 1);
    drop(old);
    let new = start_app(config.clone(), Notes::<true>::default()).unwrap();
    let why = new.query(&(), patient()).unwrap_err().message;
    for part in
        ["command ", " of the log cannot be read by this code", "missing field `memo`", "serde(default)"]
    {
        assert!(why.contains(part), "{part}: {why}");
    }
    drop(new);
    let old = start_app(config, Notes::<false>::default()).unwrap();
    assert_eq!(old.query(&(), patient()).unwrap(), ["kept"]);
}

/// Cannot be read without a field that is not always written.
#[derive(Default, Serialize, Deserialize)]
struct VersionedList {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lines: Vec<String>,
    pages: u32,
}

impl App for VersionedList {
    const NAME: &'static str = "diary";
    /// A line, or `None` for a new page.
    type Command = Option<String>;
    type Answer = ();
    type Question = ();
    type Reply = (u32, usize);

    fn apply(&mut self, line: Option<String>) {
        match line {
            Some(line) => self.lines.push(line),
            None => (self.lines, self.pages) = (Vec::new(), self.pages + 1),
        }
    }

    fn query(&self, (): ()) -> (u32, usize) {
        (self.pages, self.lines.len())
    }
}

#[test]
fn a_snapshot_that_cannot_be_read_does_not_replace_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let config = alone(dir.path());
    let start = start_app;
    let node = start(config.clone(), VersionedList::default()).unwrap();
    node.propose(&None, patient()).unwrap();
    let refused = node.node().snapshot(patient()).unwrap_err();
    assert_eq!(refused.code, FailureCode::Conflict, "{refused}");
    for part in ["the state of diary", "missing field `lines`", "serde(default)"] {
        assert!(refused.message.contains(part), "{refused}");
    }
    drop(node);
    let node = start(config.clone(), VersionedList::default()).unwrap();
    assert_eq!(node.query(&(), patient()).unwrap(), (1, 0));
    node.propose(&Some("a line".to_owned()), patient()).unwrap();
    node.node().snapshot(patient()).unwrap();
    drop(node);
    assert_eq!(start(config, VersionedList::default()).unwrap().query(&(), patient()).unwrap(), (1, 1));
}

/// Fails in every way in which only the caller may notice.
#[derive(Default, Serialize, Deserialize)]
struct PanickingApp(u32);

impl App for PanickingApp {
    const NAME: &'static str = "fragile";
    type Command = u32;
    /// JSON has no such keys.
    type Answer = BTreeMap<(u32, u32), u32>;
    type Question = usize;
    type Reply = BTreeMap<(u32, u32), u32>;

    fn apply(&mut self, add: u32) -> Self::Answer {
        self.0 += add;
        (0..add).map(|n| ((n, n), self.0)).collect()
    }

    fn query(&self, at: usize) -> Self::Reply {
        let sizes = [0, 1];
        (0..sizes[at]).map(|n| ((n, n), self.0)).collect()
    }
}

#[test]
fn a_bad_query_or_result_stops_no_node() {
    let node = start_app(Config::for_tests(NodeId::new("a").unwrap()), PanickingApp::default()).unwrap();
    assert_eq!(node.propose(&0, patient()).unwrap(), BTreeMap::new());
    for (query, why) in [(1, "cannot be encoded as JSON"), (2, "index out of bounds")] {
        let failed = node.query(&query, patient()).unwrap_err();
        assert_eq!(failed.code, FailureCode::BadRequest, "{failed}");
        assert!(failed.message.contains(why), "{failed}");
    }
    let applied = node.propose(&3, patient()).unwrap_err();
    assert!(applied.maybe_happened() && applied.message.contains("was applied"), "{applied}");
    assert_eq!((applied.code, applied.is_retryable()), (FailureCode::ResultLost, false));
    assert_eq!(node.query(&0, patient()).unwrap(), BTreeMap::new());
    let endpoints = vec![node.node().inner().config().advertised()];
    let client = AppClient::<Sum>::new(ClientConfig { endpoints, ..ClientConfig::default() }).unwrap();
    let applied = client.propose(&0, patient()).unwrap_err();
    assert!(applied.maybe_happened() && applied.message.contains("has another type"), "{applied}");
}

/// A state machine that panics on queries.
struct UnresponsiveMachine;

impl StateMachine for UnresponsiveMachine {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        batch.iter().map(|committed| committed.command.clone()).collect()
    }

    fn query(&self, _: &Bytes) -> Bytes {
        panic!("it says nothing")
    }
}

#[test]
fn any_state_machine_may_fail_a_query() {
    let config = Config::for_tests(NodeId::new("a").unwrap());
    let node = NodeBuilder::new(config)
        .start_blocking(Machine::new("mute", UnresponsiveMachine), patient())
        .unwrap();
    let failed = node.store().with_timeout(TIMEOUT).query(None, Bytes::new()).unwrap_err();
    assert_eq!(failed.code, FailureCode::BadRequest);
    assert!(failed.message.contains("mute could not answer: it says nothing"), "{failed}");
    assert_eq!(node.store().with_timeout(TIMEOUT).propose(None, Bytes::from_static(b"x")).unwrap(), "x");
}

#[test]
fn a_command_of_the_store_cannot_be_put_into_the_log_of_a_state_machine() {
    let dir = tempfile::tempdir().unwrap();
    let config = cluster(&["a", "b"], dir.path()).remove(0);
    let node = start_app(config, Sum::default()).unwrap();
    let command = raft_core::entry::Command { session: None, data: Bytes::from_static(b"x") };
    let entry = raft_core::entry::Entry {
        index: LogIndex(1),
        term: Term(1),
        payload: raft_core::entry::Payload::Command(command),
    };
    let request = AppendEntries {
        term: Term(1),
        prev_log_index: LogIndex(0),
        prev_log_term: Term(0),
        entries: vec![entry],
        leader_commit: LogIndex(1),
        round: Round(0),
    };
    let inner = node.node().inner();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let refused = runtime.block_on(inner.append_entries(NodeId::new("b").unwrap(), request)).unwrap_err();
    assert_matches!(refused, RequestError::OtherStateMachine { .. });
}

#[test]
fn nodes_with_another_state_machine_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let configs = cluster(&["a", "b"], dir.path());
    let sum = start_app(configs[0].clone(), Sum::default()).unwrap();
    let store =
        NodeBuilder::new(configs[1].clone()).start_blocking(Machine::store(), Call::default()).unwrap();
    until("both say so", || {
        explain_json(&store.store()).contains("the state machine sum")
            && explain_json(&sum.node().store()).contains("the key-value store")
    });
    let propose = store.store().with_timeout(TIMEOUT).propose(None, Bytes::new()).unwrap_err();
    assert_eq!(propose.code, FailureCode::OtherStateMachine);
}

fn alone(dir: &Path) -> Config {
    cluster(&["a"], dir).remove(0)
}

#[test]
fn a_data_directory_belongs_to_one_state_machine() {
    let dir = tempfile::tempdir().unwrap();
    let config = alone(dir.path());
    let sum = start_app(config.clone(), Sum::default()).unwrap();
    assert_eq!(sum.propose(&1, patient()).unwrap(), Ok(1));
    drop(sum);
    let refused =
        NodeBuilder::new(config.clone()).start_blocking(Machine::store(), Call::default()).unwrap_err();
    assert_eq!(refused.code, FailureCode::DataDirectory);
    let other = Machine::from(Sum::default()).named("total");
    let refused = NodeBuilder::new(config).start_blocking(other, patient()).unwrap_err();
    assert!(refused.message.contains("the log belongs to the state machine sum"), "{refused}");
}

#[test]
fn a_panic_names_the_command_and_the_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let node =
        NodeBuilder::new(alone(dir.path())).start_blocking(Machine::from(Sum::default()), patient()).unwrap();
    assert_eq!(
        node.store().with_timeout(TIMEOUT).propose(None, Bytes::from_static(b"1")).unwrap(),
        r#"{"Ok":1}"#
    );
    assert!(node.store().with_timeout(TIMEOUT).propose(None, Bytes::from_static(b"666")).is_err());
    let text = || node.store().with_timeout(TIMEOUT).query(None, Bytes::from_static(b"null")).unwrap_err();
    until("the node fails", || {
        node.store().with_timeout(TIMEOUT).query(None, Bytes::from_static(b"null")).is_err()
    });
    let message = text().message;
    for part in ["the state machine sum panicked", "a bad number", "restart every node with it"] {
        assert!(message.contains(part), "{part}: {message}");
    }
    assert_eq!(
        node.store().with_timeout(TIMEOUT).propose(None, Bytes::from_static(b"1")).unwrap_err().message,
        message
    );
    assert!(node.inner().is_running() && node.inner().has_failed_object());
    assert!(node.ready(patient()).is_err());
    assert!(explain_json(&node.store()).contains("object_failed"));
    node.store().with_timeout(TIMEOUT).set("the store", raft_core::kv::Value::Json("1".into())).unwrap();
}

/// Takes longer than an election timeout for each batch.
struct Slow(u64);

impl Hosted for Slow {
    fn name(&self) -> String {
        "slow".to_owned()
    }

    fn version(&self) -> u32 {
        1
    }

    fn apply(&mut self, batch: &[Committed<'_>]) -> Result<Vec<Bytes>, String> {
        std::thread::sleep(Duration::from_millis(1500));
        self.0 += batch.len() as u64;
        Ok(batch.iter().map(|_| Bytes::from(self.0.to_string())).collect())
    }

    fn query(&mut self, _: &Bytes) -> Result<Bytes, String> {
        Ok(self.0.to_string().into())
    }

    fn snapshot(&mut self) -> Result<Bytes, String> {
        Ok(self.0.to_string().into())
    }

    fn restore(&mut self, snapshot: &Bytes) -> Result<(), String> {
        let text = std::str::from_utf8(snapshot).map_err(|error| error.to_string())?;
        self.0 = text.parse().map_err(|error| format!("{text:?} is no number: {error}"))?;
        Ok(())
    }

    fn run_version(&mut self, _: u32) -> Result<(), String> {
        Ok(())
    }
}

#[test]
fn a_leader_keeps_leading_while_its_state_machine_is_busy() {
    let dir = tempfile::tempdir().unwrap();
    let configs = cluster(&["a", "b", "c"], dir.path());
    let start = |config: &Config| {
        NodeBuilder::new(config.clone())
            .start_blocking(Box::new(Slow(0)) as Box<dyn Hosted>, patient())
            .unwrap()
    };
    let nodes: Vec<Node> = configs.iter().map(start).collect();
    nodes[0].store().with_timeout(TIMEOUT).propose(None, Bytes::new()).unwrap();
    let leads = || -> (u64, Option<String>) {
        let status: serde_json::Value = serde_json::from_str(&status_json(&nodes[0].store())).unwrap();
        (status["term"].as_u64().unwrap(), status["leader_id"].as_str().map(ToOwned::to_owned))
    };
    let before = leads();
    assert_eq!(nodes[1].store().with_timeout(TIMEOUT).propose(None, Bytes::new()).unwrap(), "2");
    assert_eq!(nodes[2].store().with_timeout(TIMEOUT).query(None, Bytes::new()).unwrap(), "2");
    assert!(nodes[0].snapshot(patient()).unwrap().bytes > 0);
    assert_eq!(leads(), before);
}

#[test]
fn a_test_needs_no_port_and_no_directory() {
    let first = Config::for_tests(NodeId::new("a").unwrap());
    let first = start_app(first, Sum::default()).unwrap();
    let address = first.node().inner().config().advertised();
    assert!(!address.ends_with(":0"), "{address}");
    assert_eq!(first.propose(&1, patient()).unwrap(), Ok(1));
    let second = Config::for_tests(NodeId::new("b").unwrap());
    let second = Config { join: vec![address], peers: BTreeMap::new(), ..second };
    let second = start_app(second, Sum::default()).unwrap();
    assert_eq!(second.propose(&1, patient()).unwrap(), Ok(2));
    let endpoints = vec![second.node().inner().config().advertised()];
    let client = AppClient::<Sum>::new(ClientConfig { endpoints, ..ClientConfig::default() }).unwrap();
    assert_eq!(client.propose(&1, patient()).unwrap(), Ok(3));
    assert_eq!(client.query(&(), patient()).unwrap(), (3, 0));
    let refused =
        client.client().store().with_timeout(TIMEOUT).propose(None, Bytes::from_static(b"{}")).unwrap_err();
    assert_eq!(refused.code, FailureCode::BadRequest);
    assert!(refused.message.contains("the command cannot be read"), "{refused}");
    let mut leadership = first.node().leadership();
    let now = leadership.next().unwrap();
    assert!(now.is_leader && now.leader_id == Some(NodeId::new("a").unwrap()), "{now:?}");
    let address = second.node().inner().config().advertised();
    let held = first.node().promote_member("b", patient()).unwrap_err();
    assert_eq!(held.code, FailureCode::Conflict);
    assert!(held.message.contains("restart a with") && held.message.contains(&address), "{held}");
    first.node().remove_member("b", false, patient()).unwrap();
    let replaces = Some("a".to_owned());
    let successor = NewMember { node_id: "b".to_owned(), address, replaces, ..Default::default() };
    first.node().add_member(&successor, patient()).unwrap();
    assert!(leadership.any(|now| !now.is_leader));
    assert!(second.node().leadership().any(|now| now.is_leader));
}
