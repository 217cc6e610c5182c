//! What a program with several nodes reads in its log.
#![expect(clippy::unwrap_used, reason = "in a test a panic is the message")]

use std::io::{self, Write};
use std::sync::{Mutex, Once};
use std::time::{Duration, Instant};

use raft_common::system::threads;
use raft_node::Config;
use raft_node::NodeBuilder;
use raft_node::blocking::{Call, LockOptions, Node};
use raft_node::machine::Machine;

/// The limit for anything that a test expects to happen.
const TIMEOUT: Duration = Duration::from_mins(1);

static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Log;

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // Programs in other languages get the name from here.
        let node = threads::node().map_or("none".to_owned(), |node| node.to_string());
        let mut log = LOG.lock().unwrap();
        write!(log, "{node}: ")?;
        log.write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn start(id: &str) -> Node {
    let mut config = Config::for_tests(id.parse().unwrap());
    config.request_timeout = TIMEOUT;
    NodeBuilder::new(config).start_blocking(Machine::store(), Call::default()).unwrap()
}

fn capture_log() {
    static INIT: Once = Once::new();
    INIT.call_once(|| tracing_subscriber::fmt().with_ansi(false).with_writer(|| Log).init());
}

#[test]
fn only_a_lost_lock_is_logged_and_only_once() {
    capture_log();
    let node = start("solo");
    let store = node.store();
    let options = LockOptions::default().ttl(Duration::from_mins(10));
    let names = ["noticed", "dropped", "released", "stopped"];
    let [noticed, dropped, released, stopped] = names.map(|name| store.lock(name, options.clone()).unwrap());
    store.delete(noticed.key()).unwrap();
    assert_eq!(noticed.wait_lost(Call::default()), Ok(true));
    store.delete(dropped.key()).unwrap();
    store.lock("released", options.timeout(Duration::ZERO)).unwrap_err();
    drop((noticed, dropped, released, node, stopped));
    let log = String::from_utf8(LOG.lock().unwrap().clone()).unwrap();
    assert_eq!(names.map(|name| log.matches(&format!("the lock {name} was lost")).count()), [1, 1, 0, 0]);
}

#[test]
fn each_line_names_its_node() {
    capture_log();
    let outside = tracing::info_span!("request").entered();
    let nodes = ["ann", "bob"].map(start);
    for node in &nodes {
        node.store().set("k", 1).unwrap();
    }
    drop(outside);
    let read = || String::from_utf8(LOG.lock().unwrap().clone()).unwrap();
    let says = |id: &str, what: &str| {
        let thread = format!("{id}: ");
        let span = format!(" node{{id={id}}}: ");
        read().lines().any(|line| line.starts_with(&thread) && line.contains(&span) && line.contains(what))
    };
    let begun = Instant::now();
    while !says("ann", "leads") || !says("bob", "leads") {
        assert!(begun.elapsed() < TIMEOUT, "{}", read());
        std::thread::sleep(Duration::from_millis(10));
    }
    drop(nodes);
    for id in ["ann", "bob"] {
        assert!(says(id, "started address=") && says(id, "stopped"), "{}", read());
    }
    assert!(!read().contains("request"), "{}", read());
}
