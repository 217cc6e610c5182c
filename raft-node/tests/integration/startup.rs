//! A node with an object that is started outside a runtime.

use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_node::Config;
use raft_node::NodeBuilder;
use raft_node::blocking::Call;
use raft_node::machine::{Committed, Machine, StateMachine};

const TIMEOUT: Duration = Duration::from_mins(1);

struct Spawner(std::sync::mpsc::Sender<()>);

impl StateMachine for Spawner {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        let done = self.0.clone();
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(1)).await;
            done.send(())
        });
        vec![Bytes::new(); batch.len()]
    }

    fn query(&self, query: &Bytes) -> Bytes {
        query.clone()
    }
}

#[test]
fn an_object_becomes_ready_and_can_spawn_tasks() {
    let (done, has_run) = std::sync::mpsc::channel();
    let (config, machine) = (Config::for_tests("a".parse().unwrap()), Machine::new("spawner", Spawner(done)));
    let node = NodeBuilder::new(config).start_blocking(machine, Call::default()).unwrap();
    let (store, began) = (node.store().with_timeout(TIMEOUT), Instant::now());
    while !store.readiness().unwrap().unwrap().complete {
        assert!(began.elapsed() < TIMEOUT);
        std::thread::sleep(Duration::from_millis(5));
    }
    assert_eq!(store.readiness().unwrap().unwrap().objects["spawner"].migration, "done");
    store.propose(None, Bytes::from_static(b"spawn")).unwrap();
    has_run.recv_timeout(TIMEOUT).unwrap();
}
