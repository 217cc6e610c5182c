//! A second JSON parser, which the targets compare with the server's.

use std::fmt;

use raft_node::fuzzing::Refusal;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value as Json;
use serde_json::value::RawValue;

/// The fields of an object, including repeated ones.
pub(crate) struct Fields(pub(crate) Vec<(String, Box<RawValue>)>);

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Fields, D::Error> {
        struct Reader;
        impl<'de> Visitor<'de> for Reader {
            type Value = Fields;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields, A::Error> {
                let mut fields = Vec::new();
                while let Some(field) = map.next_entry()? {
                    fields.push(field);
                }
                Ok(Fields(fields))
            }
        }
        from.deserialize_map(Reader)
    }
}

/// Returns the texts of these fields, in the order of `names`. Returns `None` if the body is not an object
/// with exactly these fields, once each.
pub(crate) fn texts(body: &[u8], names: &[&str]) -> Option<Vec<Box<RawValue>>> {
    let Fields(fields) = serde_json::from_slice(body).ok()?;
    let text = |name: &&str| Some(fields.iter().find(|(known, _)| known == name)?.1.clone());
    let texts: Vec<_> = names.iter().map(text).collect::<Option<_>>()?;
    (fields.len() == names.len()).then_some(texts)
}

/// Like [`texts`], but parses the values.
pub(crate) fn pairs(body: &[u8], names: &[&str]) -> Option<Vec<Json>> {
    texts(body, names)?.iter().map(|text| serde_json::from_str(text.get()).ok()).collect()
}

/// The nesting depth of a value.
pub(crate) fn depth(value: &Json) -> usize {
    match value {
        Json::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Json::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

/// Checks that a refusal is a problem document with one of these statuses and a description.
pub(crate) fn check_problem_document(refusal: &Refusal, statuses: &[u16]) {
    assert!(statuses.contains(&refusal.status), "{refusal:?}");
    let document: Json = serde_json::from_slice(&refusal.document).expect("a problem is JSON");
    assert_eq!(
        (document["status"].as_u64(), &document["code"]),
        (Some(refusal.status.into()), &refusal.code.into())
    );
    assert!(document["detail"].as_str().is_some_and(|detail| !detail.is_empty()));
}
