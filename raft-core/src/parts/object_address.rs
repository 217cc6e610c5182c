//! How a command or a query names the object that it is for.
//!
//! The first byte is one with which no command of the store begins. Numbers are little-endian.
//!
//! ```text
//! ff 00 · command                        for the default object
//! ff 01 · version u32 · name             names the default object, or raises its version
//! ff 02 · length u8 · name · command     for a shared object
//! ff 03 · version u32 · name             names a shared object, or raises its version
//! ff 04 · index u64                      sessions that were last used before the index evict their responses
//! ff 05 · name                           only a query: it waits for the object, and asks nothing
//! ff 06 · length u8 · name · records     the outcomes of earlier commands (`outcome_records.rs`), level 5
//! ff 07 · version u32 · name             migrates such an object, before its version is raised; level 5
//! ff 08 · length u8 · name · fragment    a part of records that are too long for one entry; level 6
//! ff 10 · index u64 · response           rejects an undecided command (`rejections.rs`); level 6
//! ff 11 · name                           removes a shared object (`removal.rs`); level 6
//! ```

use alloc::string::String;
use alloc::sync::Arc;

use bytes::Bytes;

use crate::access::{self, Caller};
use crate::types::{LogIndex, is_name};

/// The first byte of everything that is not for the store.
pub(super) const OBJECTS: u8 = 0xff;

const FOR_DEFAULT_OBJECT: u8 = 0;
const DEFAULT_OBJECT_VERSION: u8 = 1;
const FOR_SHARED: u8 = 2;
const SHARED_VERSION: u8 = 3;
const FORGET: u8 = 4;
const NOTHING: u8 = 5;
const OUTCOMES: u8 = 6;
const UPGRADE: u8 = 7;
const OUTCOMES_FRAGMENT: u8 = 8;
const REJECT: u8 = 0x10;
const REMOVE: u8 = 0x11;

/// The response to a command or a query for an object that is not there. It had no effect.
pub(crate) const UNKNOWN: &[u8] = b"\xff\xac\xce\x55the cluster has no such object";

/// The name of an object, and its kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    name: Arc<str>,
    is_default: bool,
}

/// A name that breaks the rule of [`Address`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the state machine cannot be named {0:?}: use 1 to 64 letters, digits, dots, underscores and hyphens"
)]
pub struct InvalidName(String);

impl Address {
    /// The address of the object with which a cluster is bootstrapped. It works at every level.
    ///
    /// # Errors
    /// Unless the name consists of 1 to 64 letters, digits, `.`, `_` and `-`.
    pub fn default_object(name: &str) -> Result<Address, InvalidName> {
        Ok(Address { is_default: true, ..Address::shared(name)? })
    }

    /// The address of an object that any cluster can get, from
    /// [`Level::SHARED_OBJECTS`](crate::types::Level::SHARED_OBJECTS) on.
    ///
    /// # Errors
    /// As [`Address::default_object`].
    pub fn shared(name: &str) -> Result<Address, InvalidName> {
        if !is_name(name) {
            return Err(InvalidName(name.into()));
        }
        Ok(Address { name: name.into(), is_default: false })
    }

    /// The object's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether the cluster is bootstrapped with the object.
    #[must_use]
    pub fn is_default(&self) -> bool {
        self.is_default
    }

    /// Encodes a command of the object for the log.
    #[must_use]
    pub fn command(&self, command: &[u8]) -> Bytes {
        if self.is_default {
            return [&[OBJECTS, FOR_DEFAULT_OBJECT], command].concat().into();
        }
        [&[OBJECTS, FOR_SHARED, self.name.len() as u8], self.name.as_bytes(), command].concat().into()
    }

    /// Encodes a query of the object for the replica.
    #[must_use]
    pub fn query(&self, query: &[u8]) -> Bytes {
        self.command(query)
    }

    /// A query that every server answers with nothing, without asking the object. It shows that the object
    /// has caught up.
    #[must_use]
    pub fn nothing(&self) -> Bytes {
        Caller::Member.call(&[&[OBJECTS, NOTHING], self.name.as_bytes()].concat().into())
    }

    /// Encodes the command that removes a shared object. The response is empty, unless it [`is_unknown`].
    #[must_use]
    pub fn removal(&self) -> Bytes {
        [&[OBJECTS, REMOVE], self.name.as_bytes()].concat().into()
    }

    /// Encodes the command that records outcomes.
    pub(crate) fn outcomes(&self, records: &[u8]) -> Bytes {
        [&[OBJECTS, OUTCOMES, self.name.len() as u8], self.name.as_bytes(), records].concat().into()
    }

    /// Encodes the command with one fragment of such records.
    pub(super) fn outcomes_fragment(&self, fragment: &[u8]) -> Bytes {
        [&[OBJECTS, OUTCOMES_FRAGMENT, self.name.len() as u8], self.name.as_bytes(), fragment].concat().into()
    }

    /// Encodes the command that migrates the object.
    pub(crate) fn upgrade(&self, version: u32) -> Bytes {
        [&[OBJECTS, UPGRADE][..], &version.to_le_bytes(), self.name.as_bytes()].concat().into()
    }

    /// Encodes the command that names the object, or raises its version.
    pub(crate) fn version(&self, version: u32) -> Bytes {
        let kind = if self.is_default { DEFAULT_OBJECT_VERSION } else { SHARED_VERSION };
        [&[OBJECTS, kind][..], &version.to_le_bytes(), self.name.as_bytes()].concat().into()
    }
}

