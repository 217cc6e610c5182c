//! Clusters of three replicas on one thread, without files and sockets: what does the consensus itself cost?
//!
//! The caller is the network and the disk. Messages arrive at once, and a write is durable at once.
#![forbid(unsafe_code)]

#[cfg(feature = "raft-rs")]
pub mod raft_rs;
pub mod replicas;
pub mod store;

use bytes::Bytes;

/// The length of a command in bytes.
pub const LENGTH: usize = 256;

/// How many keys the store has.
pub const KEYS: usize = 10_000;

/// A cluster that has a leader.
pub trait Cluster {
    /// Commits and applies the commands. Clients send `batch` of them together, and the next ones once these
    /// are applied.
    fn commit(&mut self, commands: &[Bytes], batch: usize);
}

/// Creates commands. Each has its own memory, as if it came from a socket.
#[must_use]
pub fn commands(count: usize) -> Vec<Bytes> {
    let one = |number: usize| {
        // The spare byte makes the memory shared from the start, so that no measured code has to do that.
        let mut command = Vec::with_capacity(LENGTH + 1);
        command.resize(LENGTH, number as u8);
        Bytes::from(command)
    };
    (0..count).map(one).collect()
}

/// Creates commands that set the keys of the store, each key in turn in a scattered order.
#[must_use]
pub fn sets(count: usize, keys: usize) -> Vec<Bytes> {
    let one = |number: usize| {
        let key = format!("key/{:08}", number.wrapping_mul(7919) % keys);
        let key = raft_core::kv::Key::new(&key).expect("a short key");
        let value = raft_core::kv::Value::Bytes(vec![number as u8; LENGTH].into());
        raft_core::kv::Command::Set { key, value }.encode()
    };
    (0..count).map(one).collect()
}
