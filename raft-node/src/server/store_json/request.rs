//! Reads transactions, and writes with conditions.

use bytes::Bytes;
use raft_common::api::value;
use raft_core::kv::{
    Block, Comparison, Condition, Effect, Keys, Listing, Operand, Operation, Set, Transaction,
};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::fields::{CONDITION, SELECTION, field};
use super::object_schema::{Field, Item, Kind, ObjectSchema};
use super::operations::{OPERATIONS, OperationSpec};
use super::parsed_object::{ParsedObject, wrong};
use crate::api::error::RequestError;
use crate::server::http::json;

/// How deep transactions may be nested.
const MAX_DEPTH: usize = 16;

pub(crate) static TRANSACTION: ObjectSchema = ObjectSchema {
    name: "transaction",
    summary: "Conditions, and the operations that follow from them",
    fields: &[
        field("if", Kind::List(&CONDITION), ""),
        field("then", Kind::List(&OPERATION), ""),
        field("else", Kind::List(&OPERATION), ""),
    ],
};

pub(crate) static OPERATION: ObjectSchema =
    ObjectSchema { name: "operation", summary: "One operation: exactly one of the fields", fields: &CHOICES };

/// A field for each operation, and a last one for a nested transaction.
static CHOICES: [Field; OPERATIONS.len() + 1] = {
    let about = "A nested transaction. Its conditions see the state before all operations.";
    let mut fields = [field("txn", Kind::Object(&TRANSACTION), about); OPERATIONS.len() + 1];
    let mut at = 0;
    while at < OPERATIONS.len() {
        fields[at] = field(OPERATIONS[at].shape.name, Kind::Object(&OPERATIONS[at].shape), "");
        at += 1;
    }
    fields
};

/// Reads the body of `POST /api/txn`.
pub(crate) fn transaction(body: &Bytes) -> Result<Transaction, RequestError> {
    let object = &Item::read(body, &TRANSACTION).map_err(wrong)?;
    let mut blocks = Vec::new();
    add_block(&ParsedObject { body, object, what: format_args!("the request") }, 0, &mut blocks)?;
    Ok(Transaction { blocks })
}

/// Adds a transaction and those nested in it. Returns its position.
fn add_block(given: &ParsedObject<'_>, depth: usize, blocks: &mut Vec<Block>) -> Result<u32, RequestError> {
    if depth > MAX_DEPTH {
        return Err(wrong(format!("transactions are nested deeper than {MAX_DEPTH} levels")));
    }
    let position = blocks.len();
    blocks.push(Block::default());
    let mut conditions = Vec::new();
    for object in given.list("if") {
        let condition = ParsedObject { object, what: format_args!("a condition"), ..*given };
        add_tests(&condition, &condition.keys()?, &mut conditions)?;
    }
    let mut operations = |name| -> Result<Vec<Operation>, RequestError> {
        given.list(name).iter().map(|object| operation(given.body, object, depth, blocks)).collect()
    };
    let block = Block { conditions, then: operations("then")?, otherwise: operations("else")? };
    blocks[position] = block;
    u32::try_from(position).map_err(|_| wrong("the transaction is too large"))
}

/// Reads an operation of a transaction. Its only field names it.
fn operation(
    body: &Bytes,
    choice: &Item<'_>,
    depth: usize,
    blocks: &mut Vec<Block>,
) -> Result<Operation, RequestError> {
    let mut fields = choice.fields();
    let (Some((name, object)), None) = (fields.next(), fields.next()) else {
        let names: Vec<&str> = OPERATIONS.iter().map(|described| described.shape.name).collect();
        return Err(wrong(format!(
            "an operation is an object with one of `{}` and `txn`",
            names.join("`, `")
        )));
    };
    let given = ParsedObject { body, object, what: format_args!("`{name}`") };
    match OPERATIONS.iter().find(|described| described.shape.name == *name) {
        None => add_block(&given, depth + 1, blocks).map(Operation::Transact),
        Some(_) if given.item("if").is_some() => Err(wrong(format!(
            "`{name}` has no field `if` within a transaction: give the transaction the condition"
        ))),
        Some(described) => (described.read)(&given),
    }
}

/// A write with conditions on its keys.
#[derive(Debug)]
pub(crate) struct ConditionalWrite {
    pub(crate) conditions: Vec<Condition>,
    pub(crate) operation: Operation,
}

impl ConditionalWrite {
    /// Reads the body of an operation that is a request of its own, such as `POST /api/increment`.
    pub(crate) fn read(
        body: &Bytes,
        described: &'static OperationSpec,
    ) -> Result<ConditionalWrite, RequestError> {
        let object = &Item::read(body, &described.shape).map_err(wrong)?;
        let given = ParsedObject { body, object, what: format_args!("the request") };
        let mut write = ConditionalWrite { conditions: Vec::new(), operation: (described.read)(&given)? };
        if let Some(object) = given.item("if") {
            let condition = ParsedObject { body, object, what: format_args!("a condition") };
            if SELECTION.iter().any(|field| condition.item(field.name).is_some()) {
                return Err(wrong("`if` is about the keys of the request: it has none of its own"));
            }
            add_tests(&condition, &write.keys(), &mut write.conditions)?;
        }
        Ok(write)
    }

