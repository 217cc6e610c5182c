//! The timeout, ports, configurations and state machine that the tests share.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use raft_node::client::ClientConfig;
use raft_node::{App, Config};
use serde::{Deserialize, Serialize};

/// The limit for anything that a test expects to happen. A passing test never waits that long.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(1);

/// A state machine for tests that need only the store, or ignore the results of its commands.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Empty;

impl App for Empty {
    const NAME: &'static str = "empty";
    type Command = ();
    type Answer = ();
    type Question = ();
    type Reply = ();

    fn apply(&mut self, (): ()) {}

    fn query(&self, (): ()) {}
}

/// Returns a port that is free, and below the range from which other tests' connections get theirs.
pub(crate) fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let start = (std::process::id() % 100) as u16 * 100;
    let mut candidates =
        (0..10_000).map(|_| 20_000 + (start + NEXT.fetch_add(1, Ordering::Relaxed)) % 10_000);
    candidates.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()).unwrap()
}

/// Returns the configuration of a cluster with one node.
pub(crate) fn solo(id: &str) -> Config {
    let mut config = Config::for_tests(id.parse().unwrap());
    config.request_timeout = TIMEOUT;
    config
}

pub(crate) fn client_config(endpoints: Vec<String>) -> ClientConfig {
    ClientConfig { endpoints, timeout: TIMEOUT, ..ClientConfig::default() }
}

#[track_caller]
pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < TIMEOUT, "never true: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

pub(crate) async fn until(mut condition: impl AsyncFnMut() -> bool) {
    let polling = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, polling).await.unwrap();
}
