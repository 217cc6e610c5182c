//! The schemas of transactions, conditions, listings and leases. Tests compare them with real bodies.
#![expect(dead_code, reason = "the schemas' types are never made")]

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

/// What must hold for a key. Each of `revision`, `created`, `version`, `lease` and `value` is compared
/// with the given value, or with the one in `{"less": …}`, `{"greater": …}`, `{"not": …}` or `{"equal":
/// …}`. A key that is not set has zeros, and no value.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Test {
    /// The log index at which the key last changed.
    revision: Option<Value>,
    /// The log index at which it was created.
    created: Option<Value>,
    /// How often it was set since it was created.
    version: Option<Value>,
    /// Its lease; 0 for none.
    lease: Option<Value>,
    /// Its value. Numbers are compared by their size, strings by their characters, other JSON by its text
    /// without white space.
    value: Option<Value>,
    /// Whether the key is set.
    present: Option<bool>,
    /// Whether it is not set.
    absent: Option<bool>,
}

/// A test of one key, or of all keys in a range.
#[derive(ToSchema)]
pub(crate) struct Condition {
    #[schema(min_length = 1, max_length = 4096)]
    key: Option<String>,
    /// In place of `key`, for keys that are not text.
    key_base64: Option<String>,
    prefix: Option<String>,
    /// The first key of a range.
    from: Option<String>,
    /// The end of the range, which does not belong to it.
    to: Option<String>,
    #[schema(inline)]
    #[serde(flatten)]
    test: Test,
}

/// Conditions, and the operations that follow from them.
#[derive(ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Transaction {
    #[serde(rename = "if")]
    conditions: Option<Vec<Condition>>,
    then: Option<Vec<Operation>>,
    #[serde(rename = "else")]
    otherwise: Option<Vec<Operation>>,
}

/// One operation: exactly one of the fields.
#[derive(ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Operation {
    set: Option<SetOperation>,
    delete: Option<DeleteOperation>,
    get: Option<GetOperation>,
    increment: Option<IncrementOperation>,
    /// A nested transaction. Its conditions see the state before all operations.
    #[schema(no_recursion)]
    txn: Option<Transaction>,
}

/// Sets a key.
#[derive(ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SetOperation {
    #[schema(min_length = 1, max_length = 4096)]
    key: Option<String>,
    key_base64: Option<String>,
    value: Value,
    /// The lease with which the key ends.
    #[schema(minimum = 1, maximum = 9223372036854775807_u64)]
    lease: Option<u64>,
    /// Creates a lease of this many milliseconds for this key alone.
    #[schema(minimum = 1, maximum = 316224000000_u64)]
    ttl_ms: Option<u64>,
    /// Whether to return what the key held.
    previous: Option<bool>,
}

/// Deletes a key, or those with a prefix or in a range: at most 100,000 at once.
#[derive(ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeleteOperation {
    #[schema(min_length = 1, max_length = 4096)]
    key: Option<String>,
    key_base64: Option<String>,
    prefix: Option<String>,
    from: Option<String>,
    to: Option<String>,
    /// Whether to return what they held.
    previous: Option<bool>,
}

/// Reads keys.
#[derive(ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct GetOperation {
    #[schema(min_length = 1, max_length = 4096)]
    key: Option<String>,
    key_base64: Option<String>,
    prefix: Option<String>,
    from: Option<String>,
    to: Option<String>,
    /// `ascending` or `descending`.
    #[schema(pattern = "^(ascending|descending)$")]
    order: Option<String>,
    #[schema(maximum = 4294967295_u64, format = Int64)]
    limit: Option<u32>,
    /// `false` returns only keys.
    values: Option<bool>,
    /// `true` returns only their number.
    count: Option<bool>,
}

/// Adds to a whole number.
#[derive(ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct IncrementOperation {
    #[schema(min_length = 1, max_length = 4096)]
    key: Option<String>,
    key_base64: Option<String>,
    /// What to add; 1 if missing.
    #[schema(minimum = -9223372036854775808_i64, maximum = 9223372036854775807_i64)]
    by: Option<i64>,
}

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

/// Adds to a whole number if the condition holds.
#[derive(ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct IncrementRequest {
    #[schema(min_length = 1, max_length = 4096)]
    key: Option<String>,
    key_base64: Option<String>,
    /// What to add; 1 if missing.
    #[schema(minimum = -9223372036854775808_i64, maximum = 9223372036854775807_i64)]
    by: Option<i64>,
    #[serde(rename = "if")]
    condition: Option<Test>,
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

/// Creates a lease.
#[derive(ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct LeaseRequest {
    /// How long the lease lasts unless it is kept.
    #[schema(minimum = 1, maximum = 316224000000_u64)]
    ttl_ms: u64,
    /// Its id; a free one if missing.
    #[schema(minimum = 1, maximum = 9223372036854775807_u64)]
    lease: Option<u64>,
}

/// The lease lasts this long from now on.
#[derive(ToSchema)]
pub(crate) struct LeaseAnswer {
    lease: u64,
    ttl_ms: u64,
}

/// The lease has ended.
#[derive(ToSchema)]
pub(crate) struct RevokeAnswer {
    success: bool,
    lease: u64,
    /// The number of deleted keys.
    count: u64,
}

/// A lease.
#[derive(ToSchema)]
pub(crate) struct Lease {
    lease: u64,
    ttl_ms: u64,
    /// How long it still lasts, by the clock of the node that answers.
    remaining_ms: u64,
    /// Only for a single lease.
    keys: Option<Vec<Value>>,
}

/// Leases, in the order of their ids.
#[derive(ToSchema)]
pub(crate) struct Leases {
    leases: Vec<Lease>,
    more: bool,
}
