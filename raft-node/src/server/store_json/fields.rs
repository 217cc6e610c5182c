//! The fields that several operations share, and those of conditions.

use raft_common::api::protocol::MAX_LEASE;
use raft_core::kv::MAX_TTL;

use super::object_schema::{Field, Kind, ObjectSchema};

pub(super) const fn field(name: &'static str, kind: Kind, about: &'static str) -> Field {
    Field { name, kind, about }
}

pub(crate) const KEY: Field = field("key", Kind::Key, "UTF-8, 1 to 4096 bytes.");
pub(crate) const KEY_BASE64: Field =
    field("key_base64", Kind::Text, "In place of `key`, for keys that are not text.");
pub(crate) const PREFIX: Field = field("prefix", Kind::Text, "All keys that start with this.");
pub(crate) const FROM: Field = field("from", Kind::Text, "The first key of a range.");
pub(crate) const TO: Field = field("to", Kind::Text, "The end of the range, which does not belong to it.");
/// The fields that select keys.
pub(crate) const SELECTION: [Field; 5] = [KEY, KEY_BASE64, PREFIX, FROM, TO];

pub(crate) const VALUE: Field = field(
    "value",
    Kind::Value,
    "Any JSON value nested at most 100 levels deep; `{\"$base64\": \"…\"}` sets bytes.",
);
pub(crate) const LEASE: Field = field("lease", Kind::UpTo(MAX_LEASE), "The lease with which the key ends.");
pub(crate) const TTL_MS: Field = field(
    "ttl_ms",
    Kind::UpTo(MAX_TTL.as_millis() as u64),
    "Creates a lease of this many milliseconds for this key alone.",
);
pub(crate) const PREVIOUS: Field = field("previous", Kind::Flag, "Whether to return what the keys held.");

/// The condition of a write that is a request of its own. It selects no keys: it is about those of the write.
pub(crate) const IF: Field = field("if", Kind::Object(&CONDITION), "Writes only if this holds.");

pub(crate) const CONDITION: ObjectSchema = ObjectSchema {
    name: "condition",
    summary: "A test of one key, or of all keys in a range",
    fields: &[
        KEY,
        KEY_BASE64,
        PREFIX,
        FROM,
        TO,
        field("revision", Kind::Operand, "The log index at which the key last changed."),
        field("created", Kind::Operand, "The log index at which it was created."),
        field("version", Kind::Operand, "How often it was set since it was created."),
        field("lease", Kind::Operand, "Its lease; 0 for none."),
        field(
            "value",
            Kind::Operand,
            "Its value. Numbers are compared by their size, strings by their characters, other JSON by its \
             text without white space.",
        ),
        field("present", Kind::Flag, "Whether the key is set."),
        field("absent", Kind::Flag, "Whether it is not set."),
    ],
};
