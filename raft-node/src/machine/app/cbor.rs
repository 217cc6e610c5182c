//! Writes a state as CBOR (RFC 8949) with definite lengths and sorted maps, so that a `HashMap` gives the
//! same bytes on every node.
//!
//! The bytes are those of a `ciborium::Value` with sorted maps, which released nodes write. Such a tree needs
//! 32 bytes for each byte of a `Vec<u8>`, so this sorts the encoded entries instead.

use std::ops::Range;

use serde::de::value::Error;
use serde::ser::{self, Error as _, Serialize, Serializer};

// The major types, in the upper three bits of an item's first byte.
const UNSIGNED: u8 = 0;
const BYTES: u8 = 2 << 5;
const TEXT: u8 = 3 << 5;
const ARRAY: u8 = 4 << 5;
const MAP: u8 = 5 << 5;
const TAG: u8 = 6 << 5;

/// The enum by which ciborium's types pass a tag through serde, and its variants.
const TAG_ENUM: &str = "@@TAG@@";
const TAGGED: &str = "@@TAGGED@@";
const UNTAGGED: &str = "@@UNTAGGED@@";

type Name = &'static str;
type Done = Result<(), Error>;

/// Appends the encoding of a value to `prefix`.
pub(super) fn encode(prefix: &[u8], value: &impl Serialize) -> Result<Vec<u8>, Error> {
    let mut encoder = Encoder { out: prefix.to_vec(), entries: Vec::new(), scratch: Vec::new() };
    value.serialize(&mut encoder)?;
    Ok(encoder.out)
}

struct Encoder {
    out: Vec<u8>,
    /// The entries of all unfinished maps, with the innermost last.
    entries: Vec<Entry>,
    /// Holds the entries of a map while they are reordered.
    scratch: Vec<u8>,
}

/// The offsets of a map's entry in the output.
struct Entry {
    key: Range<usize>,
    end: usize,
}

/// Writes the major type and the number with which an item begins, in the shortest form.
fn write_head(out: &mut Vec<u8>, major: u8, number: u64) {
    let (additional, length) = match number {
        0..24 => return out.push(major | number as u8),
        24..=0xff => return out.extend_from_slice(&[major | 24, number as u8]),
        0x100..=0xffff => (25, 2),
        0x1_0000..=0xffff_ffff => (26, 4),
        _ => (27, 8),
    };
    out.push(major | additional);
    out.extend_from_slice(&number.to_be_bytes()[8 - length..]);
}

impl Encoder {
    fn scalar(&mut self, value: impl Serialize) -> Done {
        ciborium::into_writer(&value, &mut self.out).map_err(Error::custom)
    }

    fn string(&mut self, major: u8, bytes: &[u8]) -> Done {
        write_head(&mut self.out, major, bytes.len() as u64);
        self.out.extend_from_slice(bytes);
        Ok(())
    }

    /// Begins a variant with data, which is a map with one entry.
    fn variant(&mut self, variant: Name) -> Done {
        write_head(&mut self.out, MAP, 1);
        self.string(TEXT, variant.as_bytes())
    }

    fn begin(&mut self, major: u8, announced: usize) -> Result<Collection<'_>, Error> {
        let start = self.out.len();
        if major != TAG {
            write_head(&mut self.out, major, announced as u64);
        }
        let head = start..self.out.len();
        let first_entry = self.entries.len();
        Ok(Collection { encoder: self, major, head, announced, count: 0, first_entry })
    }

    /// Sorts the innermost map by its encoded keys, and forgets its entries. Equal keys keep their order.
    fn sort_entries(&mut self, first: usize) {
        let Encoder { out, entries, scratch } = self;
        let map = &mut entries[first..];
        if !map.is_sorted_by_key(|entry| &out[entry.key.clone()]) {
            let start = map[0].key.start;
            map.sort_by_key(|entry| &out[entry.key.clone()]);
            scratch.clear();
            map.iter().for_each(|entry| scratch.extend_from_slice(&out[entry.key.start..entry.end]));
            out.truncate(start);
            out.extend_from_slice(scratch);
        }
        entries.truncate(first);
    }
}

/// An unfinished array, map or tag.
struct Collection<'a> {
    encoder: &'a mut Encoder,
    major: u8,
    head: Range<usize>,
    /// The length in the head. A `Serialize` may not know the real one, or give a wrong one.
    announced: usize,
    count: usize,
    first_entry: usize,
}

