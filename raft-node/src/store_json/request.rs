//! Reads transactions, conditions and operations.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use raft_core::kv::{
    Attach, Block, Comparison, Condition, Effect, Keys, LeaseId, Listing, Operand, Operation, Set, Show,
    Transaction,
};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::bodies::{
    BlockBody, ConditionBody, DeleteBody, GetBody, IncrementBody, Object, OperationBody, SetBody, Text,
};
use super::fields::{Fields, wrong};
use crate::error::RequestError;
use crate::http::json;
use crate::node::{Key, Value};
use crate::value;

/// How deep transactions may be nested.
const MAX_DEPTH: usize = 16;

/// Which keys an operation is for: one key, those with a prefix, or a range.
#[derive(Clone, Debug, Default)]
pub(crate) struct Where<'a> {
    pub(crate) key: Option<Cow<'a, str>>,
    pub(crate) key_base64: Option<Cow<'a, str>>,
    pub(crate) prefix: Option<Cow<'a, str>>,
    pub(crate) from: Option<Cow<'a, str>>,
    pub(crate) to: Option<Cow<'a, str>>,
}

impl<'a> Where<'a> {
    fn of(key: Option<Text<'a>>, key_base64: Option<Text<'a>>) -> Where<'a> {
        Where { key: plain(key), key_base64: plain(key_base64), ..Where::default() }
    }

    fn or(self, prefix: Option<Text<'a>>, from: Option<Text<'a>>, to: Option<Text<'a>>) -> Where<'a> {
        Where { prefix: plain(prefix), from: plain(from), to: plain(to), ..self }
    }

    /// The only key.
    fn one(&self) -> Result<Option<Bytes>, RequestError> {
        let key = match (&self.key, &self.key_base64) {
            (Some(_), Some(_)) => return Err(wrong("give `key` or `key_base64`, not both")),
            (Some(key), None) => key.as_bytes().to_vec(),
            (None, Some(text)) => STANDARD
                .decode(text.as_bytes())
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

    /// The selected keys. `None` if nothing selects any.
    pub(crate) fn keys(&self) -> Result<Option<Keys>, RequestError> {
        let bytes = |text: &Cow<'_, str>| Bytes::copy_from_slice(text.as_bytes());
        let is_range = self.from.is_some() || self.to.is_some();
        match (self.one()?, &self.prefix, is_range) {
            (Some(key), None, false) => Ok(Some(Keys::One(key))),
            (None, Some(prefix), false) => Ok(Some(Keys::starting_with(prefix.as_bytes()))),
            (None, None, true) => Ok(Some(Keys::Range {
                from: self.from.as_ref().map(bytes).unwrap_or_default(),
                to: self.to.as_ref().map(bytes),
            })),
            (None, None, false) => Ok(None),
            _ => Err(wrong("give only one of `key`, `prefix`, and a range with `from` and `to`")),
        }
    }
}

fn plain(text: Option<Text<'_>>) -> Option<Cow<'_, str>> {
    text.map(|Text(text)| text)
}

fn one_key(of: &Where<'_>, what: &str) -> Result<Bytes, RequestError> {
    of.one()?.ok_or_else(|| wrong(format!("{what} needs the field `key`")))
}

fn some_keys(of: &Where<'_>, what: &str) -> Result<Keys, RequestError> {
    let missing = || wrong(format!("{what} needs `key`, `prefix`, or a range with `from` and `to`"));
    of.keys()?.ok_or_else(missing)
}

pub(crate) fn lease_id(id: u64) -> Result<LeaseId, RequestError> {
    match id {
        1..=0x7fff_ffff_ffff_ffff => Ok(LeaseId(id)),
        _ => Err(wrong(format!("{id} cannot be a lease: it must be from 1 to {}", i64::MAX))),
    }
}

/// Reads a JSON object.
fn parse<'a, T: Deserialize<'a>>(body: &'a Bytes) -> Result<T, RequestError> {
    json::read(body).map_err(wrong)
}

/// Reads the body of `POST /api/txn`.
pub(crate) fn transaction(body: &Bytes) -> Result<Transaction, RequestError> {
    let mut reader = Reader { body, blocks: Vec::new() };
    reader.add_block(parse(body)?, 0)?;
    Ok(Transaction { blocks: reader.blocks })
}

/// Converts the parts of a transaction.
struct Reader<'a> {
    /// The text. Values share its memory.
    body: &'a Bytes,
    /// The transaction itself, followed by those nested in it.
    blocks: Vec<Block>,
}

impl<'a> Reader<'a> {
    /// Adds a transaction and those nested in it. Returns its position.
    fn add_block(&mut self, block: BlockBody<'a>, depth: usize) -> Result<u32, RequestError> {
        if depth > MAX_DEPTH {
            return Err(wrong(format!("transactions are nested deeper than {MAX_DEPTH} levels")));
        }
        let position = self.blocks.len();
        self.blocks.push(Block::default());
        let mut conditions = Vec::new();
        for Object(condition) in block.conditions.unwrap_or_default() {
            add_condition(self.body, *condition, &mut conditions)?;
        }
        let then = self.operations(block.then, depth)?;
        let otherwise = self.operations(block.otherwise, depth)?;
        self.blocks[position] = Block { conditions, then, otherwise };
        u32::try_from(position).map_err(|_| wrong("the transaction is too large"))
    }

    fn operations(
        &mut self,
        operations: Option<Vec<Object<OperationBody<'a>>>>,
        depth: usize,
    ) -> Result<Vec<Operation>, RequestError> {
        let operations = operations.unwrap_or_default().into_iter();
        operations.map(|Object(operation)| self.operation(*operation, depth)).collect()
    }

    fn operation(&mut self, body: OperationBody<'a>, depth: usize) -> Result<Operation, RequestError> {
        let OperationBody { set, delete, get, increment, txn } = body;
        match (set, delete, get, increment, txn) {
            (Some(Object(set)), None, None, None, None) => {
                no_condition(set.condition.as_ref(), "set")?;
                read_set(self.body, *set).map(Operation::Set)
            }
            (None, Some(Object(delete)), None, None, None) => {
                no_condition(delete.condition.as_ref(), "delete")?;
                read_delete(*delete, "`delete`")
            }
            (None, None, Some(Object(get)), None, None) => read_get(*get),
            (None, None, None, Some(Object(increment)), None) => {
                no_condition(increment.condition.as_ref(), "increment")?;
                read_increment(*increment, "`increment`")
            }
            (None, None, None, None, Some(Object(block))) => {
                self.add_block(*block, depth + 1).map(Operation::Transact)
            }
            _ => Err(wrong(
                "an operation is an object with one of `set`, `delete`, `get`, `increment` and `txn`",
            )),
        }
    }
}

/// Refuses the field `if`, which only a write of its own has.
fn no_condition(condition: Option<&Object<ConditionBody<'_>>>, what: &str) -> Result<(), RequestError> {
    match condition {
        Some(_) => Err(wrong(format!(
            "`{what}` has no field `if` within a transaction: give the transaction the condition"
        ))),
        None => Ok(()),
    }
}

fn read_set(body: &Bytes, set: SetBody<'_>) -> Result<Set, RequestError> {
    let key = one_key(&Where::of(set.key, set.key_base64), "`set`")?;
    let value = value::part_of(body, set.value).map_err(|error| wrong(format!("field `value` {error}")))?;
    let lease = match (set.lease, set.ttl_ms) {
        (Some(_), Some(_)) => return Err(wrong("give `lease` or `ttl_ms`, not both")),
        (Some(lease), None) => Attach::Lease(lease_id(lease)?),
        (None, Some(ttl_ms)) => Attach::New { ttl_ms },
        (None, None) => Attach::Nothing,
    };
    Ok(Set { key, value: Some(value), lease, previous: set.previous.unwrap_or_default() })
}

fn read_delete(body: DeleteBody<'_>, what: &str) -> Result<Operation, RequestError> {
    let of = Where::of(body.key, body.key_base64).or(body.prefix, body.from, body.to);
    Ok(Operation::Delete { keys: some_keys(&of, what)?, previous: body.previous.unwrap_or_default() })
}

fn read_get(body: GetBody<'_>) -> Result<Operation, RequestError> {
    let of = Where::of(body.key, body.key_base64).or(body.prefix, body.from, body.to);
    let keys = some_keys(&of, "`get`")?;
    let descending = match plain(body.order).as_deref() {
        None | Some("ascending") => false,
        Some("descending") => true,
        Some(other) => {
            return Err(wrong(format!("field `order` is {other:?}: it must be ascending or descending")));
        }
    };
    let show = show(body.values.unwrap_or(true), body.count.unwrap_or_default());
    Ok(Operation::Get(Listing { keys, descending, limit: body.limit.unwrap_or(u32::MAX), show }))
}

fn read_increment(body: IncrementBody<'_>, what: &str) -> Result<Operation, RequestError> {
    let key = one_key(&Where::of(body.key, body.key_base64), what)?;
    Ok(Operation::Increment { key, by: body.by.unwrap_or(1) })
}

/// What a listing shows.
pub(crate) fn show(values: bool, count: bool) -> Show {
    match (count, values) {
        (true, _) => Show::Count,
        (false, true) => Show::Values,
        (false, false) => Show::Keys,
    }
}

/// A write with conditions on its key.
#[derive(Debug)]
pub(crate) struct Conditional {
    pub(crate) conditions: Vec<Condition>,
    pub(crate) operation: Operation,
}

/// Reads the body of `POST /api/set`, `/api/delete` or `/api/increment` with all their fields.
pub(crate) fn write(body: &Bytes, what: Write) -> Result<Conditional, RequestError> {
    let (condition, operation) = match what {
        Write::Set => {
            let mut set: SetBody<'_> = parse(body)?;
            (set.condition.take(), Operation::Set(read_set(body, set)?))
        }
        Write::Delete => {
            let mut read: DeleteBody<'_> = parse(body)?;
            (read.condition.take(), read_delete(read, "the request")?)
        }
        Write::Increment => {
            let mut read: IncrementBody<'_> = parse(body)?;
            (read.condition.take(), read_increment(read, "the request")?)
        }
    };
    let mut conditions = Vec::new();
    if let Some(Object(condition)) = condition {
        let ConditionBody { key, key_base64, prefix, from, to, .. } = &*condition;
        if [key, key_base64, prefix, from, to].into_iter().any(Option::is_some) {
            return Err(wrong("`if` is about the keys of the request: it has none of its own"));
        }
        add_tests(body, &condition, &keys_of(&operation), &mut conditions)?;
    }
    Ok(Conditional { conditions, operation })
}

/// The keys that an operation is for.
pub(crate) fn keys_of(operation: &Operation) -> Keys {
    match operation.effect() {
        Effect::Set(Set { key, .. }) | Effect::Update { key, .. } => Keys::One(key.clone()),
        Effect::Delete { keys, .. } | Effect::Get(Listing { keys, .. }) => keys.clone(),
        Effect::Transact(_) => Keys::all(),
    }
}

/// Whether the body of a write has fields that a plain write does not have. The error about an unknown one
/// then names all fields.
pub(crate) fn is_more_than_plain(body: &[u8], what: Write) -> bool {
    let plain: &[&str] = match what {
        Write::Set => &["key", "value"],
        Write::Delete => &["key"],
        Write::Increment => return true,
    };
    let fields = std::str::from_utf8(body).ok().and_then(Fields::read);
    fields.is_some_and(|fields| fields.has_other_than(plain))
}

/// The kind of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Write {
    Set,
    Delete,
    Increment,
}

/// Reads a condition of a transaction: the keys, and what must hold for them.
fn add_condition(
    body: &Bytes,
    mut condition: ConditionBody<'_>,
    conditions: &mut Vec<Condition>,
) -> Result<(), RequestError> {
    let ConditionBody { key, key_base64, prefix, from, to, .. } = &mut condition;
    let of = Where::of(key.take(), key_base64.take()).or(prefix.take(), from.take(), to.take());
    add_tests(body, &condition, &some_keys(&of, "a condition")?, conditions)
}

/// Makes an operand of a number.
type Make = fn(u64) -> Operand;

/// Reads what must hold for some keys.
fn add_tests(
    body: &Bytes,
    condition: &ConditionBody<'_>,
    keys: &Keys,
    conditions: &mut Vec<Condition>,
) -> Result<(), RequestError> {
    let before = conditions.len();
    let mut add = |is, operand| conditions.push(Condition { keys: keys.clone(), is, operand });
    let numbers: [(_, _, Make); 4] = [
        ("revision", condition.revision, Operand::Revision),
        ("created", condition.created, Operand::Created),
        ("version", condition.version, Operand::Version),
        ("lease", condition.lease, Operand::Lease),
    ];
    for (name, given, operand) in numbers {
        let Some(text) = given else { continue };
        let (is, text) = comparison(text);
        let number = serde_json::from_str(text.get()).map(|json::Whole(number)| number);
        let wrong = |error| wrong(format!("field `{name}` of a condition: {}", json::in_json_words(&error)));
        add(is, operand(number.map_err(wrong)?));
    }
    if let Some(text) = condition.value {
        let (is, text) = comparison(text);
        let value = value::part_of(body, text);
        let value = value.map_err(|error| wrong(format!("field `value` of a condition {error}")))?;
        add(is, Operand::Value(value));
    }
    // A key exists if it was set at least once.
    for (given, if_true, if_false) in [
        (condition.present, Comparison::Greater, Comparison::Equal),
        (condition.absent, Comparison::Equal, Comparison::Greater),
    ] {
        if let Some(holds) = given {
            add(if holds { if_true } else { if_false }, Operand::Version(0));
        }
    }
    if conditions.len() == before {
        return Err(wrong(
            "a condition needs `revision`, `created`, `version`, `lease`, `value`, `present` or `absent`",
        ));
    }
    Ok(())
}

/// Separates `{"less":5}` into the comparison and the operand. Anything else is to be equal.
fn comparison(given: &RawValue) -> (Comparison, &RawValue) {
    let known = [
        ("less", Comparison::Less),
        ("greater", Comparison::Greater),
        ("not", Comparison::Not),
        ("equal", Comparison::Equal),
    ];
    if given.get().starts_with('{')
        && let Some(fields) = Fields::read(given.get())
        && fields.len() == 1
        && let Some((is, operand)) = known.iter().find_map(|(name, is)| Some((*is, fields.get(name)?)))
    {
        return (is, operand);
    }
    (Comparison::Equal, given)
}

/// An operation that returns the first of some keys.
pub(crate) fn look_at(keys: Keys) -> Operation {
    Operation::Get(Listing { keys, descending: false, limit: 1, show: Show::Values })
}

/// A plain write of a value under conditions that headers give.
pub(crate) fn set_if(key: &Key, value: Value, conditions: Vec<Condition>) -> Conditional {
    let key = Bytes::copy_from_slice(key.as_str().as_bytes());
    let set = Set { key, value: Some(value), lease: Attach::Nothing, previous: false };
    Conditional { conditions, operation: Operation::Set(set) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Transaction, String> {
        transaction(&Bytes::copy_from_slice(text.as_bytes())).map_err(|error| error.to_string())
    }

    #[test]
    fn a_transaction_is_what_the_text_says() {
        let text = r#"{
            "if": [{"key": "a", "revision": 7, "value": {"less": 10}}, {"prefix": "b/", "absent": true}],
            "then": [{"set": {"key": "a", "value": {"$base64": "AP8="}, "ttl_ms": 50, "previous": true}},
                     {"txn": {"then": [{"increment": {"key_base64": "/w=="}}]}}],
            "else": [{"get": {"from": "a", "order": "descending", "limit": 2, "values": false}},
                     {"delete": {"key": "b"}}]
        }"#;
        let transaction = read(text).unwrap();
        let a = Bytes::from_static(b"a");
        let one = |key: &Bytes, is, operand| Condition { keys: Keys::One(key.clone()), is, operand };
        let [outer, nested] = &transaction.blocks[..] else { panic!("{transaction:?}") };
        assert_eq!(
            outer.conditions,
            [
                one(&a, Comparison::Equal, Operand::Revision(7)),
                one(&a, Comparison::Less, Operand::Value(Value::Json(Bytes::from_static(b"10")))),
                Condition {
                    keys: Keys::starting_with(b"b/"),
                    is: Comparison::Equal,
                    operand: Operand::Version(0)
                },
            ]
        );
        let value = Some(Value::Bytes(Bytes::from_static(&[0, 255])));
        let set = Set { key: a.clone(), value, lease: Attach::New { ttl_ms: 50 }, previous: true };
        assert_eq!(outer.then, [Operation::Set(set), Operation::Transact(1)]);
        let get =
            Listing { keys: Keys::Range { from: a, to: None }, descending: true, limit: 2, show: Show::Keys };
        assert_eq!(outer.otherwise[0], Operation::Get(get));
        let key = Bytes::from_static(&[255]);
        assert_eq!(nested.then, [Operation::Increment { key, by: 1 }]);
    }

    #[test]
    fn what_is_wrong_is_named() {
        let deep = format!("{}{{}}{}", r#"{"then":[{"txn":"#.repeat(20), "}]}".repeat(20));
        for (text, expected) in [
            ("[]", "the body must be a JSON object"),
            (r#"{"then": [[]]}"#, "expected a JSON object"),
            (r#"{"than": []}"#, "unknown field `than`, expected one of `if`, `then`, `else`"),
            (r#"{"if": [{"key": "a"}]}"#, "a condition needs `revision`"),
            (r#"{"if": [{"revision": 1}]}"#, "a condition needs `key`"),
            (r#"{"if": [{"key": "a", "revision": "1"}]}"#, "field `revision` of a condition"),
            (r#"{"then": [{"put": {}}]}"#, "field `then[0].put`: unknown field `put`, expected one of `set`"),
            (r#"{"then": [{}]}"#, "an operation is an object with one of `set`"),
            (r#"{"then": [{"set": {"key": "a"}}]}"#, "field `then[0].set`: missing field `value`"),
            (r#"{"then": [{"set": {"key": "a", "value": 1, "if": {"absent": true}}}]}"#, "no field `if`"),
            (r#"{"then": [{"set": {"value": 1}}]}"#, "`set` needs the field `key`"),
            (r#"{"then": [{"set": {"key": "a", "value": 1, "ttl": 5}}]}"#, "unknown field `ttl`"),
            (r#"{"then": [{"set": {"key": "a", "key": "b", "value": 1}}]}"#, "duplicate field `key`"),
            (r#"{"then": [{"set": {"key": "", "value": 1}}]}"#, "the key is empty"),
            (r#"{"then": [{"set": {"key": "a", "value": 1, "lease": 1, "ttl_ms": 2}}]}"#, "not both"),
            (r#"{"then": [{"get": {"key": "a", "prefix": "b"}}]}"#, "give only one of"),
            (r#"{"then": [{"get": {"key_base64": "!"}}]}"#, "field `key_base64` is not base64"),
            (r#"{"then": [{"delete": {"key": "a"}, "get": {"key": "a"}}]}"#, "with one of `set`"),
            (&deep, "nested deeper than 16 levels"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn an_object_that_looks_like_a_comparison_can_be_compared_too() {
        let compared = |text| {
            let (is, operand) = comparison(serde_json::from_str(text).unwrap());
            (is, operand.get())
        };
        assert_eq!(compared(r#"{"less": 5}"#), (Comparison::Less, "5"));
        assert_eq!(compared(r#"{"equal": {"less": 5}}"#), (Comparison::Equal, r#"{"less": 5}"#));
        for whole in [r#"{"less": 5, "greater": 1}"#, r#"{"x": 5}"#, "5", "[]"] {
            assert_eq!(compared(whole), (Comparison::Equal, whole));
        }
    }
}
