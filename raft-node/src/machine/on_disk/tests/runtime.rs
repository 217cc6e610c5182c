//! Every callback can wait for a timer of the tokio runtime, as async storage libraries do.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft_fork::sync::Mutex;
use tempfile::TempDir;
use tokio::runtime::Handle;

use super::until;
use crate::NodeBuilder;
use crate::blocking::{self, Administration, Call};
use crate::machine::tests::cluster;
use crate::machine::{Committed, CopyTask, Machine, OnDisk};
use crate::node::WriteOptions;
use crate::settings::config::Config;

const TIMEOUT: Duration = Duration::from_secs(30);
const CALL: Call<'_> = Call { timeout: Some(TIMEOUT), consistency: None, interrupted: None };

/// The callbacks that have completed.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Vec<&'static str>>>);

impl Calls {
    fn complete(&self, name: &'static str) {
        Handle::current().block_on(async { tokio::time::sleep(Duration::from_millis(1)).await });
        self.0.lock().push(name);
    }

    fn end_with(&self, names: &[&str]) -> bool {
        self.0.lock().ends_with(names)
    }
}

struct AsyncStorage {
    file: PathBuf,
    calls: Calls,
}

impl OnDisk for AsyncStorage {
    fn open(&mut self, folder: &Path) -> Result<Option<String>, String> {
        self.calls.complete("open");
        self.file = folder.join("mark");
        Ok(fs::read_to_string(&self.file).ok())
    }

    fn apply(&mut self, batch: &[Committed<'_>]) -> Result<Vec<Bytes>, String> {
        self.calls.complete("apply");
        Ok(vec![Bytes::new(); batch.len()])
    }

    fn query(&mut self, _: &Bytes) -> Result<Bytes, String> {
        self.calls.complete("query");
        Ok(Bytes::new())
    }

    fn save(&mut self, mark: &str) -> Result<(), String> {
        self.calls.complete("save");
        fs::write(&self.file, mark).map_err(|error| error.to_string())
    }

    fn copy(&mut self, folder: PathBuf) -> CopyTask {
        self.calls.complete("copy");
        let (file, calls) = (self.file.clone(), self.calls.clone());
        Box::new(move || {
            calls.complete("copy task");
            fs::copy(file, folder.join("mark")).map(drop).map_err(|error| error.to_string())
        })
    }

    fn close(&mut self) {
        self.calls.complete("close");
    }

    fn run_version(&mut self, _: u32) -> Result<(), String> {
        self.calls.complete("run_version");
        Ok(())
    }
}

impl Drop for AsyncStorage {
    fn drop(&mut self) {
        self.calls.complete("drop");
    }
}

struct Host {
    dir: TempDir,
    config: Config,
    calls: Calls,
}

impl Host {
    fn new() -> Host {
        let dir = tempfile::tempdir().unwrap();
        let config = Config { request_timeout: TIMEOUT, ..cluster(&["a"], dir.path()).remove(0) };
        Host { dir, config, calls: Calls::default() }
    }

    fn machine(&self) -> Machine {
        let storage = AsyncStorage { file: PathBuf::new(), calls: self.calls.clone() };
        Machine::store().and(Machine::on_disk("it", storage)).with_version(2)
    }

    /// Starts a node outside any runtime, and applies a command.
    fn start_blocking(&self) -> blocking::Node {
        let node = NodeBuilder::new(self.config.clone()).start_blocking(self.machine(), CALL).unwrap();
        node.store().with_timeout(TIMEOUT).propose(Some("it"), Bytes::new()).unwrap();
        node
    }

    /// Starts a node in the caller's runtime, and applies a command.
    async fn start(&self) -> crate::Node {
        let node = NodeBuilder::new(self.config.clone()).start(self.machine()).unwrap();
        node.store().propose(Some("it"), Bytes::new()).await.unwrap();
        node
    }

    #[track_caller]
    fn assert_saved_at_stop(&self) {
        assert!(self.calls.end_with(&["apply", "save", "close", "drop"]), "{:?}", self.calls.0.lock());
    }
}

#[test]
fn a_blocking_node_runs_every_callback_in_a_runtime() {
    let host = Host::new();
    let node = host.start_blocking();
    node.store().with_timeout(TIMEOUT).query(Some("it"), Bytes::new()).unwrap();
    node.snapshot(CALL).unwrap();
    node.store().with_timeout(TIMEOUT).propose(Some("it"), Bytes::new()).unwrap();
    node.stop(CALL).unwrap();
    host.assert_saved_at_stop();
    let all = ["open", "run_version", "apply", "query", "save", "copy", "copy task", "close", "drop"];
    assert_eq!(host.calls.0.lock().iter().copied().collect::<BTreeSet<_>>(), BTreeSet::from(all));

    // The node's thread waits while a snapshot replaces the files.
    fs::remove_dir_all(host.dir.path().join("a/database-it/current")).unwrap();
    drop(host.start_blocking());
    host.assert_saved_at_stop();
}

async fn stop_async_nodes() {
    let host = Host::new();
    let node = host.start().await;
    node.snapshot(None).await.unwrap();
    node.store().propose(Some("it"), Bytes::new()).await.unwrap();
    node.stop().await;
    host.assert_saved_at_stop();

    let host = Host::new();
    let node = host.start().await;
    node.remove_object("it", WriteOptions::default()).await.unwrap();
    node.stop().await;
    assert!(host.calls.end_with(&["close", "drop"]));
}

#[tokio::test]
async fn a_stop_uses_the_callers_single_thread() {
    stop_async_nodes().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_stop_uses_the_callers_workers() {
    stop_async_nodes().await;
}

#[test]
fn a_start_that_fails_drops_the_object_in_a_runtime() {
    let host = Host::new();
    let _occupied = TcpListener::bind(host.config.advertised()).unwrap();
    NodeBuilder::new(host.config.clone()).start_blocking(host.machine(), CALL).unwrap_err();
    until("the object is dropped", || host.calls.end_with(&["drop"]));
}
