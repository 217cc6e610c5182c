//! Finds the parts of a value that an encoding loses, or writes in a nondeterministic order.

use std::collections::HashSet;

use serde::de::value::Error;
use serde::ser::{self, Serialize, Serializer};

/// An encoding. Both write `Some(x)` as `x`, and so cannot tell `Some(None)` from `None`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// It also writes infinite floats and NaN as null.
    Json,
    /// It keeps every float.
    Cbor,
}

/// A part that is encoded as null and loses information that way.
#[derive(Debug, PartialEq, Eq, Hash)]
struct LossyNull {
    /// Such as `.jobs[7].result`.
    path: String,
    loss: Loss,
}

#[derive(Debug, PartialEq, Eq, Hash)]
enum Loss {
    NonFiniteFloat,
    NestedNone,
}

impl LossyNull {
    fn describe(&self) -> String {
        let place = if self.path.is_empty() { "the value" } else { self.path.trim_start_matches('.') };
        let what = match self.loss {
            Loss::NonFiniteFloat => {
                "infinite or NaN, which JSON does not have. Use a text or the float's bits"
            }
            Loss::NestedNone => {
                "`Some` of `None`, `()` or null, which would be read as `None`. Use an enum of your own in \
                 place of that `Option`"
            }
        };
        format!("{place} is {what}")
    }
}

/// What a value contains.
#[derive(Debug)]
pub struct EncodingCheck {
    format: Format,
    nulls: Vec<LossyNull>,
    /// Whether it contains a map.
    pub has_map: bool,
}

impl EncodingCheck {
    /// Inspects a value that is to be encoded in `format`.
    pub fn of(value: &impl Serialize, format: Format) -> EncodingCheck {
        let mut checker = EncodingCheck { format, nulls: Vec::new(), has_map: false };
        // The encoding reports the same error.
        let _ = value.serialize(&mut checker);
        checker
    }

    /// Checks that the decoded `copy` has lost nothing; it is `None` if it cannot be read. A type may have
    /// code of its own that reads such nulls correctly.
    ///
    /// # Errors
    /// Names a part that is lost.
    pub fn check<T: Serialize>(&self, copy: impl FnOnce() -> Option<T>) -> Result<(), String> {
        if self.nulls.is_empty() {
            return Ok(());
        }
        let kept = copy().map_or_else(Vec::new, |copy| EncodingCheck::of(&copy, self.format).nulls);
        // Paths may differ, because a set has no order.
        if kept.len() >= self.nulls.len() {
            return Ok(());
        }
        let kept: HashSet<LossyNull> = kept.into_iter().collect();
        Err(self.nulls.iter().find(|null| !kept.contains(null)).unwrap_or(&self.nulls[0]).describe())
    }

    /// Describes the first float that is infinite or NaN.
    pub fn non_finite_float(&self) -> Option<String> {
        self.nulls.iter().find(|null| null.loss == Loss::NonFiniteFloat).map(LossyNull::describe)
    }

    /// Inspects a part. Its `step` in the path is made only if something is found.
    fn part(
        &mut self,
        value: &(impl Serialize + ?Sized),
        step: impl FnOnce() -> String,
    ) -> Result<(), Error> {
        let known = self.nulls.len();
        value.serialize(&mut *self)?;
        self.prefix(known, step);
        Ok(())
    }

    /// Puts a step before the paths of all but the `known` findings.
    fn prefix(&mut self, known: usize, step: impl FnOnce() -> String) {
        if self.nulls.len() > known {
            let step = step();
            self.nulls[known..].iter_mut().for_each(|null| null.path.insert_str(0, &step));
        }
    }

    fn parts(&mut self, variant: Option<&'static str>) -> Compound<'_> {
        Ok(CompoundCheck { known: self.nulls.len(), checker: self, variant, count: 0 })
    }
}

/// Whether a part is written as null.
type IsNull = Result<bool, Error>;
/// The start of a value that has parts.
type Compound<'a> = Result<CompoundCheck<'a>, Error>;
type Name = &'static str;

/// Defines the methods for values that are never null, and have no parts.
macro_rules! plain {
    ($($method:ident($($kind:ty),*))*) => {$(
        fn $method(self, $(_: $kind),*) -> IsNull {
            Ok(false)
        }
    )*};
}

impl<'a> Serializer for &'a mut EncodingCheck {
    type Ok = bool;
    type Error = Error;
    type SerializeSeq = CompoundCheck<'a>;
    type SerializeTuple = CompoundCheck<'a>;
    type SerializeTupleStruct = CompoundCheck<'a>;
    type SerializeTupleVariant = CompoundCheck<'a>;
    type SerializeMap = CompoundCheck<'a>;
    type SerializeStruct = CompoundCheck<'a>;
    type SerializeStructVariant = CompoundCheck<'a>;

