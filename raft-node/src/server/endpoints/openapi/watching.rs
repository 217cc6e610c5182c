//! Schemas of what a watch sends. A test compares them with real events.
#![expect(dead_code, reason = "these are never made: only their schemas are used")]

use utoipa::ToSchema;

use super::transactions::Row;

/// What changed at one revision.
#[derive(ToSchema)]
pub(crate) struct WatchEvent {
    /// The log index of the write.
    revision: u64,
    /// One change for each key. Each has either `set` or `delete`.
    changes: Vec<WatchChange>,
}

/// The change of one key.
#[derive(ToSchema)]
pub(crate) struct WatchChange {
    /// The key as it is now.
    #[schema(nullable = false)]
    set: Option<Row>,
    /// The deleted key, as it was, without its value.
    #[schema(nullable = false)]
    delete: Option<Row>,
    /// The key as it was, with `previous=true` and if it existed.
    #[schema(nullable = false)]
    previous: Option<Row>,
}
