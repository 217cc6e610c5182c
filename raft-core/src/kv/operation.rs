//! The operations of the store: what each one does, returns and refuses.
//!
//! Access rights, size limits and the rule that a transaction changes each key once follow from an
//! operation's [`Effect`]. These enums are released and exhaustive, so a new operation is a
//! [`Request`](super::Request).

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::display;
use super::keys::{KeyValue, Keys, Listing, Page};
use super::lease::LeaseId;
use super::value::{Key, Value};
use super::work::MAX_SCAN_WORK;
use crate::types::LogIndex;

/// An operation of a transaction. A new variant goes last: its position is the format of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Sets a key.
    Set(Set),
    /// Removes keys.
    Delete {
        /// The keys.
        keys: Keys,
        /// Whether to return their previous values.
        previous: bool,
    },
    /// Returns keys as they are after the earlier operations.
    Get(Listing),
    /// Adds to an integer. A missing key counts as zero. The key keeps its lease.
    Increment {
        /// The key.
        key: Bytes,
        /// What to add.
        by: i64,
    },
    /// Runs a nested transaction: its position in [`Transaction::blocks`](super::Transaction::blocks).
    Transact(u32),
}

/// How an operation uses the store.
#[derive(Clone, Copy, Debug)]
pub enum Effect<'a> {
    /// It replaces a key's value, its lease, or both.
    Set(&'a Set),
    /// It computes a key's value from the old one. The key keeps its lease. The size limits of the store
    /// assume that the new value is a number.
    Update {
        /// The key.
        key: &'a Bytes,
        /// Always `None`: the only update is an increment, which has no value.
        given: Option<&'a Value>,
    },
    /// It removes keys.
    Delete {
        /// The keys.
        keys: &'a Keys,
        /// Whether it returns their previous values.
        previous: bool,
    },
    /// It reads keys.
    Get(&'a Listing),
    /// It runs the nested transaction at this position.
    Transact(u32),
}

impl Operation {
    pub(super) fn set(key: Bytes, value: Value, lease: Attach) -> Operation {
        Operation::Set(Set { key, value: Some(value), lease, previous: false })
    }

    pub(super) fn delete(key: Bytes) -> Operation {
        Operation::Delete { keys: Keys::One(key), previous: false }
    }

    /// Whether the key that it writes, if any, has a valid length.
    pub(super) fn has_valid_key(&self) -> bool {
        self.effect().written_key().is_none_or(|key| Key::is_valid_length(key.len()))
    }

    /// Returns how the operation uses the store.
    #[must_use]
    pub fn effect(&self) -> Effect<'_> {
        match self {
            Operation::Set(set) => Effect::Set(set),
            Operation::Delete { keys, previous } => Effect::Delete { keys, previous: *previous },
            Operation::Get(listing) => Effect::Get(listing),
            Operation::Increment { key, .. } => Effect::Update { key, given: None },
            Operation::Transact(nested) => Effect::Transact(*nested),
        }
    }
}

/// Describes the operation for a person who reads the log.
impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Operation::Set(Set { key, value, lease, .. }) => {
                match value {
                    Some(value) => write!(f, "set {} {}", display::text(key), display::value(value))?,
                    None => write!(f, "keep {}", display::text(key))?,
                }
                match lease {
                    Attach::Nothing | Attach::Same => Ok(()),
                    Attach::Lease(lease) => write!(f, " with lease {lease}"),
                    Attach::New { ttl_ms } => write!(f, " for {ttl_ms} ms"),
                }
            }
            Operation::Delete { keys, .. } => write!(f, "delete {}", display::keys(keys)),
            Operation::Get(listing) => write!(f, "get {}", display::keys(&listing.keys)),
            Operation::Increment { key, by } => write!(f, "add {by} to {}", display::text(key)),
            Operation::Transact(_) => f.write_str("another transaction"),
        }
    }
}

