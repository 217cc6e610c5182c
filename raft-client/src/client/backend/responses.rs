//! Decodes the responses of the HTTP API.

use std::collections::BTreeMap;
use std::fmt::Display;

use bytes::Bytes;
use raft_common::api::rows::Row;
use raft_common::api::value;
use raft_common::failure::{Failure, FailureCode};
use raft_core::kv::{
    KeyValue, LeaseInfo, Operation, OperationResult, Page, Set, Transaction, TransactionResult, Value,
};
use raft_core::types::LogIndex as Revision;
use serde::Deserialize;
use serde_json::value::RawValue;

fn malformed(error: impl Display) -> Failure {
    Failure::new(FailureCode::Protocol, format!("cannot parse the response: {error}"))
}

pub(crate) fn parse<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, Failure> {
    serde_json::from_slice(json).map_err(malformed)
}

/// A JSON object within a response. Values share the memory of `body`.
struct Object<'a> {
    body: &'a Bytes,
    fields: BTreeMap<&'a str, &'a RawValue>,
}

impl<'a> Object<'a> {
    fn of(body: &'a Bytes) -> Result<Object<'a>, Failure> {
        Ok(Object { body, fields: parse(body)? })
    }

    /// A missing field counts as null.
    fn get<T: Deserialize<'a>>(&self, name: &str) -> Result<T, Failure> {
        let json = self.fields.get(name).copied().map_or("null", RawValue::get);
        serde_json::from_str(json).map_err(|error| malformed(format!("field `{name}`: {error}")))
    }

    fn rows(&self, rows: impl IntoIterator<Item = Row<'a>>) -> Result<Vec<KeyValue>, Failure> {
        rows.into_iter().map(|row| row.decode(self.body).map_err(malformed)).collect()
    }

    fn page(&self) -> Result<Page, Failure> {
        let items = self.rows(self.get::<Vec<_>>("items")?)?;
        Ok(Page { items, count: self.get("count")?, more: self.get("more")? })
    }
}

pub(crate) fn field<'a, T: Deserialize<'a>>(body: &'a Bytes, name: &str) -> Result<T, Failure> {
    Object::of(body)?.get(name)
}

pub(super) fn page(body: &Bytes) -> Result<(Page, Revision), Failure> {
    let response = Object::of(body)?;
    Ok((response.page()?, response.get("revision")?))
}

pub(crate) fn transaction(
    body: &Bytes,
    request: &Transaction,
) -> Result<(TransactionResult, Revision), Failure> {
    transaction_result(&Object::of(body)?, request)
}

/// Decodes the part of a response to an extended transaction that a plain one has too.
pub(crate) fn extended_transaction(
    body: &Bytes,
    request: &Transaction,
) -> Result<(TransactionResult, Revision), Failure> {
    transaction_result(&Object { body, fields: field(body, "txn")? }, request)
}

fn transaction_result(
    response: &Object<'_>,
    request: &Transaction,
) -> Result<(TransactionResult, Revision), Failure> {
    let mut results = Vec::new();
    add_results(response, request, 0, &mut results)?;
    Ok((TransactionResult { succeeded: response.get("succeeded")?, results }, response.get("revision")?))
}

/// Appends the results of the block at `position`. Those of a nested transaction follow its own.
fn add_results(
    response: &Object<'_>,
    request: &Transaction,
    position: u32,
    results: &mut Vec<OperationResult>,
) -> Result<(), Failure> {
    let block = &request.blocks[position as usize];
    let operations = if response.get("succeeded")? { &block.then } else { &block.otherwise };
    for (operation, json) in operations.iter().zip(response.get::<Vec<&RawValue>>("results")?) {
        let json = json.get().as_bytes();
        // Large transactions consist of these, and need no lookup of fields.
        if let Operation::Set(Set { previous: false, .. }) = operation {
            results.push(OperationResult::Set { written: parse(json)?, previous: None });
            continue;
        }
        let fields = Object { body: response.body, fields: parse(json)? };
        results.push(result(&fields, operation, json)?);
        if let Operation::Transact(nested) = operation {
            add_results(&fields, request, *nested, results)?;
        }
    }
    Ok(())
}

fn result(result: &Object<'_>, operation: &Operation, json: &[u8]) -> Result<OperationResult, Failure> {
    Ok(match operation {
        Operation::Set(_) => {
            let previous = result.rows(result.get::<Option<_>>("previous")?)?.pop();
            OperationResult::Set { written: parse(json)?, previous }
        }
        Operation::Delete { .. } => {
            let previous = result.rows(result.get::<Option<Vec<_>>>("previous")?.unwrap_or_default())?;
            OperationResult::Deleted { count: result.get("count")?, previous }
        }
        Operation::Get(_) if result.fields.contains_key("error") => {
            OperationResult::Got(Page { more: true, ..Page::default() })
        }
        Operation::Get(_) => OperationResult::Got(result.page()?),
        Operation::Increment { .. } => {
            OperationResult::Incremented { value: result.get("value")?, written: parse(json)? }
        }
        Operation::Transact(_) => OperationResult::Transacted {
            succeeded: result.get("succeeded")?,
            operations: result.get::<Vec<&RawValue>>("results")?.len() as u32,
        },
    })
}

pub(super) fn leases(body: &Bytes) -> Result<Vec<LeaseInfo>, Failure> {
    let leases: Vec<&RawValue> = field(body, "leases")?;
    leases.into_iter().map(|json| lease(&body.slice_ref(json.get().as_bytes()))).collect()
}

pub(super) fn lease(body: &Bytes) -> Result<LeaseInfo, Failure> {
    let response = Object::of(body)?;
    let key = |json: &RawValue| match value::decode(body, json.get()) {
        Value::Json(text) => parse::<String>(&text).map(Bytes::from),
        Value::Bytes(key) => Ok(key),
    };
    let keys: Option<Vec<&RawValue>> = response.get("keys")?;
    Ok(LeaseInfo {
        lease: response.get("lease")?,
        ttl_ms: response.get("ttl_ms")?,
        remaining_ms: response.get("remaining_ms")?,
        keys: keys.into_iter().flatten().map(key).collect::<Result<_, _>>()?,
    })
}
