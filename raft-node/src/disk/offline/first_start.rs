//! Checks the first start of a node whose directory was restored from a backup.
//!
//! Each restored directory is a cluster by itself. Somebody may restore a backup on several hosts, start each
//! node with a list of all of them, and expect one cluster. The result would be several clusters, so this
//! check refuses the start. It exempts no node: beside two old nodes that still run, even one restored node
//! would be a second writable cluster. Once the node has led alone, it accepts the list, and adds the others.

use std::path::Path;

use raft_core::consensus::Configuration;
use raft_core::disk::{ReadDisk, SnapshotFile};
use raft_core::log::Recovered;
use raft_core::snapshot::{MAX_HEADER_BYTES, Reader};
use raft_core::types::NodeId;

use crate::settings::config::Config;

/// Returns an error if `found` was just restored, and `config` names other members or a cluster to join.
///
/// # Errors
/// A message that says what to do instead.
pub(crate) fn check_first_start(
    disk: &dyn ReadDisk,
    path: &Path,
    found: &Recovered,
    config: &Config,
) -> Result<(), String> {
    let node_id = &config.node_id;
    let others: Vec<&str> = config.peers.keys().filter(|id| *id != node_id).map(NodeId::as_str).collect();
    if (others.is_empty() && config.join.is_empty()) || !is_just_restored(disk, found) {
        return Ok(());
    }
    let path = path.display();
    let address = config.advertised();
    if !config.join.is_empty() {
        return Err(format!(
            "{path} was restored from a backup: it is a cluster of its own and cannot join another. To \
             serve the backup, start {node_id} with --peers {node_id}={address} instead of --join. To have \
             {node_id} join, start it with an empty data directory"
        ));
    }
    Err(format!(
        "{path} was restored from a backup: it is a cluster of its own, without {}. Stop all old nodes, and \
         restore the backup on one host only. Start {node_id} there once with --peers {node_id}={address}, \
         and wait until it is ready. Then restart it with the usual --peers, and start the other nodes with \
         the same --peers and empty data directories",
        others.join(" and ")
    ))
}

/// Whether the directory contains only a snapshot, of a cluster with no other members.
fn is_just_restored(disk: &dyn ReadDisk, found: &Recovered) -> bool {
    let Some(snapshot) = found.snapshot.filter(|_| found.entries.is_empty()) else { return false };
    let name = SnapshotFile::Whole(snapshot.index).file_name();
    // Ignore an unreadable file here. Restoring the state from it will report the error.
    let Ok(start) = disk.read_start(&name, MAX_HEADER_BYTES) else { return false };
    let mut reader = Reader::new(name);
    reader.feed(start);
    let is_alone = |members: &Configuration| members.members().all(|(id, _)| *id == found.identity.node_id);
    matches!(reader.header(), Ok(Some(header)) if is_alone(&header.configuration))
}
