//! Three nodes compare their states on disk, after deployments that change `apply` or the digest.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use raft_core::types::LogIndex;
use tempfile::TempDir;

use super::until;
use crate::NodeBuilder;
use crate::blocking::tests::explain_json;
use crate::blocking::{Administration, Call, Node};
use crate::machine::tests::cluster;
use crate::machine::{Committed, CopyTask, Machine, OnDisk};
use crate::node::RequestError;
use crate::settings::config::Config;

const TIMEOUT: Duration = Duration::from_secs(30);
const CALL: Call<'_> = Call { timeout: Some(TIMEOUT), consistency: None, interrupted: None };

/// What a deployment can change.
#[derive(Clone, Copy)]
struct Code {
    version: u32,
    /// What a command adds. No result shows it.
    increment: u64,
    digest: fn(u64) -> Option<u64>,
}

const ORIGINAL: Code = Code { version: 1, increment: 1, digest: Some };
const CHANGED: Code = Code { increment: 10, ..ORIGINAL };

struct Total {
    code: Code,
    file: PathBuf,
    total: u64,
    copied: u64,
}

impl OnDisk for Total {
    fn open(&mut self, folder: &Path) -> Result<Option<String>, String> {
        self.file = folder.join("total");
        let mark;
        (self.total, mark) =
            fs::read(&self.file).map_or((0, None), |it| serde_json::from_slice(&it).unwrap());
        Ok(mark)
    }

    fn apply(&mut self, batch: &[Committed<'_>]) -> Result<Vec<Bytes>, String> {
        self.total += self.code.increment * batch.len() as u64;
        Ok(vec![Bytes::new(); batch.len()])
    }

    fn query(&mut self, _: &Bytes) -> Result<Bytes, String> {
        Ok(self.total.to_string().into())
    }

    fn save(&mut self, mark: &str) -> Result<(), String> {
        fs::write(&self.file, serde_json::to_vec(&(self.total, mark)).unwrap()).map_err(|it| it.to_string())
    }

    fn copy(&mut self, folder: PathBuf) -> CopyTask {
        self.copied = self.total;
        let file = self.file.clone();
        Box::new(move || fs::copy(file, folder.join("total")).map(drop).map_err(|error| error.to_string()))
    }

    fn digest_of_copy(&self) -> Option<u64> {
        (self.code.digest)(self.copied)
    }
}

struct Cluster {
    nodes: Vec<Node>,
    configs: Vec<Config>,
    _dir: TempDir,
}

fn start(config: &Config, code: Code) -> Node {
    let total = Total { code, file: PathBuf::new(), total: 0, copied: 0 };
    let machine = Machine::on_disk("total", total).with_version(code.version);
    NodeBuilder::new(config.clone()).start_blocking(machine, CALL).unwrap()
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

impl Cluster {
    fn start(code: Code) -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        let configs = cluster(&["a", "b", "c"], dir.path());
        let nodes = configs.iter().map(|config| start(config, code)).collect();
        let cluster = Cluster { nodes, configs, _dir: dir };
        assert_eq!(cluster.add(), [1; 3]);
        cluster
    }

    fn deploy(&mut self, at: usize, code: Code) {
        self.nodes[at].stop(CALL).unwrap();
        self.nodes[at] = start(&self.configs[at], code);
        self.nodes[at].ready(CALL).unwrap();
    }

    /// Applies a command, and returns the totals.
    fn add(&self) -> Vec<u64> {
        self.nodes[0].store().with_timeout(TIMEOUT).propose(None, Bytes::new()).unwrap();
        self.totals()
    }

    fn totals(&self) -> Vec<u64> {
        let total = |node: &Node| {
            serde_json::from_slice(&node.store().with_timeout(TIMEOUT).query(None, Bytes::new()).unwrap())
                .unwrap()
        };
        self.nodes.iter().map(total).collect()
    }

    /// Returns once all nodes have the same snapshot. A node that is busy with the previous one skips it.
    fn snapshot(&self) {
        until("all nodes have the same snapshot", || {
            let index = LogIndex(self.nodes[0].snapshot(CALL).unwrap().index);
            self.nodes.iter().all(|node| block_on(node.inner().has_snapshot(index)).unwrap().index == index)
        });
    }

    fn reports(&self, at: usize, code: &str) -> bool {
        explain_json(&self.nodes[at].store()).contains(code)
    }

    /// Returns how many replicas were replaced.
    fn repair_from(&self, at: usize, timeout: Option<Duration>) -> Result<usize, RequestError> {
        Ok(block_on(self.nodes[at].inner().repair_object("total", timeout))?.replaced.len())
    }

    #[track_caller]
    fn assert_no_difference(&self) {
        self.snapshot();
        for code in ["copies_differ", "object_failed", "replica_replaced"] {
            assert!(!(0..3).any(|at| self.reports(at, code)), "{code}");
        }
    }
}

#[test]
fn one_node_with_a_changed_apply_heals() {
    let mut cluster = Cluster::start(ORIGINAL);
    cluster.deploy(2, CHANGED);
    assert_eq!(cluster.add(), [2, 2, 11]);
    cluster.deploy(2, ORIGINAL);
    assert_eq!(cluster.totals(), [2, 2, 11]);
    until("it has healed", || {
        // A node that is halted or busy skips a snapshot.
        drop(cluster.nodes[0].snapshot(CALL));
        cluster.reports(2, "replica_replaced")
    });
    assert_eq!(cluster.totals(), [2; 3]);
    cluster.deploy(2, ORIGINAL);
    assert_eq!(cluster.add(), [3; 3]);
}

#[test]
fn a_changed_apply_on_all_nodes_is_reported_and_repaired() {
    let mut cluster = Cluster::start(ORIGINAL);
    for at in 0..3 {
        cluster.deploy(at, CHANGED);
        cluster.add();
    }
    cluster.snapshot();
    (0..3).for_each(|at| until("it is reported", || cluster.reports(at, "copies_differ")));
    assert_eq!(cluster.totals(), [31, 22, 13]);
    assert_eq!(cluster.repair_from(1, None), Ok(2));
    assert_eq!(cluster.totals(), [22; 3]);
    (0..3).for_each(|at| until("the report ends", || !cluster.reports(at, "copies_differ")));
    (0..3).for_each(|at| cluster.deploy(at, CHANGED));
    assert_eq!(cluster.add(), [32; 3]);
}

#[test]
fn a_deployment_that_adds_the_digest_reports_no_difference() {
    let mut cluster = Cluster::start(Code { digest: |_| None, ..ORIGINAL });
    for at in 0..3 {
        cluster.deploy(at, ORIGINAL);
        cluster.add();
        cluster.assert_no_difference();
    }
    assert_eq!(cluster.repair_from(0, None), Ok(0));
}

#[test]
fn a_version_that_changes_the_digest_reports_no_difference() {
    let mut cluster = Cluster::start(ORIGINAL);
    for at in 0..3 {
        cluster.deploy(at, Code { version: 2, digest: |total| Some(!total), ..ORIGINAL });
        cluster.add();
        cluster.assert_no_difference();
    }
    until("the new digests are compared", || cluster.repair_from(0, None) == Ok(0));
}

#[test]
fn a_digest_that_panics_halts_only_its_object() {
    let mut cluster = Cluster::start(ORIGINAL);
    cluster.deploy(2, Code { digest: |_| panic!("as planned"), ..ORIGINAL });
    until("it is halted, or has healed", || {
        drop(cluster.nodes[0].snapshot(CALL));
        assert!(cluster.nodes[2].inner().is_running());
        cluster.reports(2, "object_failed") || cluster.reports(2, "replica_replaced")
    });
}