impl Collection<'_> {
    fn item(&mut self, value: &(impl Serialize + ?Sized)) -> Done {
        self.count += 1;
        value.serialize(&mut *self.encoder)
    }

    fn key(&mut self, key: &(impl Serialize + ?Sized)) -> Done {
        let start = self.encoder.out.len();
        self.item(key)?;
        let end = self.encoder.out.len();
        self.encoder.entries.push(Entry { key: start..end, end });
        Ok(())
    }

    fn value(&mut self, value: &(impl Serialize + ?Sized)) -> Done {
        value.serialize(&mut *self.encoder)?;
        let entry = self.encoder.entries[self.first_entry..].last_mut();
        entry.ok_or_else(|| Error::custom("a map has a value without a key"))?.end = self.encoder.out.len();
        Ok(())
    }

    fn finish(self) -> Done {
        let Collection { encoder, major, head, announced, count, first_entry } = self;
        if major == TAG {
            // The first item is the tag's number, whose encoding differs only in the major type.
            let number =
                encoder.out.get_mut(head.start).filter(|first| count == 2 && (**first >> 5) == UNSIGNED);
            *number.ok_or_else(|| Error::custom("a CBOR tag needs a number and one value"))? |= TAG;
            return Ok(());
        }
        encoder.sort_entries(first_entry);
        if count != announced {
            let mut corrected = Vec::new();
            write_head(&mut corrected, major, count as u64);
            encoder.out.splice(head, corrected);
        }
        Ok(())
    }
}

/// Defines methods for values that ciborium writes in the same way with and without a tree.
macro_rules! scalars {
    ($($method:ident($kind:ty))*) => {$(
        fn $method(self, value: $kind) -> Done {
            self.scalar(value)
        }
    )*};
}

impl<'a> Serializer for &'a mut Encoder {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Collection<'a>;
    type SerializeTuple = Collection<'a>;
    type SerializeTupleStruct = Collection<'a>;
    type SerializeTupleVariant = Collection<'a>;
    type SerializeMap = Collection<'a>;
    type SerializeStruct = Collection<'a>;
    type SerializeStructVariant = Collection<'a>;

    scalars! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_f32(f32) serialize_f64(f64) serialize_bool(bool) serialize_char(char)
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    /// A `Vec<u8>` calls this for each byte.
    fn serialize_u8(self, value: u8) -> Done {
        write_head(&mut self.out, UNSIGNED, value.into());
        Ok(())
    }

    fn serialize_str(self, text: &str) -> Done {
        self.string(TEXT, text.as_bytes())
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Done {
        self.string(BYTES, bytes)
    }

    fn serialize_none(self) -> Done {
        self.scalar(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done {
        value.serialize(self)
    }

    fn serialize_unit(self) -> Done {
        self.scalar(())
    }

    fn serialize_unit_struct(self, _: Name) -> Done {
        self.scalar(())
    }

    fn serialize_unit_variant(self, _: Name, _: u32, variant: Name) -> Done {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Done {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> Done {
        if (name, variant) != (TAG_ENUM, UNTAGGED) {
            self.variant(variant)?;
        }
        value.serialize(self)
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Collection<'a>, Error> {
        self.begin(ARRAY, length.unwrap_or(0))
    }

    fn serialize_tuple(self, length: usize) -> Result<Collection<'a>, Error> {
        self.begin(ARRAY, length)
    }

    fn serialize_tuple_struct(self, _: Name, length: usize) -> Result<Collection<'a>, Error> {
        self.begin(ARRAY, length)
    }

    fn serialize_tuple_variant(
        self,
        name: Name,
        _: u32,
        variant: Name,
        length: usize,
    ) -> Result<Collection<'a>, Error> {
        if (name, variant) == (TAG_ENUM, TAGGED) {
            return self.begin(TAG, length);
        }
        self.variant(variant)?;
        self.begin(ARRAY, length)
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Collection<'a>, Error> {
        self.begin(MAP, length.unwrap_or(0))
    }

    fn serialize_struct(self, _: Name, length: usize) -> Result<Collection<'a>, Error> {
        self.begin(MAP, length)
    }

    fn serialize_struct_variant(
        self,
        _: Name,
        _: u32,
        variant: Name,
        length: usize,
    ) -> Result<Collection<'a>, Error> {
        self.variant(variant)?;
        self.begin(MAP, length)
    }
}

/// Implements serde's traits for the parts of a collection, each with its methods.
macro_rules! collections {
    ($($kind:ident { $($method:ident($($name:ident)?) => $write:ident)* })*) => {$(
        impl ser::$kind for Collection<'_> {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($name: Name,)? value: &T) -> Done {
                $(self.key($name)?;)?
                self.$write(value)
            })*

            fn end(self) -> Done {
                self.finish()
            }
        }
    )*};
}

collections! {
    SerializeSeq { serialize_element() => item }
    SerializeTuple { serialize_element() => item }
    SerializeTupleStruct { serialize_field() => item }
    SerializeTupleVariant { serialize_field() => item }
    SerializeMap { serialize_key() => key serialize_value() => value }
    SerializeStruct { serialize_field(name) => value }
    SerializeStructVariant { serialize_field(name) => value }
}

#[cfg(test)]
mod tests;
