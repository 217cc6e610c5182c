//! Encodes transactions and selections of keys for the HTTP API.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raft_core::kv::{
    Attach, Comparison, Condition, Keys, ListingContent, Operand, Operation, Set, Transaction, Value,
};
use serde::Serialize;
use serde_json::value::RawValue;

use super::rows::push_key;
use super::value::{BytesAs, InvalidJson, push_json};

/// Why the HTTP API cannot express a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRequest {
    /// A value claims to be JSON, but is not.
    #[error("the value {0}")]
    Value(#[from] InvalidJson),
    /// A bound of a range is not UTF-8.
    #[error("the bounds of a range must be text: select a larger range, and filter its keys")]
    BinaryBound,
}

/// Writes JSON directly, because a transaction may have many thousands of operations. Stored values keep
/// their exact text.
struct Body(Vec<u8>);

impl Body {
    /// Writes a comma, unless an object or array has just begun.
    fn separate(&mut self) {
        if !matches!(self.0.last(), Some(b'{' | b'[')) {
            self.0.push(b',');
        }
    }

    /// Begins a field. Its name needs no escapes.
    fn name(&mut self, name: &str) {
        self.separate();
        self.0.push(b'"');
        self.0.extend_from_slice(name.as_bytes());
        self.0.extend_from_slice(b"\":");
    }

    fn field(&mut self, name: &str, value: impl Serialize) {
        self.name(name);
        serde_json::to_writer(&mut self.0, &value).expect("writing into memory");
    }

    fn value(&mut self, name: &str, value: &Value) -> Result<(), InvalidJson> {
        if let Value::Json(text) = value {
            serde_json::from_slice::<&RawValue>(text)
                .map_err(|error| InvalidJson::NotJson(error.to_string()))?;
        }
        self.name(name);
        push_json(&mut self.0, value, BytesAs::Base64);
        Ok(())
    }

    /// Begins a field that is an object.
    fn open(&mut self, name: &str) {
        self.name(name);
        self.0.push(b'{');
    }

    fn close(&mut self) {
        self.0.push(b'}');
    }

    /// Writes a field that is an array of objects. `write` writes the fields of one.
    fn list<T>(
        &mut self,
        name: &str,
        items: &[T],
        write: impl Fn(&mut Body, &T) -> Result<(), InvalidRequest>,
    ) -> Result<(), InvalidRequest> {
        self.name(name);
        self.0.push(b'[');
        for item in items {
            self.separate();
            self.0.push(b'{');
            write(self, item)?;
            self.close();
        }
        self.0.push(b']');
        Ok(())
    }

    fn key(&mut self, key: &[u8]) {
        self.separate();
        push_key(&mut self.0, key);
    }

    fn keys(&mut self, keys: &Keys) -> Result<(), InvalidRequest> {
        match keys {
            Keys::One(key) => self.key(key),
            Keys::Range { .. } => {
                selection(keys)?.into_iter().for_each(|(name, text)| self.field(name, text))
            }
        }
        Ok(())
    }

    fn block(&mut self, transaction: &Transaction, position: u32) -> Result<(), InvalidRequest> {
        let block = &transaction.blocks[position as usize];
        self.list("if", &block.conditions, Body::condition)?;
        self.list("then", &block.then, |body, operation| body.operation(transaction, operation))?;
        self.list("else", &block.otherwise, |body, operation| body.operation(transaction, operation))
    }

    fn condition(&mut self, Condition { keys, is, operand }: &Condition) -> Result<(), InvalidRequest> {
        let is = match is {
            Comparison::Equal => "equal",
            Comparison::Not => "not",
            Comparison::Less => "less",
            Comparison::Greater => "greater",
        };
        self.keys(keys)?;
        let (property, number) = match operand {
            Operand::Revision(number) => ("revision", number),
            Operand::Created(number) => ("created", number),
            Operand::Version(number) => ("version", number),
            Operand::Lease(number) => ("lease", number),
            Operand::Value(value) => {
                self.open("value");
                self.value(is, value)?;
                self.close();
                return Ok(());
            }
        };
        self.open(property);
        self.field(is, number);
        self.close();
        Ok(())
    }

    fn operation(&mut self, transaction: &Transaction, operation: &Operation) -> Result<(), InvalidRequest> {
        match operation {
            Operation::Set(Set { key, value: None, lease, .. }) => {
                self.open("set_ttl");
                self.key(key);
                self.field("ttl_ms", if let Attach::New { ttl_ms } = lease { Some(ttl_ms) } else { None });
            }
            Operation::Set(Set { key, value: Some(value), lease, previous }) => {
                self.open("set");
                self.key(key);
                self.value("value", value)?;
                if *previous {
                    self.field("previous", true);
                }
                match lease {
                    Attach::Lease(lease) => self.field("lease", lease),
                    Attach::New { ttl_ms } => self.field("ttl_ms", ttl_ms),
                    Attach::Nothing | Attach::Same => {}
                }
            }
            Operation::Delete { keys, previous } => {
                self.open("delete");
                self.keys(keys)?;
                self.field("previous", previous);
            }
            Operation::Get(listing) => {
                self.open("get");
                self.keys(&listing.keys)?;
                self.field("order", order(listing.descending));
                self.field("limit", listing.limit);
                self.field("values", listing.show != ListingContent::Keys);
                self.field("count", listing.show == ListingContent::Count);
            }
            Operation::Increment { key, by } => {
                self.open("increment");
                self.key(key);
                self.field("by", by);
            }
            Operation::Transact(nested) => {
                self.open("txn");
                self.block(transaction, *nested)?;
            }
        }
        self.close();
        Ok(())
    }
}

/// The body of `POST /api/txn`.
pub fn transaction_body(transaction: &Transaction) -> Result<String, InvalidRequest> {
    let mut body = Body(b"{".to_vec());
    body.block(transaction, 0)?;
    body.close();
    Ok(String::from_utf8(body.0).expect("each part is UTF-8"))
}

/// The value of the parameter or field `order`.
#[must_use]
pub fn order(descending: bool) -> &'static str {
    if descending { "descending" } else { "ascending" }
}

/// The query parameters or JSON fields that select keys.
pub fn selection(keys: &Keys) -> Result<Vec<(&'static str, String)>, InvalidRequest> {
    let text = |bound: &[u8]| String::from_utf8(bound.to_vec()).map_err(|_| InvalidRequest::BinaryBound);
    Ok(match keys {
        Keys::One(key) => match text(key) {
            Ok(key) => vec![("key", key)],
            Err(_) => vec![("key_base64", STANDARD.encode(key))],
        },
        Keys::Range { from, .. } if *keys == Keys::starting_with(from) => vec![("prefix", text(from)?)],
        Keys::Range { from, to: None } => vec![("from", text(from)?)],
        Keys::Range { from, to: Some(to) } => vec![("from", text(from)?), ("to", text(to)?)],
    })
}
