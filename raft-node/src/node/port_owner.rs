//! Determines who listens on a port that is in use: this process, its parent, a sibling, or another node.

use std::net::SocketAddr;
use std::path::Path;

use raft_core::log::IDENTITY_FILE;
use raft_platform::net::{listener_with_files, related_listener};
use raft_platform::process::parent_id;

use crate::disk::file_names::LOCK_FILE;

/// Names the data directory of another process's node that listens on the address, unless that is `own`. A
/// relative path leads elsewhere from another working directory. Also says if its directory was deleted.
pub(super) fn describe_other_node(address: SocketAddr, own: &Path) -> Option<String> {
    let (id, files) = listener_with_files(address).filter(|(id, _)| *id != std::process::id())?;
    // Linux marks the path of a deleted file like this.
    let deleted_lock = Path::new(own.file_name().unwrap_or_default()).join(format!("{LOCK_FILE} (deleted)"));
    if files.iter().any(|file| file.ends_with(&deleted_lock)) {
        return Some(format!(
            "the port is in use: process {id} listens there, and runs a node whose data directory was \
             deleted. Do not stop it yet, because its memory may have the last copy of the data: its log \
             and raft-server client why say what to do"
        ));
    }
    let locked = files.iter().filter(|file| file.ends_with(LOCK_FILE)).filter_map(|file| file.parent());
    let directories: Vec<&Path> = locked.filter(|it| it.join(IDENTITY_FILE).exists()).collect();
    let is_own = own.canonicalize().is_ok_and(|own| directories.contains(&own.as_path()));
    let names: Vec<String> = directories.iter().map(|directory| directory.display().to_string()).collect();
    (!is_own && !names.is_empty()).then(|| {
        format!(
            "the port is in use: process {id} listens there, and runs a node with the data directory {}, not \
             {}. If you mean that node, give the absolute path of its directory. Otherwise, choose \
             another port",
            names.join(" or "),
            own.display()
        )
    })
}

/// Says what to do if a process that the user may not suspect listens on the address: this one, its parent,
/// or another child of that parent with the same program. This works only on Linux.
pub(super) fn describe_related_process(address: SocketAddr) -> Option<String> {
    let id = related_listener(address)?;
    Some(if id == std::process::id() {
        "this very process listens there already: stop its other node first, or choose another port. In a \
         notebook, a cell that is run twice starts a second node"
            .to_owned()
    } else if Some(id) == parent_id() {
        format!(
            "the port is in use: the parent of this process ({id}) listens there. Start the node in one of \
             the two only. Development servers that reload a program run it in both"
        )
    } else {
        format!(
            "the port is in use: process {id} listens there, another child of the same parent. Web servers \
             run a program in each of their workers: run the node as a process of its own, with a client in \
             each worker"
        )
    })
}
