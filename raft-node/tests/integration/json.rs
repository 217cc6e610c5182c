//! Tests typed writes and reads.

use std::collections::BTreeMap;

use raft_node::blocking::{Call, JsonStore, Node};
use raft_node::client::Client;

use crate::common::{client_config, solo};

#[test]
fn values_round_trip_and_errors_name_the_key() {
    let node = Node::start(solo("solo")).unwrap();
    node.ready(Call::default()).unwrap();
    assert_eq!(node.get_json::<u8>("k").unwrap(), None);
    node.set_json("k", [1, 2]).unwrap();

    let error = node.set_json("k", BTreeMap::from([((1, 2), 3)])).unwrap_err().to_string();
    assert!(error.contains("cannot serialize the value of \"k\""), "{error}");
    let error = node.get_json::<bool>("k").unwrap_err().to_string();
    assert!(error.contains("\"k\" as bool"), "{error}");

    let endpoints = vec![node.inner().listens_on().to_string()];
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let client = Client::new(client_config(endpoints)).unwrap();
        assert_eq!(client.get_json("k").await.unwrap(), Some(vec![1, 2]));
        client.set_json("k", "text").await.unwrap();
    });
    assert_eq!(node.get_json("k").unwrap(), Some("text".to_owned()));
}