impl<'a> Effect<'a> {
    /// The key that is set or updated.
    #[must_use]
    pub fn written_key(self) -> Option<&'a Bytes> {
        match self {
            Effect::Set(Set { key, .. }) | Effect::Update { key, .. } => Some(key),
            Effect::Delete { .. } | Effect::Get(_) | Effect::Transact(_) => None,
        }
    }

    /// The value that the client sent.
    #[must_use]
    pub fn given_value(self) -> Option<&'a Value> {
        match self {
            Effect::Set(set) => set.value.as_ref(),
            Effect::Update { given, .. } => given,
            Effect::Delete { .. } | Effect::Get(_) | Effect::Transact(_) => None,
        }
    }
}

/// Sets a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Set {
    /// The key.
    pub key: Bytes,
    /// The new value. `None` keeps the value of a key that exists.
    pub value: Option<Value>,
    /// The key's lease from now on.
    pub lease: Attach,
    /// Whether to return the key's previous value.
    pub previous: bool,
}

/// The lease that a key gets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Attach {
    /// None: the key stays until it is deleted.
    #[default]
    Nothing,
    /// The one that the key has.
    Same,
    /// An existing lease.
    Lease(LeaseId),
    /// A new lease for this key alone. It ends with the key, or when the key gets another one.
    New {
        /// How long the lease lasts.
        ttl_ms: u64,
    },
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationResult {
    /// To `Set`, and to an update that has no result of its own.
    Set {
        /// The key's new properties.
        written: WrittenKey,
        /// Its previous value, if requested and if it existed.
        previous: Option<KeyValue>,
    },
    /// To `Delete`.
    Deleted {
        /// The number of removed keys.
        count: u64,
        /// Their previous values, if requested.
        previous: Vec<KeyValue>,
    },
    /// To `Get`.
    Got(Page),
    /// To `Increment`.
    Incremented {
        /// The new number.
        value: i64,
        /// The key's new properties.
        written: WrittenKey,
    },
    /// To `Transact`.
    Transacted {
        /// Whether all conditions of the nested transaction held.
        succeeded: bool,
        /// How many operations it ran. Their results follow.
        operations: u32,
    },
}

/// Properties of a key that was just set. Its revision is that of the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenKey {
    /// The revision at which the key was created.
    pub created: LogIndex,
    /// How often it was set since.
    pub version: u64,
    /// Its lease, if it has one.
    pub lease: Option<LeaseId>,
}

/// Why a command changed nothing. A new variant goes last: its position is the format of snapshots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// A transaction may change each key only once.
    #[error("the transaction changes the key {} more than once", .0.escape_ascii())]
    ChangedTwice(Bytes),
    /// The key to increment does not hold an integer.
    #[error("the key {} does not hold a whole number: set it to a JSON number, not text", .0.escape_ascii())]
    NoNumber(Bytes),
    /// The sum is too large or too small.
    #[error("the number at the key {} would leave the range of 64 bits", .0.escape_ascii())]
    OutOfRange(Bytes),
    /// The key whose value was to be kept does not exist.
    #[error("the key {} does not exist", .0.escape_ascii())]
    NoSuchKey(Bytes),
    /// There is no such lease: it has expired, was revoked, or never existed.
    #[error("lease {0} does not exist: it may have expired")]
    NoSuchLease(LeaseId),
    /// The id for a new lease is in use.
    #[error("lease {0} exists already")]
    LeaseExists(LeaseId),
    /// One command may delete or visit only so many keys, because it delays all others.
    #[error("{}", too_many_keys(*.most))]
    TooManyKeys {
        /// The maximum.
        most: u64,
    },
    /// The values to return would be too long.
    #[error(
        "the result would be over {} MiB, so nothing was changed: read fewer keys in one transaction, or do \
         not ask for previous values",
        .most >> 20
    )]
    AnswerTooLong {
        /// The maximum.
        most: u64,
    },
    /// The client may not use all keys of the lease, or those for which the lease was made.
    #[error("lease {0} is for keys that the token does not have")]
    LeaseOfOthers(LeaseId),
}

/// Describes [`Refusal::TooManyKeys`]. The enum is released and exhaustive, so two limits share that variant.
fn too_many_keys(max: u64) -> String {
    if max == MAX_SCAN_WORK {
        format!(
            "the transaction needs more work than visiting {max} keys: split it, or use fewer conditions \
             on ranges and fewer counts"
        )
    } else {
        format!("more than {max} keys would be deleted at once: delete them in parts")
    }
}