    /// The keys that the write is for.
    pub(crate) fn keys(&self) -> Keys {
        match self.operation.effect() {
            Effect::Set(Set { key, .. }) | Effect::Update { key, .. } => Keys::One(key.clone()),
            Effect::Delete { keys, .. } | Effect::Get(Listing { keys, .. }) => keys.clone(),
            Effect::Transact(_) => Keys::all(),
        }
    }
}

/// Makes an operand of a number.
type MakeOperand = fn(u64) -> Operand;

/// Reads what must hold for some keys.
fn add_tests(
    given: &ParsedObject<'_>,
    keys: &Keys,
    conditions: &mut Vec<Condition>,
) -> Result<(), RequestError> {
    let before = conditions.len();
    let mut add = |is, operand| conditions.push(Condition { keys: keys.clone(), is, operand });
    let numbers: [(_, MakeOperand); 4] = [
        ("revision", Operand::Revision),
        ("created", Operand::Created),
        ("version", Operand::Version),
        ("lease", Operand::Lease),
    ];
    for (name, operand) in numbers {
        let Some((is, text)) = given.json(name).map(comparison) else { continue };
        let number = serde_json::from_str(text.get()).map(|json::WholeNumber(number)| number);
        let wrong = |error| wrong(format!("field `{name}` of a condition: {error}"));
        add(is, operand(number.map_err(wrong)?));
    }
    if let Some((is, text)) = given.json("value").map(comparison) {
        let value = value::part_of(given.body, text);
        let value = value.map_err(|error| wrong(format!("field `value` of a condition {error}")))?;
        add(is, Operand::Value(value));
    }
    // A key exists if it was set at least once.
    for exists in [given.flag("present"), given.flag("absent").map(|absent| !absent)].into_iter().flatten() {
        add(if exists { Comparison::Greater } else { Comparison::Equal }, Operand::Version(0));
    }
    if conditions.len() == before {
        return Err(given.needs("`revision`, `created`, `version`, `lease`, `value`, `present` or `absent`"));
    }
    Ok(())
}

/// An object with one field that names a comparison.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Compared<T> {
    Less(T),
    Greater(T),
    Not(T),
    Equal(T),
}

/// Separates `{"less":5}` into the comparison and the operand. Anything else is to be equal.
fn comparison(given: &RawValue) -> (Comparison, &RawValue) {
    let compared = given.get().starts_with('{').then(|| serde_json::from_str(given.get()).ok());
    match compared.flatten().unwrap_or(Compared::Equal(given)) {
        Compared::Less(operand) => (Comparison::Less, operand),
        Compared::Greater(operand) => (Comparison::Greater, operand),
        Compared::Not(operand) => (Comparison::Not, operand),
        Compared::Equal(operand) => (Comparison::Equal, operand),
    }
}

#[cfg(test)]
mod tests {
    use raft_core::kv::{Attach, ListingContent, Value};

    use super::*;

    fn read(text: &str) -> Result<Transaction, String> {
        transaction(&Bytes::copy_from_slice(text.as_bytes())).map_err(|error| error.to_string())
    }

    #[test]
    fn a_transaction_is_parsed_from_json() {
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
        let get = Listing {
            keys: Keys::Range { from: a, to: None },
            descending: true,
            limit: 2,
            show: ListingContent::Keys,
        };
        assert_eq!(outer.otherwise[0], Operation::Get(get));
        let key = Bytes::from_static(&[255]);
        assert_eq!(nested.then, [Operation::Increment { key, by: 1 }]);
    }

    #[test]
    fn invalid_fields_are_named() {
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
            (r#"{"then": {}}"#, "field `then`: invalid type: map, expected an array"),
            (r#"{"then": [null]}"#, "field `then[0]`: invalid type: null, expected a JSON object"),
            (r#"{"then": [{"get": null}]}"#, "with one of `set`"),
            (r#"{"then": [{"get": {"key": null, "key": "a"}}]}"#, "duplicate field `key`"),
            (r#"{"then": [{"get": {"key": "a", "limit": -1}}]}"#, "`then[0].get.limit`: invalid value"),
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
        for whole in
            [r#"{"less": 5, "greater": 1}"#, r#"{"less": 5, "less": 1}"#, r#"{"x": 5}"#, "{}", "5", "[]"]
        {
            assert_eq!(compared(whole), (Comparison::Equal, whole));
        }
    }
}
