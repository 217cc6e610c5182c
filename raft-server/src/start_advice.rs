//! Writes the commands and the advice with which an operator starts the members of a cluster.

use std::fmt::Display;
use std::net::Ipv4Addr;
use std::path::Path;

use raft_node::config::{is_loopback, split_address};
use raft_node::core::types::NodeId;
use raft_platform::process::quote;

use crate::{invocation, path_expansion};

/// Where a node listens if its address has a name: Debian gives the host's own name the address 127.0.1.1.
const ALL_INTERFACES: &str = "0.0.0.0";

/// Writes members as `--peers` takes them.
pub(crate) fn peer_list(members: impl IntoIterator<Item = (impl Display, impl Display)>) -> String {
    members.into_iter().map(|(id, address)| format!("{id}={address}")).collect::<Vec<_>>().join(",")
}

/// The command with which a user starts a member.
pub(crate) fn start_command(node_id: &NodeId, address: &str, peers: &str, directory: &Path) -> String {
    let directory = std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
    let mut words = node(node_id.as_str(), address, ["--peers", peers]);
    words.extend(["--data-dir".to_owned(), path_expansion::escape(&directory)]);
    shell(words)
}

/// The command with which a user starts a node that joins a cluster. `members` has the addresses of some.
pub(crate) fn join_command(node_id: &str, address: &str, members: &str) -> String {
    let mut words = node(node_id, address, ["--join", members]);
    if words.last().is_some_and(|host| host == ALL_INTERFACES) {
        words.extend(["--advertise", address].map(str::to_owned));
    }
    shell(words)
}

/// Returns the words that start a node at this address.
fn node(node_id: &str, address: &str, members: [&str; 2]) -> Vec<String> {
    let port = split_address(address).unwrap_or_default().1.to_string();
    let mut words = invocation::name();
    words.extend([node_id, &port].into_iter().chain(members).map(str::to_owned));
    if let Some(host) = listen_host(address) {
        words.extend(["--host", host].map(str::to_owned));
    }
    words
}

/// The host on which a node with this address listens, unless that is the default.
pub(crate) fn listen_host(address: &str) -> Option<&str> {
    let (host, _) = split_address(address).unwrap_or_default();
    let is_name = !host.contains(':') && host.parse::<Ipv4Addr>().is_err();
    let host = if is_name && !is_loopback(host) { ALL_INTERFACES } else { host };
    (host != "127.0.0.1" && host != "localhost").then_some(host)
}

/// What a user adds to the commands that start members at these addresses. Empty if only this host can reach
/// them.
pub(crate) fn security_advice<'a>(addresses: impl IntoIterator<Item = &'a String>) -> &'static str {
    let is_local = |address: &String| split_address(address).is_ok_and(|(host, _)| is_loopback(host));
    if addresses.into_iter().all(is_local) {
        return "";
    }
    "Add the cluster's options for TLS and tokens, or --insecure if the network is trusted.\n"
}

/// How a user starts a cluster whose data is on one node only, after a restore or a recovery.
pub(crate) fn growth_advice(node_id: &NodeId) -> String {
    format!(
        "Start all nodes with the usual --peers, the others on empty data directories. {node_id} adds them \
         once all have responded.\n"
    )
}

/// Quotes words for this system's shell.
pub(crate) fn shell(words: impl IntoIterator<Item = String>) -> String {
    words.into_iter().map(|word| quote(&word)).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_starts_at_a_reachable_address() {
        let id = NodeId::new("a").unwrap();
        let command = |address| start_command(&id, address, "a=h:1", Path::new("/d d"));
        let local = command("127.0.0.1:1");
        assert!(local.ends_with(" a 1 --peers a=h:1 --data-dir '/d d'"), "{local}");
        assert!(command("10.0.0.7:1").contains(" --host 10.0.0.7 "));
        assert!(command("db4:1").contains(" --host 0.0.0.0 "));
        let join = |address| join_command("b", address, "h:1,i:1");
        assert!(join("10.0.0.8:2").ends_with(" b 2 --join h:1,i:1 --host 10.0.0.8"));
        assert!(join("[fd00::8]:2").ends_with(" --host fd00::8"));
        assert!(join("localhost:2").ends_with(" --join h:1,i:1"));
        assert!(join("db4:2").ends_with(" --host 0.0.0.0 --advertise db4:2"));
        let [near, far] = ["127.0.0.1:1", "10.0.0.7:1"].map(str::to_owned);
        assert_eq!(security_advice([&near]), "");
        assert!(security_advice([&near, &far]).contains("--insecure"));
    }
}
