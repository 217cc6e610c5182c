//! Encodes transactions and ranges for the HTTP API.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raft_core::kv::{
    Attach, Comparison, Condition, Keys, ListingContent, Operand, Operation, Set, Transaction, Value,
};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use crate::api::value::{BytesAs, InvalidJson, to_json};
use crate::client::{encoded, selection};
use crate::failure::Failure;
use crate::store::backend::PageRequest;

/// A JSON object. Unlike `serde_json::Value`, it keeps the exact text of stored values.
#[derive(Default, Serialize)]
struct Object(BTreeMap<&'static str, Box<RawValue>>);

impl Object {
    fn selecting(keys: &Keys) -> Result<Object, Failure> {
        Ok(selection(keys)?
            .into_iter()
            .fold(Object::default(), |object, (name, text)| object.with(name, text)))
    }

    fn with(mut self, name: &'static str, value: impl Serialize) -> Object {
        self.0.insert(name, to_raw_value(&value).expect("writing into memory"));
        self
    }
}

fn raw(value: &Value) -> Result<Box<RawValue>, InvalidJson> {
    RawValue::from_string(to_json(value, BytesAs::Base64)).map_err(|e| InvalidJson::NotJson(e.to_string()))
}

/// The body of `POST /api/txn`.
pub(super) fn transaction(transaction: &Transaction) -> Result<String, Failure> {
    Ok(serde_json::to_string(&block(transaction, 0)?).expect("writing into memory"))
}

fn block(transaction: &Transaction, position: u32) -> Result<Object, Failure> {
    let block = &transaction.blocks[position as usize];
    let operations = |list: &[Operation]| {
        list.iter().map(|one| operation(transaction, one)).collect::<Result<Vec<_>, _>>()
    };
    Ok(Object::default()
        .with("if", block.conditions.iter().map(condition).collect::<Result<Vec<_>, _>>()?)
        .with("then", operations(&block.then)?)
        .with("else", operations(&block.otherwise)?))
}

fn condition(Condition { keys, is, operand }: &Condition) -> Result<Object, Failure> {
    let is = match is {
        Comparison::Equal => "equal",
        Comparison::Not => "not",
        Comparison::Less => "less",
        Comparison::Greater => "greater",
    };
    let test = Object::default();
    let (property, test) = match operand {
        Operand::Revision(number) => ("revision", test.with(is, number)),
        Operand::Created(number) => ("created", test.with(is, number)),
        Operand::Version(number) => ("version", test.with(is, number)),
        Operand::Lease(number) => ("lease", test.with(is, number)),
        Operand::Value(value) => ("value", test.with(is, raw(value)?)),
    };
    Ok(Object::selecting(keys)?.with(property, test))
}

fn operation(transaction: &Transaction, operation: &Operation) -> Result<Object, Failure> {
    let (name, fields) = match operation {
        Operation::Set(Set { key, value: None, lease, .. }) => {
            let ttl_ms = if let Attach::New { ttl_ms } = lease { Some(ttl_ms) } else { None };
            ("set_ttl", Object::selecting(&Keys::One(key.clone()))?.with("ttl_ms", ttl_ms))
        }
        Operation::Set(set) => {
            let fields = Object::selecting(&Keys::One(set.key.clone()))?
                .with("value", set.value.as_ref().map(raw).transpose()?)
                .with("previous", set.previous);
            match set.lease {
                Attach::Lease(lease) => ("set", fields.with("lease", lease)),
                Attach::New { ttl_ms } => ("set", fields.with("ttl_ms", ttl_ms)),
                Attach::Nothing | Attach::Same => ("set", fields),
            }
        }
        Operation::Delete { keys, previous } => {
            ("delete", Object::selecting(keys)?.with("previous", previous))
        }
        Operation::Get(listing) => {
            let fields = Object::selecting(&listing.keys)?
                .with("order", order(listing.descending))
                .with("limit", listing.limit)
                .with("values", listing.show != ListingContent::Keys)
                .with("count", listing.show == ListingContent::Count);
            ("get", fields)
        }
        Operation::Increment { key, by } => {
            ("increment", Object::selecting(&Keys::One(key.clone()))?.with("by", by))
        }
        Operation::Transact(nested) => ("txn", block(transaction, *nested)?),
    };
    Ok(Object::default().with(name, fields))
}

fn order(descending: bool) -> &'static str {
    if descending { "descending" } else { "ascending" }
}

/// The path and query of `GET /api/keys`.
pub(super) fn page(PageRequest { listing, after, revision }: &PageRequest) -> Result<String, Failure> {
    let mut query = selection(&listing.keys)?;
    query.extend([
        ("order", order(listing.descending).to_owned()),
        ("limit", listing.limit.to_string()),
        ("values", (listing.show != ListingContent::Keys).to_string()),
        ("count", (listing.show == ListingContent::Count).to_string()),
    ]);
    query.extend(after.iter().map(|key| ("after_base64", STANDARD.encode(key))));
    query.extend(revision.map(|revision| ("revision", revision.to_string())));
    let query: Vec<_> = query.iter().map(|(name, text)| format!("{name}={}", encoded(text))).collect();
    Ok(format!("/api/keys?{}", query.join("&")))
}