    plain! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_unit_variant(Name, u32, Name)
    }

    fn is_human_readable(&self) -> bool {
        self.format == Format::Json
    }

    fn serialize_f32(self, number: f32) -> IsNull {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> IsNull {
        if self.format == Format::Json && !number.is_finite() {
            self.nulls.push(LossyNull { path: String::new(), loss: Loss::NonFiniteFloat });
        }
        Ok(false)
    }

    fn serialize_none(self) -> IsNull {
        Ok(true)
    }

    fn serialize_unit(self) -> IsNull {
        Ok(true)
    }

    fn serialize_unit_struct(self, _: Name) -> IsNull {
        Ok(true)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> IsNull {
        let is_null = value.serialize(&mut *self)?;
        if is_null {
            self.nulls.push(LossyNull { path: String::new(), loss: Loss::NestedNone });
        }
        Ok(is_null)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> IsNull {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> IsNull {
        self.part(value, || format!(".{variant}")).map(|()| false)
    }

    fn serialize_seq(self, _: Option<usize>) -> Compound<'a> {
        self.parts(None)
    }

    fn serialize_tuple(self, _: usize) -> Compound<'a> {
        self.parts(None)
    }

    fn serialize_tuple_struct(self, _: Name, _: usize) -> Compound<'a> {
        self.parts(None)
    }

    fn serialize_tuple_variant(self, _: Name, _: u32, variant: Name, _: usize) -> Compound<'a> {
        self.parts(Some(variant))
    }

    fn serialize_map(self, _: Option<usize>) -> Compound<'a> {
        self.has_map = true;
        self.parts(None)
    }

    fn serialize_struct(self, _: Name, _: usize) -> Compound<'a> {
        self.parts(None)
    }

    fn serialize_struct_variant(self, _: Name, _: u32, variant: Name, _: usize) -> Compound<'a> {
        self.parts(Some(variant))
    }
}

/// Inspects the items, entries or fields of a value.
#[derive(Debug)]
pub struct CompoundCheck<'a> {
    checker: &'a mut EncodingCheck,
    /// The number of findings before this value.
    known: usize,
    variant: Option<Name>,
    /// The number of items so far.
    count: usize,
}

impl CompoundCheck<'_> {
    fn item(&mut self, value: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        let position = self.count;
        self.count += 1;
        self.checker.part(value, || format!("[{position}]"))
    }

    fn finish(self) -> IsNull {
        if let Some(variant) = self.variant {
            self.checker.prefix(self.known, || format!(".{variant}"));
        }
        Ok(false)
    }
}

/// Implements serde's traits for values whose parts have positions, or names.
macro_rules! parts {
    ($($kind:ident::$method:ident($($name:ident)?) = $look:expr;)*) => {$(
        impl ser::$kind for CompoundCheck<'_> {
            type Ok = bool;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($name: Name,)? value: &T) -> Result<(), Error> {
                $look(self, $($name,)? value)
            }

            fn end(self) -> IsNull {
                self.finish()
            }
        }
    )*};
}

fn field(parts: &mut CompoundCheck<'_>, name: Name, value: &(impl Serialize + ?Sized)) -> Result<(), Error> {
    parts.checker.part(value, || format!(".{name}"))
}

parts! {
    SerializeSeq::serialize_element() = CompoundCheck::item;
    SerializeTuple::serialize_element() = CompoundCheck::item;
    SerializeTupleStruct::serialize_field() = CompoundCheck::item;
    SerializeTupleVariant::serialize_field() = CompoundCheck::item;
    SerializeStruct::serialize_field(name) = field;
    SerializeStructVariant::serialize_field(name) = field;
}

impl ser::SerializeMap for CompoundCheck<'_> {
    type Ok = bool;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.checker.part(key, || ".keys()".to_owned())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.item(value)
    }

    fn serialize_entry<K, V>(&mut self, key: &K, value: &V) -> Result<(), Error>
    where
        K: Serialize + ?Sized,
        V: Serialize + ?Sized,
    {
        self.serialize_key(key)?;
        self.checker.part(value, || format!("[{:.80}]", serde_json::to_string(key).unwrap_or_default()))
    }

    fn end(self) -> IsNull {
        self.finish()
    }
}
