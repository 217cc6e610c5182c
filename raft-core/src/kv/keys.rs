//! Selections of keys, and the pages in which a listing returns them.

use alloc::vec::Vec;
use core::ops::Bound;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::lease::LeaseId;
use super::value::Value;
use crate::types::LogIndex;

/// A selection of keys, ordered by their bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Keys {
    /// One key.
    One(Bytes),
    /// The keys from `from` on, up to but without `to`.
    Range {
        /// The first key; empty for the first of all.
        from: Bytes,
        /// The end; `None` if there is none.
        to: Option<Bytes>,
    },
}

impl Keys {
    /// All keys.
    #[must_use]
    pub const fn all() -> Keys {
        Keys::Range { from: Bytes::new(), to: None }
    }

    /// The keys that start with a prefix.
    #[must_use]
    pub fn starting_with(prefix: &[u8]) -> Keys {
        // The first key after all of these is the prefix with its last byte raised. A byte 255 cannot be
        // raised, so the one before it is.
        let raised = prefix.iter().rposition(|byte| *byte < u8::MAX).map(|last| {
            let mut end = prefix[..=last].to_vec();
            end[last] += 1;
            end.into()
        });
        Keys::Range { from: Bytes::copy_from_slice(prefix), to: raised }
    }

    /// Whether the selection has this key.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Keys::One(one) => one == key,
            Keys::Range { from, to } => key >= &from[..] && to.as_ref().is_none_or(|to| key < &to[..]),
        }
    }

    /// Whether the other selection has every key of this one.
    #[must_use]
    pub fn are_within(&self, other: &Keys) -> bool {
        let Some((from, to)) = self.bounds() else { return true };
        match (from, to, other) {
            (Bound::Included(from), Bound::Included(_), _) => other.contains(from),
            (_, _, Keys::One(_)) => false,
            (Bound::Included(from), Bound::Excluded(to), Keys::Range { from: first, to: end }) => {
                from >= &first[..] && end.as_ref().is_none_or(|end| to <= &end[..])
            }
            (Bound::Included(from), _, Keys::Range { from: first, to: None }) => from >= &first[..],
            _ => false,
        }
    }

    /// Divides the selection after a key, which need not belong to it: what comes up to and with the key, and
    /// what follows. If `descending`, the last key comes first.
    #[must_use]
    pub fn split_after(&self, key: &[u8], descending: bool) -> (Keys, Keys) {
        let (from, to) = match self {
            Keys::Range { from, to } => (from, to),
            Keys::One(one) => {
                let none = Keys::Range { from: Bytes::new(), to: Some(Bytes::new()) };
                let follows = if descending { one < key } else { one > key };
                return if follows { (none, self.clone()) } else { (self.clone(), none) };
            }
        };
        // The next possible key is this one with a zero byte added.
        let at: Bytes = if descending { key.to_vec() } else { [key, &[0]].concat() }.into();
        let at = if at < *from { from.clone() } else { at };
        let at = if let Some(to) = to.as_ref().filter(|to| at > **to) { to.clone() } else { at };
        let before = Keys::Range { from: from.clone(), to: Some(at.clone()) };
        let after = Keys::Range { from: at, to: to.clone() };
        if descending { (after, before) } else { (before, after) }
    }

    /// The bounds for a search in an ordered map. `None` if no key can lie between them.
    pub(super) fn bounds(&self) -> Option<Bounds<'_>> {
        match self {
            Keys::One(key) => Some((Bound::Included(key), Bound::Included(key))),
            Keys::Range { from, to: None } => Some((Bound::Included(from), Bound::Unbounded)),
            Keys::Range { from, to: Some(to) } => {
                (from < to).then_some((Bound::Included(&from[..]), Bound::Excluded(&to[..])))
            }
        }
    }
}

/// Where a search in an ordered map begins and ends.
pub(super) type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// Which keys to return, and what of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// The keys.
    pub keys: Keys,
    /// Whether the last key comes first.
    pub descending: bool,
    /// The maximum number of keys.
    pub limit: u32,
    /// What to return of them.
    pub show: ListingContent,
}

/// What a listing returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListingContent {
    /// Keys with their values.
    #[default]
    Values,
    /// Keys without their values.
    Keys,
    /// Only the number of keys.
    Count,
}

/// A key with all that the store knows of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// Its value; `None` if only the key was requested.
    pub value: Option<Value>,
    /// The revision at which it last changed.
    pub revision: LogIndex,
    /// The revision at which it was created.
    pub created: LogIndex,
    /// How often it was set since it was created.
    pub version: u64,
    /// Its lease, if it has one.
    pub lease: Option<LeaseId>,
}

impl KeyValue {
    /// About how many bytes of a page it takes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Value::len) + 32
    }
}

/// Keys that a listing found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// In the order that was requested; empty if only the number was.
    pub items: Vec<KeyValue>,
    /// The number of selected keys, if requested; otherwise of those in `items`.
    pub count: u64,
    /// Whether more keys follow.
    pub more: bool,
}
