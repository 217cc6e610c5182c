//! The table of the store's operations.
//!
//! A row makes an operation available in transactions, with its schema in `/openapi.json`.

use raft_core::kv::{Attach, Listing, ListingContent, Operation, Set};

use super::fields::{FROM, IF, KEY, KEY_BASE64, LEASE, PREFIX, PREVIOUS, TO, TTL_MS, VALUE, field};
pub(crate) use super::object_schema::{Field, Kind, ObjectSchema};
use super::parsed_object::{ParsedObject, lease_id, wrong};
use crate::api::error::RequestError;

/// All operations.
pub(crate) const OPERATIONS: &[OperationSpec] = &[
    SET,
    DELETE,
    GET,
    OperationSpec {
        shape: ObjectSchema {
            name: "increment",
            summary: "Adds to a whole number",
            fields: &[IF, KEY, KEY_BASE64, field("by", Kind::Signed, "What to add; 1 if missing.")],
        },
        read: |given| Ok(Operation::Increment { key: given.key()?, by: given.number("by").unwrap_or(1) }),
    },
    OperationSpec {
        shape: ObjectSchema {
            name: "set_ttl",
            summary: "Gives an existing key a new TTL, or none, and keeps its value",
            fields: &[KEY, KEY_BASE64, TTL_MS],
        },
        read: |given| {
            let lease = given.number("ttl_ms").map_or(Attach::Nothing, |ttl_ms| Attach::New { ttl_ms });
            Ok(Operation::Set(Set { key: given.key()?, value: None, lease, previous: false }))
        },
    },
];

/// An operation as clients write it.
#[derive(Debug)]
pub(crate) struct OperationSpec {
    /// Its name and its fields. The first field of an operation with an endpoint is `if`.
    pub(crate) shape: ObjectSchema,
    /// Makes the operation from the fields.
    pub(super) read: fn(&ParsedObject<'_>) -> Result<Operation, RequestError>,
}

impl OperationSpec {
    /// Returns the operation whose endpoint has this path.
    pub(crate) fn at(path: &str) -> Option<&'static OperationSpec> {
        let name = path.strip_prefix("/api/")?;
        OPERATIONS
            .iter()
            .find(|OperationSpec { shape, .. }| shape.name == name && shape.fields[0].name == IF.name)
    }
}

const SET: OperationSpec = OperationSpec {
    shape: ObjectSchema {
        name: "set",
        summary: "Sets a key",
        fields: &[IF, KEY, KEY_BASE64, VALUE, LEASE, TTL_MS, PREVIOUS],
    },
    read: read_set,
};

fn read_set(given: &ParsedObject<'_>) -> Result<Operation, RequestError> {
    let key = given.key()?;
    let value = Some(given.value("value")?);
    let lease = match (given.number("lease"), given.number("ttl_ms")) {
        (Some(_), Some(_)) => return Err(wrong("give `lease` or `ttl_ms`, not both")),
        (Some(lease), None) => Attach::Lease(lease_id(lease)?),
        (None, Some(ttl_ms)) => Attach::New { ttl_ms },
        (None, None) => Attach::Nothing,
    };
    Ok(Operation::Set(Set { key, value, lease, previous: given.flag("previous").unwrap_or(false) }))
}

const DELETE: OperationSpec = OperationSpec {
    shape: ObjectSchema {
        name: "delete",
        summary: "Deletes a key, or those with a prefix or in a range: at most 100,000 at once",
        fields: &[IF, KEY, KEY_BASE64, PREFIX, FROM, TO, PREVIOUS],
    },
    read: |given| {
        Ok(Operation::Delete { keys: given.keys()?, previous: given.flag("previous").unwrap_or(false) })
    },
};

const ORDER: Field = field("order", Kind::Word(&["ascending", "descending"]), "`ascending` or `descending`.");
const LIMIT: Field = field("limit", Kind::Count, "The most keys to return.");
const VALUES: Field = field("values", Kind::Flag, "`false` returns only keys.");
const COUNT: Field = field("count", Kind::Flag, "`true` returns only their number.");

const GET: OperationSpec = OperationSpec {
    shape: ObjectSchema {
        name: "get",
        summary: "Reads keys",
        fields: &[KEY, KEY_BASE64, PREFIX, FROM, TO, ORDER, LIMIT, VALUES, COUNT],
    },
    read: read_get,
};

fn read_get(given: &ParsedObject<'_>) -> Result<Operation, RequestError> {
    let keys = given.keys()?;
    let descending = match given.text("order") {
        None | Some("ascending") => false,
        Some("descending") => true,
        Some(other) => {
            return Err(wrong(format!("field `order` is {other:?}: it must be ascending or descending")));
        }
    };
    let show = show(given.flag("values").unwrap_or(true), given.flag("count").unwrap_or(false));
    Ok(Operation::Get(Listing { keys, descending, limit: given.number("limit").unwrap_or(u32::MAX), show }))
}

/// What a listing shows.
pub(super) fn show(values: bool, count: bool) -> ListingContent {
    match (count, values) {
        (true, _) => ListingContent::Count,
        (false, true) => ListingContent::Values,
        (false, false) => ListingContent::Keys,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_conditional_operations_have_an_endpoint() {
        assert!(OperationSpec::at("/api/increment").is_some());
        assert!(OperationSpec::at("/api/get").is_none());
    }
}
