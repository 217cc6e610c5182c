//! What the types of the schemas cannot say: which fields of a request need or exclude each other.
//!
//! Generators of clients make a type of each part of a `oneOf` or `anyOf`, and none with all fields. So
//! these stand in `then`, which generators ignore. They are beside the references to a schema and not in it,
//! because a schema with `then` gets no type. `if` is always true.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::operation_schemas;
use crate::server::store_json::operations::ObjectSchema;

/// Matches base64 as the node reads it: with padding, and without bits that belong to no byte.
pub(super) const BASE64: &str =
    "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$";

/// The fields of a condition that compare a number.
const NUMBERS: [&str; 4] = ["revision", "created", "version", "lease"];

/// Adds the rules to the schemas of the document. A field that is null counts as missing.
pub(super) fn add(document: &mut Value) {
    let schemas = &mut document["components"]["schemas"];
    for schema in ["Test", "Condition"] {
        for number in NUMBERS {
            let rule = json!({ "oneOf": [number_schema(), comparison()] });
            extend(&mut schemas[schema]["properties"][number], always(&rule));
        }
    }
    for schema in fields(schemas).values_mut() {
        if let Some(key) = schema.pointer_mut("/properties/key_base64") {
            extend(key, json!({ "minLength": 4, "pattern": BASE64 }));
        }
    }
    let commands = [
        json!({ "properties": { "op": { "const": "set" } }, "required": ["value"] }),
        json!({ "properties": { "op": { "const": "delete" } }, "not": { "required": ["value"] } }),
    ];
    let mut rules =
        BTreeMap::from_iter(operation_schemas::all().into_iter().map(|(name, shape)| (name, rule(&shape))));
    rules.insert("LogCommand".to_owned(), json!({ "oneOf": commands }));
    rules.insert("MemberRequest".to_owned(), json!({ "oneOf": member_changes() }));
    rules.retain(|_, rule| !rule.is_null());
    attach(document, &rules);
}

/// Puts the rules beside each reference to their schema.
fn attach(part: &mut Value, rules: &BTreeMap<String, Value>) {
    match part {
        Value::Array(parts) => parts.iter_mut().for_each(|part| attach(part, rules)),
        Value::Object(fields) => {
            fields.values_mut().for_each(|part| attach(part, rules));
            if let Some(rule) =
                fields.get("$ref").and_then(|name| rules.get(name.as_str()?.rsplit('/').next()?))
            {
                extend(part, always(rule));
            }
        }
        _ => {}
    }
}

fn always(rule: &Value) -> Value {
    json!({ "if": {}, "then": rule })
}

/// Returns the rule that follows from the fields of a shape; null if there is none.
fn rule(shape: &ObjectSchema) -> Value {
    let has = |name| shape.fields.iter().any(|field| field.name == name);
    let mut rule = Value::Null;
    if has("key") {
        let mut keys = vec![given("key", "string"), given("key_base64", "string")];
        if has("prefix") {
            let range = json!({ "anyOf": [given("from", "string"), given("to", "string")] });
            keys.extend([given("prefix", "string"), range]);
        }
        rule["oneOf"] = keys.into();
    }
    if has("lease") && has("ttl_ms") {
        let both = json!({ "lease": kind("integer"), "ttl_ms": kind("integer") });
        rule["not"] = json!({ "required": ["lease", "ttl_ms"], "properties": both });
    }
    if has("absent") {
        rule["anyOf"] = tests().into();
    }
    if has("txn") {
        rule["oneOf"] = shape.fields.iter().map(|field| given(field.name, "object")).collect();
    }
    rule
}

/// A condition has at least one of these.
fn tests() -> Vec<Value> {
    let compared = NUMBERS.iter().chain(&["value"]).map(|name| json!({ "required": [name] }));
    compared.chain(["present", "absent"].map(|name| given(name, "boolean"))).collect()
}

/// The four changes: to add, replace or promote a member, or to set its priority.
fn member_changes() -> [Value; 4] {
    let text = kind("string");
    let missing = kind("null");
    let off = json!({ "enum": [false, null] });
    let adds = json!({ "address": text, "replaces": missing, "promote": off });
    let replaces =
        json!({ "address": text, "replaces": text, "promote": off, "learner": off, "priority": missing });
    let promotes = json!({ "promote": { "const": true }, "address": missing, "replaces": missing,
        "learner": off, "priority": missing });
    let prefers = json!({ "priority": kind("integer"), "address": missing, "replaces": missing,
        "learner": off, "promote": off });
    [
        json!({ "required": ["address"], "properties": adds }),
        json!({ "required": ["address", "replaces"], "properties": replaces }),
        json!({ "required": ["promote"], "properties": promotes }),
        json!({ "required": ["priority"], "properties": prefers }),
    ]
}

fn kind(name: &str) -> Value {
    json!({ "type": name })
}

/// The field is there, and not null.
fn given(field: &str, of: &str) -> Value {
    json!({ "required": [field], "properties": { field: kind(of) } })
}

fn number_schema() -> Value {
    json!({ "type": "integer", "format": "int64", "minimum": 0, "maximum": u64::MAX })
}

fn comparison() -> Value {
    let number = number_schema();
    json!({ "type": "object", "minProperties": 1, "maxProperties": 1, "additionalProperties": false,
        "properties": { "less": number, "greater": number, "not": number, "equal": number } })
}

fn fields(schema: &mut Value) -> &mut Map<String, Value> {
    schema.as_object_mut().expect("a schema of the document is an object")
}

fn extend(schema: &mut Value, more: Value) {
    if let Value::Object(more) = more {
        fields(schema).extend(more);
    }
}
