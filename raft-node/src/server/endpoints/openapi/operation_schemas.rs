//! Makes the schemas of transactions, conditions and operations from the lists of fields that the node reads.

use serde_json::{Map, Value, json};
use utoipa::openapi::Ref;

use crate::node::Key;
use crate::server::endpoints::route::{Content, JSON};
use crate::server::store_json;
use crate::server::store_json::fields::{CONDITION, IF, SELECTION};
use crate::server::store_json::operations::{Field, Kind, OPERATIONS, ObjectSchema};

/// The body of the endpoint of an operation, whose id is the operation's name.
pub(crate) const REQUEST: Content =
    Content { schema: Some(|route, _| Ref::from_schema_name(request_name(route.id)).into()), ..JSON };

/// The body of `POST /api/txn`.
pub(crate) const TRANSACTION: Content =
    Content { schema: Some(|_, _| Ref::from_schema_name("Transaction").into()), ..JSON };

/// The condition of a write, which selects no keys.
const TEST: ObjectSchema = ObjectSchema {
    name: "test",
    summary: "What must hold for a key. Each of `revision`, `created`, `version`, `lease` and `value` is \
        compared with the given value, or with the one in `{\"less\": …}`, `{\"greater\": …}`, \
        `{\"not\": …}` or `{\"equal\": …}`. A key that is not set has zeros, and no value",
    fields: CONDITION.fields.split_at(SELECTION.len()).1,
};

/// Returns all shapes with the names of their schemas. An operation that can be a request of its own has a
/// second schema for that, with its first field, `if`.
pub(super) fn all() -> Vec<(String, ObjectSchema)> {
    let parts = [TEST, CONDITION, store_json::TRANSACTION, store_json::OPERATION];
    let mut all = Vec::from(parts.map(|shape| (name_of(&shape), shape)));
    for mut shape in OPERATIONS.iter().map(|described| described.shape) {
        if shape.fields[0].name == IF.name {
            all.push((request_name(shape.name), shape));
            shape.fields = &shape.fields[1..];
        }
        all.push((name_of(&shape), shape));
    }
    all
}

/// Returns the name of the schema of an operation's own request, such as `SetRequest`.
fn request_name(operation: &str) -> String {
    capitalized(operation) + "Request"
}

/// Returns the name of a schema within a transaction, such as `Condition` or `SetOperation`.
fn name_of(shape: &ObjectSchema) -> String {
    let is_operation = OPERATIONS.iter().any(|described| described.shape.name == shape.name);
    capitalized(shape.name) + if is_operation { "Operation" } else { "" }
}

fn capitalized(name: &str) -> String {
    name.split('_').map(|word| word[..1].to_uppercase() + &word[1..]).collect()
}

/// Returns the schema of an object.
pub(super) fn schema(ObjectSchema { summary, fields, .. }: &ObjectSchema) -> Value {
    let properties: Map<_, _> = fields.iter().map(|field| (field.name.to_owned(), property(field))).collect();
    let mut schema =
        json!({ "type": "object", "description": format!("{summary}."), "properties": properties });
    schema["additionalProperties"] = false.into();
    let required = fields.iter().filter(|field| matches!(field.kind, Kind::Value));
    let required: Vec<&str> = required.map(|field| field.name).collect();
    if !required.is_empty() {
        schema["required"] = required.into();
    }
    schema
}

fn whole(min: i64, max: u64) -> Value {
    json!({ "type": ["integer", "null"], "format": "int64", "minimum": min, "maximum": max })
}

fn property(field: &Field) -> Value {
    let refer = |shape| json!({ "$ref": format!("#/components/schemas/{}", name_of(shape)) });
    let mut schema = match field.kind {
        Kind::Text => json!({ "type": ["string", "null"] }),
        Kind::Key => json!({ "type": ["string", "null"], "minLength": 1, "maxLength": Key::MAX_LEN }),
        Kind::Word(words) => {
            json!({ "type": ["string", "null"], "pattern": format!("^({})$", words.join("|")) })
        }
        Kind::Flag => json!({ "type": ["boolean", "null"] }),
        Kind::Signed => whole(i64::MIN, i64::MAX.cast_unsigned()),
        Kind::Count => whole(0, u32::MAX.into()),
        Kind::UpTo(max) => whole(1, max),
        Kind::Value | Kind::Operand => json!({}),
        Kind::Object(_) if field.name == IF.name => refer(&TEST),
        Kind::Object(shape) => refer(shape),
        Kind::List(shape) => json!({ "type": ["array", "null"], "items": refer(shape) }),
    };
    if !field.about.is_empty() {
        schema["description"] = field.about.into();
    }
    if matches!(field.kind, Kind::Object(_)) {
        json!({ "oneOf": [schema, { "type": "null" }] })
    } else {
        schema
    }
}
