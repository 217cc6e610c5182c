//! Clusters for your tests: real nodes in this process, with free ports and temporary data directories.
//!
//! ```no_run
//! # use serde::{Deserialize, Serialize};
//! # #[derive(Default, Serialize, Deserialize)]
//! # struct Counter(i64);
//! # impl raft_node::App for Counter {
//! #     const NAME: &'static str = "counter";
//! #     type Command = i64;
//! #     type Answer = i64;
//! #     type Question = ();
//! #     type Reply = i64;
//! #     fn apply(&mut self, add: i64) -> i64 { self.0 += add; self.0 }
//! #     fn query(&self, (): ()) -> i64 { self.0 }
//! # }
//! # async fn test() -> Result<(), raft_node::Failure> {
//! let mut counters = raft_node::testing::start(3, Counter::default).await?;
//! let leader = counters.leader().await?;
//! counters.crash(leader).await;
//! counters[(leader + 1) % 3].propose(&5).await?;
//! counters.restart(leader).await?;
//! assert_eq!(counters[leader].query(&()).await?, 5);
//! # Ok(())
//! # }
//! ```
//!
//! `raft_sim::custom_machine` tests the same type with thousands of simulated failures.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Deref;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fmt, io};

use raft_common::session::random_name;
use raft_core::types::NodeId;
use raft_platform::permissions::create_private_dir_all;
use socket2::{Domain, Socket, Type};

use super::replicated::Replicated;
use crate::failure::{Failure, FailureCode};
use crate::machine::{App, Machine};
use crate::node::sleep;
use crate::settings::NodeBuilder;
use crate::settings::config::{Config, Storage};

/// The timeout of calls and of waiting for nodes. It is long, because tests often run on busy hosts.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The interval at which the nodes' state is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long one node may take to confirm that it leads.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(500);

/// Starts a cluster of `count` nodes, named `node_0`, `node_1` and so on, and waits until all are
/// [ready](crate::Node::ready), and run the highest versions that they can. `first` makes the initial state,
/// for each start of a node. Calls have a timeout of 30 seconds.
///
/// # Errors
/// `BadRequest` if `count` is 0, those of [`NodeBuilder::start_replicated`], or why a node is not ready.
pub async fn start<A: App>(
    count: usize,
    first: impl Fn() -> A + Send + Sync + 'static,
) -> Result<Cluster<A>, Failure> {
    start_with(count, first, |_| {}).await
}

/// As [`start`], but lets `configure` change the configuration of each node first.
///
/// # Errors
/// As [`start`].
pub async fn start_with<A: App>(
    count: usize,
    first: impl Fn() -> A + Send + Sync + 'static,
    configure: impl FnMut(&mut Config),
) -> Result<Cluster<A>, Failure> {
    start_objects(count, move || first().into(), configure).await
}