/// Encodes the command by which the sessions that were last used before an index discard their responses.
pub(crate) fn forget(before: LogIndex) -> Bytes {
    [&[OBJECTS, FORGET][..], &before.0.to_le_bytes()].concat().into()
}

/// Encodes the command that gives the command at an index this response, unless it has an outcome by then.
pub(crate) fn rejection(index: LogIndex, response: &[u8]) -> Bytes {
    [&[OBJECTS, REJECT][..], &index.0.to_le_bytes(), response].concat().into()
}

/// An object as the log or a snapshot names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ObjectIdentity<'a> {
    pub(crate) name: &'a str,
    pub(super) is_default: bool,
    pub(crate) version: u32,
}

impl<'a> ObjectIdentity<'a> {
    /// Decodes a version and the name after it.
    pub(super) fn decode(is_default: bool, bytes: &'a [u8]) -> Option<ObjectIdentity<'a>> {
        let (version, name) = bytes.split_first_chunk()?;
        let name = core::str::from_utf8(name).ok()?;
        Some(ObjectIdentity { name, is_default, version: u32::from_le_bytes(*version) })
    }

    pub(super) fn address(self) -> Option<Address> {
        if self.is_default { Address::default_object(self.name) } else { Address::shared(self.name) }.ok()
    }
}

/// A command or a query that is not for the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ObjectRequest<'a> {
    /// For the shared object of this name. Without a name, for the default object.
    To(Option<&'a str>, &'a [u8]),
    Version(ObjectIdentity<'a>),
    Forget(LogIndex),
    Nothing(&'a str),
    Outcomes(&'a str, &'a [u8]),
    OutcomesFragment(&'a str, &'a [u8]),
    Upgrade(&'a str, u32),
    Reject(LogIndex, &'a [u8]),
    Remove(&'a str),
    Unreadable,
}

impl<'a> ObjectRequest<'a> {
    /// Decodes a command or a query, with or without its caller. Returns `None` if it is for the store or the
    /// tokens.
    pub(crate) fn decode(called: &'a [u8]) -> Option<ObjectRequest<'a>> {
        let [OBJECTS, rest @ ..] = access::after_caller(called) else { return None };
        Some(ObjectRequest::decode_rest(rest).unwrap_or(ObjectRequest::Unreadable))
    }

    fn decode_rest(rest: &'a [u8]) -> Option<ObjectRequest<'a>> {
        let text = |name| core::str::from_utf8(name).ok();
        match rest {
            [FOR_DEFAULT_OBJECT, content @ ..] => Some(ObjectRequest::To(None, content)),
            [FOR_SHARED, length, rest @ ..] => {
                let (name, content) = rest.split_at_checked(usize::from(*length))?;
                Some(ObjectRequest::To(Some(text(name)?), content))
            }
            [DEFAULT_OBJECT_VERSION, named @ ..] => {
                ObjectIdentity::decode(true, named).map(ObjectRequest::Version)
            }
            [SHARED_VERSION, named @ ..] => ObjectIdentity::decode(false, named).map(ObjectRequest::Version),
            [FORGET, index @ ..] => {
                Some(ObjectRequest::Forget(LogIndex(u64::from_le_bytes(index.try_into().ok()?))))
            }
            [OUTCOMES, length, rest @ ..] => {
                let (name, records) = rest.split_at_checked(usize::from(*length))?;
                Some(ObjectRequest::Outcomes(text(name)?, records))
            }
            [OUTCOMES_FRAGMENT, length, rest @ ..] => {
                let (name, fragment) = rest.split_at_checked(usize::from(*length))?;
                Some(ObjectRequest::OutcomesFragment(text(name)?, fragment))
            }
            [UPGRADE, named @ ..] => {
                ObjectIdentity::decode(false, named).map(|it| ObjectRequest::Upgrade(it.name, it.version))
            }
            [REJECT, rest @ ..] => {
                let (index, response) = rest.split_first_chunk()?;
                Some(ObjectRequest::Reject(LogIndex(u64::from_le_bytes(*index)), response))
            }
            [REMOVE, name @ ..] => text(name).map(ObjectRequest::Remove),
            [NOTHING, name @ ..] => text(name).map(ObjectRequest::Nothing),
            _ => None,
        }
    }

    /// Whether it is about the default object.
    pub(super) fn is_for_default_object(self) -> bool {
        matches!(
            self,
            ObjectRequest::To(None, _) | ObjectRequest::Version(ObjectIdentity { is_default: true, .. })
        )
    }
}

/// Whether this is the response to a command or a query for an object that is not there. It had no effect.
#[must_use]
pub fn is_unknown(result: &[u8]) -> bool {
    result == UNKNOWN
}

/// Whether a command or a query is for the objects, and not for the store or the tokens.
#[must_use]
pub fn is_for_object(data: &[u8]) -> bool {
    ObjectRequest::decode(data).is_some()
}

/// Whether a command in the log belongs to a default object.
#[must_use]
pub fn is_for_default_object(command: &[u8]) -> bool {
    ObjectRequest::decode(command).is_some_and(ObjectRequest::is_for_default_object)
}

/// Returns the object and its version, if a command in the log names an object or raises its version.
#[must_use]
pub fn registered_object(command: &[u8]) -> Option<(Address, u32)> {
    let ObjectRequest::Version(named) = ObjectRequest::decode(command)? else { return None };
    Some((named.address()?, named.version))
}
