//! Converts the fields that a client gave into keys, values and numbers.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use raft_common::api::protocol::MAX_LEASE;
use raft_common::api::value;
use raft_core::kv::{Key, Keys, LeaseId, Value};
use serde_json::value::RawValue;

use super::fields::{KEY, KEY_BASE64, SELECTION};
use super::object_schema::Item;
use crate::api::error::RequestError;

/// An object of a request. Its methods return `None` for a field that is missing or null.
#[derive(Clone, Copy)]
pub(super) struct ParsedObject<'a> {
    /// The whole request. Values share its memory.
    pub(super) body: &'a Bytes,
    pub(super) object: &'a Item<'a>,
    /// What errors call the object.
    pub(super) what: fmt::Arguments<'a>,
}

impl<'a> ParsedObject<'a> {
    pub(super) fn item(&self, name: &str) -> Option<&'a Item<'a>> {
        self.object.fields().find(|(given, _)| *given == name).map(|(_, item)| item)
    }

    pub(super) fn text(&self, name: &str) -> Option<&'a str> {
        if let Item::Text(text) = self.item(name)? { Some(text) } else { None }
    }

    pub(super) fn flag(&self, name: &str) -> Option<bool> {
        if let Item::Flag(flag) = self.item(name)? { Some(*flag) } else { None }
    }

    /// Returns a number. `T` is the type that the field's kind names.
    pub(super) fn number<T: TryFrom<i128>>(&self, name: &str) -> Option<T> {
        if let Item::Number(number) = self.item(name)? { T::try_from(*number).ok() } else { None }
    }

    pub(super) fn json(&self, name: &str) -> Option<&'a RawValue> {
        if let Item::Json(json) = self.item(name)? { Some(json) } else { None }
    }

    pub(super) fn list(&self, name: &str) -> &'a [Item<'a>] {
        if let Some(Item::List(items)) = self.item(name) { items } else { &[] }
    }

    /// Returns a value for the store.
    pub(super) fn value(&self, name: &str) -> Result<Value, RequestError> {
        let json = self.json(name).ok_or_else(|| self.needs(&format!("the field `{name}`")))?;
        value::part_of(self.body, json).map_err(|error| wrong(format!("field `{name}` {error}")))
    }

    /// Returns the key in `key` or `key_base64`.
    pub(super) fn key(&self) -> Result<Bytes, RequestError> {
        one_key(self.text(KEY.name), self.text(KEY_BASE64.name))?.ok_or_else(|| self.needs("the field `key`"))
    }

    /// Returns the selected keys: one key, those with a prefix, or a range.
    pub(super) fn keys(&self) -> Result<Keys, RequestError> {
        select(SELECTION.map(|field| self.text(field.name)))?
            .ok_or_else(|| self.needs("`key`, `prefix`, or a range with `from` and `to`"))
    }

    pub(super) fn needs(&self, missing: &str) -> RequestError {
        wrong(format!("{} needs {missing}", self.what))
    }
}

pub(crate) fn wrong(detail: impl Into<String>) -> RequestError {
    RequestError::Invalid(detail.into())
}

fn one_key(text: Option<&str>, base64: Option<&str>) -> Result<Option<Bytes>, RequestError> {
    let key = match (text, base64) {
        (Some(_), Some(_)) => return Err(wrong("give `key` or `key_base64`, not both")),
        (Some(key), None) => key.as_bytes().to_vec(),
        (None, Some(text)) => STANDARD
            .decode(text)
            .map_err(|error| wrong(format!("field `key_base64` is not base64: {error}")))?,
        (None, None) => return Ok(None),
    };
    match key.len() {
        0 => Err(wrong("the key is empty: it needs at least 1 byte")),
        size if size > Key::MAX_LEN => {
            Err(RequestError::TooLarge { what: "the key", size, limit: Key::MAX_LEN })
        }
        _ => Ok(Some(key.into())),
    }
}

/// Returns the keys that the fields of [`SELECTION`] select; `None` if all of them are missing.
pub(super) fn select(
    [key, key_base64, prefix, from, to]: [Option<&str>; 5],
) -> Result<Option<Keys>, RequestError> {
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    match (one_key(key, key_base64)?, prefix, from.or(to)) {
        (Some(key), None, None) => Ok(Some(Keys::One(key))),
        (None, Some(prefix), None) => Ok(Some(Keys::starting_with(prefix.as_bytes()))),
        (None, None, Some(_)) => Ok(Some(Keys::Range { from: bytes(from.unwrap_or("")), to: to.map(bytes) })),
        (None, None, None) => Ok(None),
        _ => Err(wrong("give only one of `key`, `prefix`, and a range with `from` and `to`")),
    }
}

/// Checks the id of a lease.
pub(crate) fn lease_id(id: u64) -> Result<LeaseId, RequestError> {
    match id {
        1..=MAX_LEASE => Ok(LeaseId(id)),
        _ => Err(wrong(format!("{id} cannot be a lease: it must be from 1 to {MAX_LEASE}"))),
    }
}
