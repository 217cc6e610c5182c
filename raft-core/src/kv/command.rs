//! The store's commands, queries and answers, with their encoding.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::history::ChangesPage;
use super::keys::{Keys, Listing, ListingContent};
use super::lease::LeaseId;
use super::listing::ListingResult;
use super::operation::{Refusal, WrittenKey};
use super::transaction::{Transaction, TransactionResult};
use super::value::{Item, Key, Value};
use crate::encoding;
use crate::types::LogIndex;

/// The version of the encoding: the first byte of every command, answer and query.
pub(super) const VERSION: u8 = 1;

/// The first bytes of a [`Command::Set`]. Key and value follow.
pub(super) const SET_HEAD: [u8; 2] = [VERSION, 0];

/// Whether an encoded command is a [`Command::Set`], whose response is always short.
#[inline]
pub(crate) fn is_plain_set(command: &[u8]) -> bool {
    command.starts_with(&SET_HEAD)
}

/// A change to the store. `min_version.rs` tells which level each one needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Gives a key a value.
    Set {
        /// The key.
        key: Key,
        /// Its new value.
        value: Value,
    },
    /// Removes a key.
    Delete {
        /// The key.
        key: Key,
    },
    /// Checks conditions and changes keys accordingly.
    Transact(Transaction),
    /// Creates a lease.
    Grant {
        /// Its id; `None` to generate one.
        lease: Option<LeaseId>,
        /// How long it lasts unless it is kept.
        ttl_ms: u64,
    },
    /// Renews a lease for its full TTL.
    Keep {
        /// The lease.
        lease: LeaseId,
    },
    /// Revokes a lease and deletes its keys.
    Revoke {
        /// The lease.
        lease: LeaseId,
    },
    /// Revokes expired leases. Only leaders send this.
    Expire {
        /// The leases, each with the log index at which it was last kept. If it was kept since, it stays.
        leases: Vec<(LeaseId, LogIndex)>,
    },
}

/// The response to a [`Command`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The value was set, at a level below
    /// [`Level::TRANSACTIONS`](crate::types::Level::TRANSACTIONS).
    Set,
    /// Whether the key existed.
    Deleted(bool),
    /// This version cannot read the command. Nothing was changed.
    Unreadable,
    /// The value was set.
    Written(WrittenKey),
    /// To `Transact`.
    Transacted(TransactionResult),
    /// To `Grant` and `Keep`.
    Leased {
        /// The lease.
        lease: LeaseId,
        /// How long it lasts from now on.
        ttl_ms: u64,
    },
    /// To `Revoke` and `Expire`.
    Ended {
        /// The number of deleted keys.
        keys: u64,
    },
    /// Nothing was changed.
    Refused(Refusal),
}

/// A query to the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// Returns the value of one key.
    Get {
        /// The key.
        key: Key,
    },
    /// Returns keys and values, ordered by the keys' bytes.
    List {
        /// Only keys that start with this; empty for all.
        prefix: String,
        /// Only keys after this one.
        after: Option<String>,
        /// The maximum number of keys.
        limit: u32,
        /// Whether to return values, too.
        values: bool,
    },
    /// Like `List`, but returns only the beginning of each value, so that large values cost nothing.
    Excerpts {
        /// Only keys that start with this; empty for all.
        prefix: String,
        /// Only keys after this one.
        after: Option<String>,
        /// The maximum number of keys.
        limit: u32,
        /// The maximum number of bytes of each value.
        max_bytes: u32,
    },
    /// Lists keys that need not be text, with all their properties.
    Range {
        /// Which keys.
        listing: Listing,
        /// The revision to show; `None` for the current one.
        revision: Option<LogIndex>,
    },
    /// Returns changes of keys.
    Changes {
        /// The keys.
        keys: Keys,
        /// Only changes after this revision.
        after: LogIndex,
        /// Whether to return the keys' previous values.
        previous: bool,
    },
    /// Returns leases, ordered by their ids.
    Leases {
        /// Only leases after this one.
        after: LeaseId,
        /// The maximum number.
        limit: u32,
        /// Whether to return their keys, too.
        keys: bool,
    },
    /// Like `Get`, but a longer value is not returned, so that it costs nothing.
    GetShort {
        /// The key.
        key: Key,
        /// The maximum length of the value, in bytes.
        max_bytes: u32,
    },
}

/// The response to a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueryAnswer {
    /// To `Get` and `GetShort`.
    Item(Option<Item>),
    /// To `List`.
    Page(ListPage),
    /// The query cannot be read.
    Unreadable,
    /// To `Excerpts`.
    Excerpts(ExcerptPage),
    /// To `Range`.
    Listed(ListingResult),
    /// To `Changes`.
    Changes(ChangesPage),
    /// To `Changes`: the server does not know them any more.
    Compacted {
        /// The oldest revision after which it knows all changes.
        oldest: LogIndex,
    },
    /// To `Leases`.
    Leases(Vec<LeaseInfo>),
    /// To `GetShort`: the value is longer.
    Long,
}

