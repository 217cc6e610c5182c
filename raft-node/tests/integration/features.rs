//! Tests what a node answers that was built without some features. In a normal build, they are there.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use raft_node::blocking::{Call, FailureCode};

use crate::common::solo;
use raft_node::NodeBuilder;
use raft_node::machine::Machine;

fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
    let mut result = String::new();
    stream.read_to_string(&mut result).unwrap();
    result
}

#[test]
fn a_node_works_without_its_optional_parts() {
    let config = solo("a");
    let node = NodeBuilder::new(config.clone()).start_blocking(Machine::store(), Call::default()).unwrap();
    node.store().set("name", 1).unwrap();
    let address = node.inner().config().advertised();
    let paths = ["/", "/dashboard/main.js", "/api/dashboard/contents", "/api/dashboard/leases"];
    for path in paths {
        let result = get(&address, path);
        let (status, words) = match cfg!(feature = "dashboard") {
            true => ("HTTP/1.1 200", ""),
            false => ("HTTP/1.1 404", "without the feature `dashboard`"),
        };
        assert!(result.starts_with(status) && result.contains(words), "{path}: {result}");
    }
    let words = if cfg!(feature = "etcd") { "etcdserver" } else { "without the feature `etcd`" };
    assert!(get(&address, "/version").contains(words));
    if !cfg!(feature = "recorder") {
        let result = get(&address, "/api/recording");
        assert!(
            result.starts_with("HTTP/1.1 404") && result.contains("without the feature `recorder`"),
            "{result}"
        );
        let mut config = config;
        config.record_mib = 1;
        let refused = NodeBuilder::new(config).start_blocking(Machine::store(), Call::default()).unwrap_err();
        assert_eq!(refused.code, FailureCode::Config);
        assert!(refused.message.contains("the feature `recorder`"), "{refused}");
    }
}
