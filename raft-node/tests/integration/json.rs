//! Tests typed writes and reads.

use std::collections::BTreeMap;

use raft_node::blocking::Call;
use raft_node::client::Client;
use raft_node::store::Json;

use crate::common::{client_config, solo};
use raft_node::NodeBuilder;
use raft_node::machine::Machine;

#[test]
fn values_round_trip_and_errors_name_the_key_or_the_type() {
    let node = NodeBuilder::new(solo("solo")).start_blocking(Machine::store(), Call::default()).unwrap();
    node.ready(Call::default()).unwrap();
    let store = node.store();
    assert_eq!(store.get_json::<u8>("k").unwrap(), None);
    store.set("k", Json([1, 2])).unwrap();

    let error = store.set("k", Json(BTreeMap::from([((1, 2), 3)]))).unwrap_err().to_string();
    assert!(error.contains("cannot serialize") && error.contains("BTreeMap"), "{error}");
    let error = store.get_json::<bool>("k").unwrap_err().to_string();
    assert!(error.contains("\"k\" as bool"), "{error}");

    let endpoints = vec![node.inner().listens_on().to_string()];
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let client = Client::new(client_config(endpoints)).unwrap();
        assert_eq!(client.store().get_json("k").await.unwrap(), Some(vec![1, 2]));
        client.store().set("k", Json("text")).await.unwrap();
    });
    assert_eq!(store.get_json("k").unwrap(), Some("text".to_owned()));
}
