//! What the Objects view needs beyond a node's status: the health and the code of each object.

use std::sync::atomic::Ordering::Relaxed;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::machine::{RunningObject, describe};
use crate::node::redaction::REDACTED;
use crate::node::{AuthorizedNode, Node};

/// This node's replicas of the objects.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = DashboardObjects)]
pub(crate) struct ObjectListing {
    objects: Vec<ListedObject>,
}

/// One node's replica of an object.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = DashboardObject)]
struct ListedObject {
    name: String,
    /// `ok`, `halted`, `disk_full`, `slow`, `hung`, `upgrade_failed`, `differs`, `snapshot_failed`,
    /// `unused` or `replaying`.
    health: String,
    /// The cause, if the health has one.
    #[schema(required)]
    detail: Option<String>,
    /// The fingerprint of its code, as 16 hexadecimal digits. Null if the program provides none.
    #[schema(required)]
    code: Option<String>,
}

impl ObjectListing {
    /// Removes the causes, which may quote an object's error.
    pub(super) fn redact(&mut self) {
        let details = self.objects.iter_mut().filter_map(|object| object.detail.as_mut());
        details.for_each(|detail| REDACTED.clone_into(detail));
    }
}

pub(crate) async fn list_objects(node: &AuthorizedNode) -> ObjectListing {
    let failed_upgrades = node.handle().failed_upgrades().await;
    let listed = |object: &RunningObject| {
        let upgrade = failed_upgrades.iter().find(|(name, _)| name == object.name());
        let (health, detail) = health(node.handle(), object, upgrade.map(|(_, error)| error.clone()));
        let code = object.code.map(|code| format!("{code:016x}"));
        ListedObject { name: object.name().to_owned(), health: health.to_owned(), detail, code }
    };
    let mut listing = ObjectListing { objects: node.handle().objects().iter().map(listed).collect() };
    if !node.sees_object_errors() {
        listing.redact();
    }
    listing
}

/// Returns the most serious condition of an object, with its cause.
fn health(
    node: &Node,
    object: &RunningObject,
    upgrade_error: Option<String>,
) -> (&'static str, Option<String>) {
    let problems = [
        ("halted", object.failure()),
        ("disk_full", object.disk_full()),
        ("slow", object.describe_slow_command()),
        ("hung", object.calls.hung().map(|(work, took)| describe(object.name(), work, took))),
        ("upgrade_failed", upgrade_error),
        ("differs", object.health_warning.get()),
        ("differs", object.differs.load(Relaxed).then(|| "in the latest snapshot: see `client why`".into())),
        ("snapshot_failed", node.snapshot_problem()),
    ];
    match problems.into_iter().find(|(_, detail)| detail.is_some()) {
        Some(problem) => problem,
        None if object.current() == 0 => ("unused", None),
        None if !object.has_replayed.load(Relaxed) => ("replaying", None),
        None => ("ok", None),
    }
}
