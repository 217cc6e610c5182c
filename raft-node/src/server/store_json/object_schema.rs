//! Describes JSON objects as lists of fields, and reads them in one pass over the text. The OpenAPI schemas
//! come from the same descriptions.

use std::borrow::Cow;
use std::fmt;

use serde::de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::server::http::json::{self, whole};

/// A kind of JSON object. An object with another field is refused.
#[derive(Clone, Copy)]
pub(crate) struct ObjectSchema {
    /// The name, in lower case.
    pub(crate) name: &'static str,
    /// What such an object means, without a full stop.
    pub(crate) summary: &'static str,
    /// Its fields.
    pub(crate) fields: &'static [Field],
}

/// A field of an object. It may be missing or null, unless its kind says otherwise.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Field {
    /// The name in JSON.
    pub(crate) name: &'static str,
    /// What the field holds.
    pub(crate) kind: Kind,
    /// The description in OpenAPI; may be empty.
    pub(crate) about: &'static str,
}

/// What a field holds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    /// A string.
    Text,
    /// A string that is a key.
    Key,
    /// A string that is one of these words. The code that uses the field checks that.
    Word(&'static [&'static str]),
    /// `true` or `false`.
    Flag,
    /// An `i64`.
    Signed,
    /// A `u32`.
    Count,
    /// A `u64` from 1 to this number. The code that uses the field checks that.
    UpTo(u64),
    /// A value for the store: any JSON, also null. The field is required.
    Value,
    /// What a condition compares with: any JSON, also null.
    Operand,
    /// An object.
    Object(&'static ObjectSchema),
    /// An array of objects.
    List(&'static ObjectSchema),
}

/// Shows only the name, because transactions contain transactions.
impl fmt::Debug for ObjectSchema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// What was read for a field. It borrows from the text where it can.
#[derive(Debug)]
pub(crate) enum Item<'a> {
    Null,
    Text(Cow<'a, str>),
    Flag(bool),
    Number(i128),
    Json(&'a RawValue),
    Object(Vec<(&'static str, Item<'a>)>),
    List(Vec<Item<'a>>),
}

impl<'a> Item<'a> {
    /// Reads an object. An error names the field and what was expected.
    pub(super) fn read(text: &'a [u8], shape: &'static ObjectSchema) -> Result<Item<'a>, String> {
        json::read_with(text, shape)
    }

    /// The fields of an object that are not null.
    pub(super) fn fields(&self) -> impl Iterator<Item = &(&'static str, Item<'a>)> {
        let fields = if let Item::Object(fields) = self { &fields[..] } else { &[] };
        fields.iter().filter(|(_, item)| !matches!(item, Item::Null))
    }
}

/// Unlike a plain `Cow`, this borrows where it can.
#[derive(Deserialize)]
#[serde(transparent)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// Reads an object.
impl<'de> DeserializeSeed<'de> for &'static ObjectSchema {
    type Value = Item<'de>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Item<'de>, D::Error> {
        from.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for &'static ObjectSchema {
    type Value = Item<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Item<'de>, A::Error> {
        let mut read = Vec::new();
        let has = |read: &[(&str, Item<'_>)], field: &Field| read.iter().any(|(name, _)| *name == field.name);
        while let Some(field) = map.next_key_seed(FieldNameSeed(self))? {
            if has(&read, field) {
                return Err(Error::duplicate_field(field.name));
            }
            read.push((field.name, map.next_value_seed(field.kind)?));
        }
        match self.fields.iter().find(|field| matches!(field.kind, Kind::Value) && !has(&read, field)) {
            Some(missing) => Err(Error::missing_field(missing.name)),
            None => Ok(Item::Object(read)),
        }
    }
}

/// Reads the name of a field.
struct FieldNameSeed(&'static ObjectSchema);

impl<'de> DeserializeSeed<'de> for FieldNameSeed {
    type Value = &'static Field;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<&'static Field, D::Error> {
        let Text(name) = Text::deserialize(from)?;
        self.0.fields.iter().find(|field| field.name == name).ok_or_else(|| {
            let known: Vec<&str> = self.0.fields.iter().map(|field| field.name).collect();
            Error::custom(format!("unknown field `{name}`, expected one of `{}`", known.join("`, `")))
        })
    }
}

/// Reads what a field holds.
impl<'de> DeserializeSeed<'de> for Kind {
    type Value = Item<'de>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Item<'de>, D::Error> {
        match self {
            Kind::Value | Kind::Operand => self.visit_some(from),
            _ => from.deserialize_option(self),
        }
    }
}

impl<'de> Visitor<'de> for Kind {
    type Value = Item<'de>;

    // Only arrays get this far with a wrong type.
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_none<E: Error>(self) -> Result<Item<'de>, E> {
        Ok(Item::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<Item<'de>, D::Error> {
        Ok(match self {
            Kind::Text | Kind::Key | Kind::Word(_) => Item::Text(Text::deserialize(from)?.0),
            Kind::Flag => Item::Flag(bool::deserialize(from)?),
            Kind::Signed => Item::Number(whole::<_, i64>(from)?.into()),
            Kind::Count => Item::Number(whole::<_, u32>(from)?.into()),
            Kind::UpTo(_) => Item::Number(whole::<_, u64>(from)?.into()),
            Kind::Value | Kind::Operand => Item::Json(Deserialize::deserialize(from)?),
            Kind::Object(shape) => from.deserialize_map(shape)?,
            Kind::List(_) => from.deserialize_seq(self)?,
        })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Item<'de>, A::Error> {
        let mut items = Vec::new();
        while let Kind::List(shape) = self
            && let Some(item) = list.next_element_seed(shape)?
        {
            items.push(item);
        }
        Ok(Item::List(items))
    }
}
