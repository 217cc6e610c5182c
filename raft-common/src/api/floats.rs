//! Reads JSON with exact floats.
//!
//! serde_json may get the last bit of a float wrong. Its feature `float_roundtrip` would correct that for all
//! commands, also for those in stored logs, which were applied with the wrong bit. So a wrapper reads each
//! float again from its text.

use std::cell::Cell;
use std::{fmt, io};

use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

/// As [`serde_json::from_slice`], but each float is the nearest one to its text.
pub fn read_exactly<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    if json.windows(2).any(|pair| matches!(pair, [b'0'..=b'9', b'.' | b'e' | b'E'])) {
        let text = TrackedInput { json, read: Cell::new(0) };
        let mut reader = serde_json::Deserializer::from_reader(&text);
        let value = T::deserialize(ExactFloats(&mut reader, &text));
        // Otherwise serde_json decides: nodes have checked with it that a command can be read.
        if let (Ok(value), Ok(())) = (value, reader.end()) {
            return Ok(value);
        }
    }
    serde_json::from_slice(json)
}

/// JSON, and how many of its bytes serde_json has taken. It takes them one by one.
struct TrackedInput<'a> {
    json: &'a [u8],
    read: Cell<usize>,
}

impl TrackedInput<'_> {
    /// Returns the number that was just read.
    fn last_number(&self) -> Option<f64> {
        let read = &self.json[..self.read.get()];
        // The reader is one byte ahead, unless the text has ended.
        let end = read.iter().rposition(u8::is_ascii_digit)? + 1;
        let is_other = |byte: &u8| !matches!(byte, b'0'..=b'9' | b'.' | b'e' | b'E' | b'+' | b'-');
        let start = read[..end].iter().rposition(is_other).map_or(0, |before| before + 1);
        str::from_utf8(&read[start..end]).ok()?.parse().ok().filter(|number: &f64| number.is_finite())
    }
}

impl io::Read for &TrackedInput<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (Some(byte), Some(place)) = (self.json.get(self.read.get()), buffer.first_mut()) else {
            return Ok(0);
        };
        *place = *byte;
        self.read.set(self.read.get() + 1);
        Ok(1)
    }
}

/// Wraps each of serde's traits, so that all visitors are wrapped too. Only `visit_f64` changes anything.
struct ExactFloats<'a, T>(T, &'a TrackedInput<'a>);

/// Defines methods that pass their arguments on, and then the wrapped visitor.
macro_rules! with_visitor {
    ($($method:ident($($argument:ident: $kind:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($argument: $kind,)* visitor: V) -> Result<V::Value, Self::Error> {
            self.0.$method($($argument,)* ExactFloats(visitor, self.1))
        }
    )*};
}

/// Defines methods of a visitor that pass their value on.
macro_rules! with_value {
    ($($method:ident($($value:ident: $kind:ty)?))*) => {$(
        fn $method<E: Error>(self, $($value: $kind)?) -> Result<Self::Value, E> {
            self.0.$method($($value)?)
        }
    )*};
}

type Names = &'static [&'static str];

impl<'de, D: Deserializer<'de>> Deserializer<'de> for ExactFloats<'_, D> {
    type Error = D::Error;

    with_visitor! {
        deserialize_any() deserialize_ignored_any() deserialize_bool() deserialize_f32() deserialize_f64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_char() deserialize_str() deserialize_string() deserialize_identifier()
        deserialize_bytes() deserialize_byte_buf() deserialize_option() deserialize_unit()
        deserialize_seq() deserialize_map() deserialize_tuple(length: usize)
        deserialize_unit_struct(name: &'static str)
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple_struct(name: &'static str, length: usize)
        deserialize_struct(name: &'static str, fields: Names)
        deserialize_enum(name: &'static str, variants: Names)
    }
}

impl<'de, V: Visitor<'de>> Visitor<'de> for ExactFloats<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    fn visit_f64<E: Error>(self, near: f64) -> Result<V::Value, E> {
        self.0.visit_f64(self.1.last_number().unwrap_or(near))
    }

    with_value! {
        visit_none() visit_unit() visit_bool(value: bool)
        visit_i64(value: i64) visit_i128(value: i128) visit_u64(value: u64) visit_u128(value: u128)
        visit_str(value: &str) visit_string(value: String) visit_borrowed_str(value: &'de str)
        visit_bytes(value: &[u8])
    }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        self.0.visit_some(ExactFloats(inner, self.1))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        self.0.visit_newtype_struct(ExactFloats(inner, self.1))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<V::Value, A::Error> {
        self.0.visit_seq(ExactFloats(items, self.1))
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(ExactFloats(entries, self.1))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, variant: A) -> Result<V::Value, A::Error> {
        self.0.visit_enum(ExactFloats(variant, self.1))
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for ExactFloats<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(ExactFloats(from, self.1))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for ExactFloats<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element_seed(ExactFloats(seed, self.1))
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for ExactFloats<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(ExactFloats(seed, self.1))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(ExactFloats(seed, self.1))
    }
}

impl<'de, 'a, A: EnumAccess<'de>> EnumAccess<'de> for ExactFloats<'a, A> {
    type Error = A::Error;
    type Variant = ExactFloats<'a, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        let (name, content) = self.0.variant_seed(seed)?;
        Ok((name, ExactFloats(content, self.1)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for ExactFloats<'_, A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(ExactFloats(seed, self.1))
    }

    with_visitor! { tuple_variant(length: usize) struct_variant(fields: Names) }
}
