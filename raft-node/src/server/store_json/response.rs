//! Writes the results of transactions and listings.

use std::iter::Enumerate;
use std::slice::Iter;

use raft_core::kv::{KeyValue, Keys, OperationResult, Page, TransactionResult};
use raft_core::types::LogIndex;
use serde::Serialize;

use raft_common::api::rows::{push_key, push_key_as, push_row, push_written};
use raft_common::api::value::BytesAs;

/// A JSON document that is being written. Values are copied as they are stored, which serde cannot do without
/// parsing them again.
struct Document(Vec<u8>);

impl Document {
    fn new() -> Document {
        let mut text = Vec::with_capacity(256);
        text.push(b'{');
        Document(text)
    }

    /// Returns the text for the next field or element, after a comma unless it is the first.
    fn next(&mut self) -> &mut Vec<u8> {
        if !matches!(self.0.last(), Some(b'{' | b'[')) {
            self.0.push(b',');
        }
        &mut self.0
    }

    /// Begins a field, and returns the text for its value.
    fn name(&mut self, name: &str) -> &mut Vec<u8> {
        let text = self.next();
        text.push(b'"');
        text.extend_from_slice(name.as_bytes());
        text.extend_from_slice(b"\":");
        text
    }

    fn field(&mut self, name: &str, value: impl Serialize) {
        serde_json::to_writer(self.name(name), &value).expect("writing into memory");
    }

    fn rows(&mut self, name: &str, items: &[KeyValue]) {
        self.name(name).push(b'[');
        items.iter().for_each(|item| push_row(self.next(), item, BytesAs::Base64));
        self.0.push(b']');
    }

    fn page(&mut self, page: &Page) {
        self.rows("items", &page.items);
        self.field("count", page.count);
        self.field("more", page.more);
    }

    /// Writes the fields of a result. For a nested transaction, it leaves the list of results open.
    fn result(&mut self, result: &OperationResult, revision: LogIndex) {
        match result {
            OperationResult::Set { written, previous } => {
                self.field("revision", revision);
                push_written(&mut self.0, written);
                if let Some(previous) = previous {
                    push_row(self.name("previous"), previous, BytesAs::Base64);
                }
            }
            OperationResult::Incremented { value, written } => {
                self.field("value", value);
                self.field("revision", revision);
                push_written(&mut self.0, written);
            }
            OperationResult::Deleted { count, previous } => {
                self.field("deleted", *count > 0);
                self.field("count", count);
                if !previous.is_empty() {
                    self.rows("previous", previous);
                }
            }
            OperationResult::Got(page) => self.page(page),
            OperationResult::Transacted { succeeded, .. } => {
                self.field("succeeded", succeeded);
                self.name("results").push(b'[');
            }
        }
    }

    /// Writes the next `count` results, and closes their list. Those of a nested transaction follow it in
    /// `results`. The depth is that of the request, which is limited.
    fn results(&mut self, results: &mut Results<'_>, count: usize, revision: LogIndex) {
        for _ in 0..count {
            let Some((position, result)) = results.remaining.next() else { break };
            self.next().push(b'{');
            let is_full = results.first_omitted.is_some_and(|first| position >= first);
            match result {
                // Without `items` and `count`, no client can take it for a missing key.
                OperationResult::Got(Page { more: true, .. }) if is_full => {
                    self.field("error", raft_common::failure::omitted_read(true).message);
                    self.field("more", true);
                }
                result => self.result(result, revision),
            }
            if let OperationResult::Transacted { operations, .. } = result {
                self.results(results, *operations as usize, revision);
            }
            self.0.push(b'}');
        }
        self.0.push(b']');
    }

    fn finish(mut self) -> Vec<u8> {
        self.0.push(b'}');
        self.0
    }
}

/// The results of a transaction that are not written yet, with their positions.
struct Results<'a> {
    remaining: Enumerate<Iter<'a, OperationResult>>,
    first_omitted: Option<usize>,
}

