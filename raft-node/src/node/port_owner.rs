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

/// A process that listens on the port, and that the user may not suspect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PortOwner {
    /// This process, which already runs another node.
    Itself,
    /// The parent process. Development servers that reload a program start it in a child process.
    Parent(u32),
    /// Another child of the same parent, with the same program. Web servers run it in several workers.
    Sibling(u32),
}

impl PortOwner {
    /// Checks whether this process, its parent or a sibling listens on the address. This works only on Linux.
    pub(super) fn of(address: SocketAddr) -> Option<PortOwner> {
        let id = related_listener(address)?;
        Some(match id {
            id if id == std::process::id() => PortOwner::Itself,
            id if Some(id) == parent_id() => PortOwner::Parent(id),
            id => PortOwner::Sibling(id),
        })
    }

    /// Returns what the user can do.
    pub(super) fn advice(self) -> String {
        match self {
            PortOwner::Itself => {
                "this very process listens there already: stop its other node first, or choose \
                               another port. In a notebook, a cell that is run twice starts a second node"
                    .to_owned()
            }
            PortOwner::Parent(id) => format!(
                "the port is in use: the parent of this process ({id}) listens there. Start the node in one \
                 of the two only. Development servers that reload a program run it in both"
            ),
            PortOwner::Sibling(id) => format!(
                "the port is in use: process {id} listens there, another child of the same parent. Web \
                 servers run a program in each of their workers: run the node as a process of its own, with \
                 a client in each worker"
            ),
        }
    }
}
