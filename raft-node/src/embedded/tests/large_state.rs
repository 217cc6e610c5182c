use std::collections::HashMap;
use std::time::Duration;

use raft_core::consensus::Timing;
use serde::{Deserialize, Serialize};

use crate::lock::LockOptions;
use crate::machine::App;
use crate::testing;

/// Each command adds this many rows.
#[derive(Default, Serialize, Deserialize)]
struct Rows(HashMap<u64, String>);

impl App for Rows {
    const NAME: &'static str = "rows";
    type Command = u64;
    type Answer = ();
    type Question = ();
    type Reply = usize;

    fn apply(&mut self, count: u64) {
        let first = self.0.len() as u64;
        self.0.extend((first..first + count).map(|key| (key, format!("{key:050}"))));
    }

    fn query(&self, (): ()) -> usize {
        self.0.len()
    }
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn a_snapshot_of_a_large_state_costs_no_election_and_no_lock() {
    let second = Duration::from_secs(1);
    let timing =
        Timing { election_timeout_min: second, election_timeout_max: 2 * second, ..Timing::default() };
    let nodes = testing::start_with(3, Rows::default, |config| config.timing = timing).await.unwrap();
    let leader = nodes[nodes.leader().await.unwrap()].with_timeout(600 * second);
    for _ in 0..50 {
        leader.propose(&10_000).await.unwrap();
    }
    let (store, term) = (leader.store(), leader.node().leader().term);
    let lock = store.lock("cron", LockOptions::default().ttl(3 * second)).await.unwrap();
    let write_rows = async {
        while leader.node().status().await.snapshot_index.0 == 0 {
            leader.propose(&1).await.unwrap();
            tokio::time::sleep(second / 20).await;
        }
    };
    let write_keys = async {
        while leader.node().status().await.snapshot_index.0 == 0 {
            store.with_timeout(3 * second).set("alive", true).await.unwrap();
            tokio::time::sleep(second / 20).await;
        }
    };
    let (snapshot, (), ()) = tokio::join!(leader.node().snapshot(Some(600 * second)), write_rows, write_keys);
    snapshot.unwrap();
    assert!(leader.query(&()).await.unwrap() >= 500_000);
    assert_eq!(leader.node().leader().term, term);
    lock.release().await.unwrap();
}