/// The result of a transaction, with those of nested ones inside.
pub(super) fn transacted(result: &TransactionResult, revision: LogIndex) -> Vec<u8> {
    let remaining = result.results.iter().enumerate();
    let mut results = Results { remaining, first_omitted: result.first_omitted_read() };
    let mut out = Document::new();
    out.field("succeeded", result.succeeded);
    out.name("results").push(b'[');
    out.results(&mut results, result.results.len(), revision);
    out.field("revision", revision);
    out.finish()
}

/// The response to a write: `{"success":true,"key":…,…}`. The field `key` is always there, because clients
/// rely on it: for several keys, it is their prefix or the first one. A key that is not text appears in
/// `key_base64`, too.
pub(super) fn write(keys: &Keys, result: &OperationResult, revision: LogIndex) -> Vec<u8> {
    let (Keys::One(key) | Keys::Range { from: key, .. }) = keys;
    let mut out = Document::new();
    out.field("success", true);
    out.field("key", String::from_utf8_lossy(key));
    if std::str::from_utf8(key).is_err() {
        push_key(out.next(), key);
    }
    out.result(result, revision);
    if matches!(result, OperationResult::Deleted { .. }) {
        out.field("revision", revision);
    }
    out.finish()
}

/// The response to a listing. `after` continues it, or `after_base64` if the last key is not text.
pub(super) fn range(page: &Page, sizes: Option<Vec<usize>>, revision: LogIndex) -> Vec<u8> {
    let mut out = Document::new();
    out.page(page);
    if let Some(sizes) = sizes {
        out.field("sizes", sizes);
    }
    if let Some(last) = page.items.last().filter(|_| page.more) {
        push_key_as(out.next(), "after", &last.key);
    }
    out.field("revision", revision);
    out.finish()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raft_core::kv::{LeaseId, WrittenKey};

    use super::*;
    use crate::node::Value;

    #[test]
    fn results_of_nested_transactions_are_inside_of_them() {
        let written = WrittenKey { created: LogIndex(3), version: 2, lease: None };
        let set = || OperationResult::Set { written, previous: None };
        let nested = |succeeded, operations| OperationResult::Transacted { succeeded, operations };
        let deleted = OperationResult::Deleted { count: 2, previous: Vec::new() };
        let results =
            vec![nested(true, 2), nested(false, 0), set(), deleted, nested(true, 1), nested(true, 0)];
        let text = transacted(&TransactionResult { succeeded: true, results }, LogIndex(9));
        let set = r#"{"revision":9,"created":3,"version":2}"#;
        let none = r#"{"succeeded":false,"results":[]}"#;
        let expected = [
            r#"{"succeeded":true,"results":[{"succeeded":true,"results":["#,
            none,
            ",",
            set,
            r#"]},{"deleted":true,"count":2},"#,
            r#"{"succeeded":true,"results":[{"succeeded":true,"results":[]}]}]"#,
            r#","revision":9}"#,
        ];
        assert_eq!(String::from_utf8(text).unwrap(), expected.concat());
    }

    #[test]
    fn binary_keys_are_base64() {
        let item = |key: &'static [u8]| KeyValue {
            key: Bytes::from_static(key),
            value: Some(Value::Json(Bytes::from_static(b"1"))),
            revision: LogIndex(2),
            created: LogIndex(1),
            version: 2,
            lease: Some(LeaseId(5)),
        };
        let page = Page { items: vec![item(b"a"), item(&[255])], count: 2, more: true };
        let expected = concat!(
            r#"{"items":[{"key":"a","value":1,"revision":2,"created":1,"version":2,"lease":5},"#,
            r#"{"key_base64":"/w==","value":1,"revision":2,"created":1,"version":2,"lease":5}],"#,
            r#""count":2,"more":true,"after_base64":"/w==","revision":7}"#
        );
        assert_eq!(String::from_utf8(range(&page, None, LogIndex(7))).unwrap(), expected);
    }
}
