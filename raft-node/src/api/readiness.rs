//! The part of the status that says whether a start or a deployment is complete.

use std::collections::BTreeMap;

use raft_core::replica::MigrationState;
use serde::Serialize;
use utoipa::ToSchema;

use super::Status;

/// The document of `GET /api/status`. [`Status`] is released, and cannot gain fields.
#[derive(Debug, Serialize)]
pub(crate) struct StatusReport {
    #[serde(flatten)]
    pub(crate) status: Status,
    pub(crate) readiness: Readiness,
}

/// How far the node is with what follows a start or a deployment.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(crate) struct Readiness {
    /// Whether the node has caught up with a leader, the next two fields are true, no object is starting, and
    /// no migration is due or running. Objects and migrations that have failed do not delay this, nor does
    /// anything that waits for a member that is down.
    pub(crate) complete: bool,
    /// Whether the cluster version is the highest that this node and its connected members support.
    pub(crate) cluster_version_raised: bool,
    /// Whether the node has its final role in a committed configuration, and has that on its disk.
    pub(crate) configuration_durable: bool,
    /// The objects by name.
    pub(crate) objects: BTreeMap<String, ObjectReadiness>,
}

/// How far this node's replica of an object is.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ObjectReadiness {
    /// Its migration to the highest version that this node supports: `due`, `running`, `failed`, `done`, or
    /// `held` while a member lacks that version or is not connected.
    #[schema(value_type = String)]
    pub(crate) migration: MigrationState,
    /// Whether a program should wait before its first call: the replica is replaying the log, or the object
    /// is migrating, and is new or on the only node. In a rolling upgrade, calls use the earlier version.
    pub(crate) starting: bool,
}
