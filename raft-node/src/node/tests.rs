use std::assert_matches;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use raft_core::consensus::Timing;
use raft_core::kv::Store;
use raft_core::state_machine::{Committed, StateMachine};
use raft_core::types::{Level, NodeId};

use super::{Key, Node, ReadOptions, Value, WriteOptions};
use crate::NodeBuilder;
use crate::api::error::RequestError;
use crate::machine::{Machine, MachineSet};
use crate::record::{RecordingSelector, ReplayError, ReplayStep, replay, replay_on};
use crate::settings::config::{Config, Storage};

/// A store that panics when it applies a certain value.
struct PanickingStore(Store);

impl StateMachine for PanickingStore {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        let is_bad = |entry: &Committed<'_>| entry.command.windows(4).any(|part| part == b"boom");
        assert!(!batch.iter().any(is_bad), "it blew up");
        self.0.apply(batch)
    }

    fn query(&self, query: &Bytes) -> Bytes {
        self.0.query(query)
    }

    fn level_raised(&mut self, level: Level) {
        self.0.level_raised(level);
    }

    fn digest(&self) -> u64 {
        self.0.digest()
    }
}

pub(super) fn alone(storage: Storage) -> Config {
    let port = crate::testing::reserve_port();
    let id = NodeId::new("n1").unwrap();
    let peers = BTreeMap::from([(id.clone(), format!("127.0.0.1:{port}"))]);
    Config { peers, storage, ..Config::new(id, port) }
}

async fn set(node: &Node, value: &str) -> Result<(), RequestError> {
    let value = Value::Json(format!("{value:?}").into());
    let options = WriteOptions { timeout: Some(Duration::from_secs(20)), ..WriteOptions::default() };
    node.as_root().set_key(Key::new("k").unwrap(), value, options).await.map(drop)
}

#[tokio::test]
async fn invalid_json_in_a_json_value_is_refused() {
    let node = NodeBuilder::new(alone(Storage::Ephemeral)).start(Machine::store()).unwrap();
    set(&node, "good").await.unwrap();
    let root = node.as_root();
    let item = || root.get_key(Key::new("k").unwrap(), ReadOptions::default());
    let before = item().await.unwrap();
    for (text, why) in [
        (&b"not json {"[..], "is not JSON"),
        (b"", "is not JSON"),
        (b"1,\"k2\":2", "is not JSON"),
        (b"\"\xff\"", "is not JSON"),
        (b"\"\\ud800\"", "surrogate"),
    ] {
        let value = Value::Json(Bytes::from_static(text));
        let refused =
            node.as_root().set_key(Key::new("k").unwrap(), value, WriteOptions::default()).await.unwrap_err();
        let RequestError::Invalid(detail) = refused else { panic!("{refused:?}") };
        assert!(detail.starts_with("the value ") && detail.contains(why), "{detail}");
    }
    assert_eq!(item().await.unwrap(), before);
    node.stop().await;
    node.join_threads().await;
}

#[tokio::test]
async fn a_stopped_node_has_not_failed() {
    let node = NodeBuilder::new(alone(Storage::Ephemeral)).start(Machine::store()).unwrap();
    set(&node, "good").await.unwrap();
    node.stop().await;
    node.join_threads().await;
    let status = node.status().await;
    assert_eq!((status.failed, status.problems[0].code), (None, "stopping"));
    let explanation = node.explain().await;
    assert_eq!((explanation.ok, explanation.summary.as_str()), (false, "This node is shutting down"));
}

#[tokio::test]
async fn a_lone_node_on_port_0_takes_writes_without_an_election_timeout() {
    let long = Duration::from_secs(30);
    let timing = Timing { election_timeout_min: long, election_timeout_max: 2 * long, ..Timing::default() };
    let node = NodeBuilder::new(Config { timing, ..Config::for_tests(NodeId::new("n1").unwrap()) })
        .start(Machine::store())
        .unwrap();
    set(&node, "good").await.unwrap();
    node.stop().await;
    node.join_threads().await;
}

#[tokio::test]
async fn a_new_cluster_does_not_ask_for_an_upgrade() {
    let grant = async |node: Node, millis| {
        let options =
            WriteOptions { timeout: Some(Duration::from_millis(millis)), ..WriteOptions::default() };
        let granted = node.as_root().create_lease(None, Duration::from_secs(1), options).await;
        node.stop().await;
        node.join_threads().await;
        granted
    };
    // The time is up before a second attempt.
    for _ in 0..20 {
        let granted = grant(
            NodeBuilder::new(Config::for_tests(NodeId::new("n1").unwrap())).start(Machine::store()).unwrap(),
            15,
        )
        .await;
        assert!(!matches!(granted, Err(RequestError::LevelTooLow(_))), "{granted:?}");
    }
    // The wait for the first leader takes longer than that for a level may.
    let late = Duration::from_millis(2100);
    let timing =
        Timing { election_timeout_min: late, election_timeout_max: late + late / 10, ..Timing::default() };
    grant(
        NodeBuilder::new(Config { timing, ..alone(Storage::Ephemeral) }).start(Machine::store()).unwrap(),
        20_000,
    )
    .await
    .unwrap();
}