/// As [`start_with`], for nodes with several objects. See [`Machine`].
///
/// # Errors
/// As [`start`].
pub async fn start_objects<A: App>(
    count: usize,
    machine: impl Fn() -> Machine + Send + Sync + 'static,
    mut configure: impl FnMut(&mut Config),
) -> Result<Cluster<A>, Failure> {
    if count == 0 {
        return Err(Failure::bad_request("a cluster of 0 nodes cannot start: give it 1 or more"));
    }
    let ports = (0..count).map(|_| ReservedPort::reserve()).collect::<io::Result<Vec<ReservedPort>>>();
    let ports = ports.map_err(|error| Failure::new(FailureCode::Listen, format!("no free port: {error}")))?;
    let members: Vec<(NodeId, SocketAddr)> =
        ports.iter().enumerate().map(|(number, port)| (node_id(number), port.address)).collect();
    let machine = Box::new(machine);
    let mut cluster =
        Cluster { nodes: Vec::new(), machine, directory: temporary_directory()?, _ports: ports };
    for (id, address) in &members {
        let mut config = Config {
            peers: members.iter().map(|(id, address)| (id.clone(), address.to_string())).collect(),
            storage: Storage::Directory(cluster.directory.join(id.as_str())),
            request_timeout: TIMEOUT,
            ..Config::new(id.clone(), address.port())
        };
        configure(&mut config);
        cluster.nodes.push(NodeBuilder::new(config).start_replicated((cluster.machine)())?);
    }
    for node in cluster.nodes.iter().map(Replicated::node) {
        node.ready(TIMEOUT).await?;
        let begun = Instant::now();
        while !node.status_report().await.readiness.complete && begun.elapsed() < TIMEOUT {
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(cluster)
}

/// The nodes of a test, as a slice of [`Replicated`]. Dropping it stops the nodes and deletes their data.
///
/// Like an index, the methods panic if there is no node with the given number.
pub struct Cluster<A> {
    nodes: Vec<Replicated<A>>,
    machine: Box<dyn Fn() -> Machine + Send + Sync>,
    directory: PathBuf,
    _ports: Vec<ReservedPort>,
}

impl<A: App> Cluster<A> {
    /// Waits until a node leads and a majority follows it. Returns its number.
    ///
    /// # Errors
    /// `NoLeader` after 30 seconds.
    pub async fn leader(&self) -> Result<usize, Failure> {
        let begun = Instant::now();
        while begun.elapsed() < TIMEOUT {
            for (number, node) in self.nodes.iter().map(Replicated::node).enumerate() {
                if node.leader().is_leader
                    && node.ready(CONFIRM_TIMEOUT).await.is_ok()
                    && node.leader().is_leader
                {
                    return Ok(number);
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        let running = self.nodes.iter().filter(|replicated| replicated.node().is_running()).count();
        let message = format!("no node leads after {TIMEOUT:?}, and {running} of {} run", self.nodes.len());
        Err(Failure::new(FailureCode::NoLeader, message))
    }

    /// Stops a node gracefully: a leader transfers leadership first.
    pub async fn stop(&self, number: usize) {
        self.nodes[number].stop().await;
    }

    /// Stops a node abruptly: it does not transfer leadership, or respond to commands that other nodes have
    /// forwarded.
    pub async fn crash(&self, number: usize) {
        self.nodes[number].node().fail_for_test().await;
        self.stop(number).await;
    }

    /// Starts a node again with its port and its data, after stopping it if it runs. Does not wait for a
    /// leader, so you can restart a majority one by one. Earlier clones of its [`Replicated`] stay stopped.
    ///
    /// # Errors
    /// As [`NodeBuilder::start_replicated`].
    pub async fn restart(&mut self, number: usize) -> Result<(), Failure> {
        self.stop(number).await;
        let config = self.nodes[number].node().config().clone();
        self.nodes[number] = NodeBuilder::new(config).start_replicated((self.machine)())?;
        Ok(())
    }
}

impl<A> Deref for Cluster<A> {
    type Target = [Replicated<A>];

    fn deref(&self) -> &[Replicated<A>] {
        &self.nodes
    }
}

impl<A> fmt::Debug for Cluster<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("nodes", &self.nodes).field("directory", &self.directory).finish()
    }
}

impl<A> Drop for Cluster<A> {
    /// Blocks, because the process may end next, and a running node would create files again.
    fn drop(&mut self) {
        let begun = Instant::now();
        let mut nodes: Vec<_> = self.nodes.iter().map(Replicated::node).collect();
        // The leader stops last, so that it attempts no leadership transfer.
        nodes.sort_by_cached_key(|node| node.leader().is_leader);
        for node in nodes {
            node.begin_stop();
            while !node.has_ended() && begun.elapsed() < TIMEOUT {
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        // A directory that stays is no reason to fail a test.
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// A port that the kernel gives to no other program, even while its node is stopped.
struct ReservedPort {
    address: SocketAddr,
    /// Bound, but not listening. Linux lets the node listen beside it. Other systems do not, so there the
    /// port is only known to have been free.
    _reservation: Option<Socket>,
}

impl ReservedPort {
    fn reserve() -> io::Result<ReservedPort> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into())?;
        let address = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
        Ok(ReservedPort { address, _reservation: cfg!(target_os = "linux").then_some(socket) })
    }
}

/// Returns a port that stays reserved until the calling test's thread ends.
#[cfg(test)]
pub(crate) fn reserve_port() -> u16 {
    thread_local!(static RESERVED: std::cell::RefCell<Vec<ReservedPort>> = std::cell::RefCell::default());
    let reserved = ReservedPort::reserve().expect("a free port");
    let port = reserved.address.port();
    RESERVED.with_borrow_mut(|all| all.push(reserved));
    port
}

fn node_id(number: usize) -> NodeId {
    NodeId::new(&format!("node_{number}")).expect("a valid id")
}

fn temporary_directory() -> Result<PathBuf, Failure> {
    let directory = std::env::temp_dir().join(format!("raft-test-{}", random_name()?));
    create_private_dir_all(&directory).map_err(|error| {
        let message = format!("cannot create {}: {error}. Set TMPDIR to another place", directory.display());
        Failure::new(FailureCode::DataDirectory, message)
    })?;
    Ok(directory)
}