/// A lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseInfo {
    /// Its id.
    pub lease: LeaseId,
    /// How long it lasts unless it is kept.
    pub ttl_ms: u64,
    /// How long it still lasts, by the clock of the server that answers.
    pub remaining_ms: u64,
    /// Its keys, if requested.
    pub keys: Vec<Bytes>,
}

/// A page of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListPage {
    /// Keys in order. Each has its item, or `None` if the query asked only for keys.
    pub entries: Vec<(Key, Option<Item>)>,
    /// Whether keys remain after the last of `entries`.
    pub more: bool,
    /// The log index at which the store last changed; zero if it never did.
    pub revision: LogIndex,
    /// The number of keys in the whole store.
    pub keys: u64,
}

/// A page of a listing with only the beginning of each value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExcerptPage {
    /// Ordered by the keys' bytes.
    pub entries: Vec<(Key, Excerpt)>,
    /// Whether keys remain after the last of `entries`.
    pub more: bool,
    /// The log index at which the store last changed; zero if it never did.
    pub revision: LogIndex,
}

/// The beginning of a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Excerpt {
    /// The first bytes of the value. JSON may be cut anywhere, even within a character.
    pub start: Value,
    /// The length of the whole value in bytes.
    pub length: u64,
    /// The log index at which the key last changed.
    pub revision: LogIndex,
    /// How often the key was set since it was created.
    pub version: u64,
    /// The lease that the key is attached to.
    pub lease: Option<LeaseId>,
}

/// From this length on, the log keeps no more memory for a command than it needs.
const LARGE_COMMAND_BYTES: usize = 4096;

pub(super) fn encode<T: Serialize>(thing: &T, size_hint: usize) -> Bytes {
    let mut out = Vec::with_capacity(size_hint);
    out.push(VERSION);
    let mut out = encoding::append(thing, out);
    if out.len() >= LARGE_COMMAND_BYTES {
        out.shrink_to(out.len() + out.len() / 8);
    }
    out.into()
}

pub(super) fn encode_result<T: Serialize>(result: &T) -> Bytes {
    // Memory of the exact length takes one allocation, any other takes two.
    let mut short = [VERSION; 32];
    match postcard::to_slice(result, &mut short[1..]).map(|encoded| encoded.len()) {
        Ok(length) => Bytes::copy_from_slice(&short[..=length]),
        Err(_) => encode(result, 2 * short.len()),
    }
}

pub(super) fn decode<T: DeserializeOwned>(data: &[u8]) -> Option<T> {
    encoding::decode(data.strip_prefix(&[VERSION])?)
}

impl Command {
    /// Encodes the command for the log.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let content = match self {
            Command::Set { key, value } => key.as_str().len() + value.len(),
            Command::Delete { key } => key.as_str().len(),
            _ => 64,
        };
        encode(self, content + 16)
    }

    /// Whether the command may be executed twice: it renews a lease, or changes nothing. Setting a key again
    /// could undo a later write.
    pub(super) fn is_repeatable(&self) -> bool {
        match self {
            Command::Keep { .. } | Command::Expire { .. } => true,
            Command::Transact(transaction) => transaction.only_reads(),
            Command::Set { .. } | Command::Delete { .. } | Command::Grant { .. } | Command::Revoke { .. } => {
                false
            }
        }
    }

    /// Decodes a command; `None` if the bytes are not a command that this version knows.
    #[must_use]
    pub fn decode(data: &[u8]) -> Option<Command> {
        decode(data)
    }
}

impl Answer {
    pub(super) fn encode(&self) -> Bytes {
        encode_result(self)
    }

    /// Decodes a response; `Unreadable` if the bytes are not a response.
    #[must_use]
    pub fn decode(data: &[u8]) -> Answer {
        let data = super::revision_bump::split_revision(data).map_or(data, |(_, result)| result);
        decode(data).unwrap_or(Answer::Unreadable)
    }
}

impl Query {
    /// A query that only finds the store's revision. Its range is empty, so every caller may read it.
    #[must_use]
    pub fn revision() -> Query {
        let zero = Bytes::from_static(&[0]);
        let keys = Keys::Range { from: zero.clone(), to: Some(zero) };
        let listing = Listing { keys, descending: false, limit: 1, show: ListingContent::Count };
        Query::Range { listing, revision: None }
    }

    /// Encodes the query for [`StateMachine::query`](crate::state_machine::StateMachine::query).
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode(self, 64)
    }

    pub(super) fn decode(data: &[u8]) -> Option<Query> {
        decode(data)
    }
}

impl QueryAnswer {
    pub(super) fn encode(&self) -> Bytes {
        let hint = match self {
            QueryAnswer::Item(Some(item)) => item.value.len() + 16,
            _ => 64,
        };
        encode(self, hint)
    }

    /// Decodes a response; `Unreadable` if the bytes are not a response.
    #[must_use]
    pub fn decode(data: &[u8]) -> QueryAnswer {
        decode(data).unwrap_or(QueryAnswer::Unreadable)
    }
}
