//! The schemas of the results of transactions and listings. Tests compare them with real bodies.
#![expect(dead_code, reason = "the schemas' types are never made")]

use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

/// The result of a transaction.
#[derive(ToSchema)]
pub(crate) struct TransactionAnswer {
    /// Whether all conditions held.
    succeeded: bool,
    /// One result for each operation that ran.
    results: Vec<Value>,
    /// The log index of the transaction, and the revision of all keys that it changed.
    revision: u64,
}

/// The new number.
#[derive(ToSchema)]
pub(crate) struct IncrementAnswer {
    success: bool,
    key: String,
    value: i64,
    revision: u64,
    created: u64,
    version: u64,
    lease: Option<u64>,
}

/// A part of a listing.
#[derive(ToSchema)]
pub(crate) struct Keys {
    items: Vec<Row>,
    /// The number of `items`, or of all selected keys if only that was asked for.
    count: u64,
    /// Whether more keys follow.
    more: bool,
    /// The last key, with `more`: ask again with this `after`.
    #[schema(nullable = false)]
    after: Option<String>,
    /// In place of `after`, if the last key is not text.
    #[schema(nullable = false)]
    after_base64: Option<String>,
    /// The revision that the page shows.
    revision: u64,
}

/// A key with its properties.
#[derive(Serialize, ToSchema)]
pub(crate) struct Row {
    key: Option<String>,
    /// In place of `key`, for keys that are not text.
    key_base64: Option<String>,
    /// Bytes appear as `{"$base64": "…"}`.
    value: Option<Value>,
    /// The log index at which the key last changed.
    revision: u64,
    /// The log index at which it was created.
    created: u64,
    /// How often it was set since it was created.
    version: u64,
    lease: Option<u64>,
}