/// A call that gets the answers for others may never be polled again.
#[tokio::test]
async fn a_suspended_call_delays_no_other() {
    let node =
        NodeBuilder::new(Config::for_tests(NodeId::new("n1").unwrap())).start(Machine::store()).unwrap();
    set(&node, "good").await.unwrap();
    let get =
        || async { node.as_root().get_key(Key::new("k").unwrap(), ReadOptions::default()).await.map(drop) };
    for round in 0..20 {
        let call = |_| if round % 2 == 0 { set(&node, "good").boxed() } else { get().boxed() };
        let mut calls: Vec<_> = (0..50).map(call).collect();
        calls.retain_mut(|call| call.now_or_never().is_none());
        let _left_alone: Vec<_> = calls.drain(..calls.len().saturating_sub(1)).collect();
        for last in calls {
            tokio::time::timeout(Duration::from_secs(20), last).await.unwrap().unwrap();
        }
    }
    node.stop().await;
    node.join_threads().await;
}

/// Returns a node whose replica has panicked, and the index that it applied last.
async fn broken_down(storage: Storage) -> (Node, u64) {
    let node = crate::NodeBuilder::new(alone(storage))
        .start_machines(MachineSet::new(PanickingStore(Store::new()), Machine::store()))
        .unwrap();
    for _ in 0..10 {
        set(&node, "good").await.unwrap();
    }
    let applied = node.status().await.last_applied.0;
    let unknown = set(&node, "boom").await.unwrap_err();
    let RequestError::FailedMeanwhile { reason } = unknown else { panic!("{unknown}") };
    assert!(reason.contains("it blew up"), "{reason}");
    let failure = node.stopped().await.unwrap_err().to_string();
    assert!(failure.contains("it blew up"), "{failure}");
    (node, applied)
}

async fn fetch(node: &Node, file: &Path) {
    let mut recording = node.recording().await.unwrap();
    let mut bytes = Vec::new();
    while let Some(some) = recording.next().await.unwrap() {
        bytes.extend(some);
    }
    std::fs::write(file, bytes).unwrap();
}

/// Replays the recording twice. With the defective store, the replica panics at the last event again. With a
/// sound store it does not, and the replay reports the difference.
fn assert_tells_of_the_end(file: &Path, applied: u64) {
    let mut steps = Vec::<String>::new();
    let mut on_step = |_, reported: ReplayStep<'_>| steps.push(reported.to_string());
    let again = replay_on(
        file,
        RecordingSelector::Current,
        &mut || Box::new(PanickingStore(Store::new())),
        &mut on_step,
    )
    .unwrap_err();
    let ReplayError::BrokeDown { as_recorded: true, reason, .. } = again else { panic!("{again}") };
    assert!(reason.contains("it blew up"), "{reason}");
    let done = format!("is done at {applied}");
    assert!(steps.iter().any(|line| line.ends_with(&done)), "{steps:#?}");
    assert!(steps.iter().any(|line| line.contains("the replica crashed")), "{steps:#?}");
    // The effects of the last event are missing, because the replica panicked before it finished.
    assert!(!steps.last().unwrap().starts_with(' '), "{steps:#?}");
    let mended = replay(file, RecordingSelector::Current, &mut |_, _| {}).unwrap_err();
    assert_matches!(&mended, ReplayError::Differs(why) if why.to_string().contains("crashed here"));
}

#[tokio::test]
async fn a_replica_that_panics_saves_its_recording() {
    let directory = tempfile::tempdir().unwrap();
    let (node, applied) = broken_down(Storage::Directory(directory.path().to_owned())).await;
    let is_saved = |path: &std::path::PathBuf| path.to_string_lossy().contains("/failed-");
    let files = std::fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().path());
    let saved: Vec<_> = files.filter(is_saved).collect();
    assert_eq!(saved.len(), 1);
    assert_tells_of_the_end(&saved[0], applied);
    assert_tells_of_the_end(directory.path(), applied);
    node.stop().await;
    node.join_threads().await;
}

#[tokio::test]
async fn a_failed_node_reports_its_failure_and_serves_its_recording() {
    let (node, applied) = broken_down(Storage::Ephemeral).await;
    let failed = |error: RequestError| {
        let RequestError::Failed { reason } = error else { return false };
        reason.contains("it blew up")
    };
    assert!(failed(set(&node, "good").await.unwrap_err()));
    assert!(failed(
        node.as_root().get_key(Key::new("k").unwrap(), ReadOptions::default()).await.unwrap_err()
    ));
    assert!(node.status().await.failed.unwrap().contains("it blew up"));
    assert!(!node.explain().await.ok);
    let file = tempfile::NamedTempFile::new().unwrap();
    fetch(&node, file.path()).await;
    assert_tells_of_the_end(file.path(), applied);
    node.stop().await;
    node.join_threads().await;
}

#[tokio::test]
async fn a_replay_that_panics_reports_the_time() {
    let directory = tempfile::tempdir().unwrap();
    let node = NodeBuilder::new(alone(Storage::Directory(directory.path().to_owned())))
        .start(Machine::store())
        .unwrap();
    set(&node, "good").await.unwrap();
    let path = node.save_recording().await.unwrap();
    let mut lines = 0;
    let error = replay(&path, RecordingSelector::Current, &mut |_, reported| {
        lines += 1;
        assert!(!reported.to_string().contains("becomes Leader"), "as a failed assertion would");
    });
    let Err(ReplayError::BrokeDown { as_recorded: false, reason, .. }) = error else { panic!("{error:?}") };
    assert!(reason.contains("as a failed"), "{reason}");
    assert!(lines > 3);
    node.stop().await;
    node.join_threads().await;
}
