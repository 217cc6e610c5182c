use std::cell::Cell;

use ciborium::Value;
use ciborium::tag::Captured;
use serde::ser::{
    SerializeMap as _, SerializeSeq as _, SerializeStruct as _, SerializeStructVariant as _,
    SerializeTuple as _, SerializeTupleStruct as _, SerializeTupleVariant as _,
};

use super::*;

fn bytes_of(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    ciborium::into_writer(value, &mut bytes).unwrap();
    bytes
}

/// The encoder of releases up to 0.5.0.
fn encode_as_released(state: &impl Serialize) -> Vec<u8> {
    fn sort_maps(value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(sort_maps),
            Value::Tag(_, value) => sort_maps(value),
            Value::Map(entries) => {
                entries.iter_mut().flat_map(|(key, value)| [key, value]).for_each(sort_maps);
                entries.sort_by_cached_key(|(key, _)| bytes_of(key));
            }
            _ => {}
        }
    }
    let mut value = Value::serialized(state).unwrap();
    sort_maps(&mut value);
    bytes_of(&value)
}

/// A value that makes random calls of serde, which depend only on its seed.
struct Random {
    seed: u64,
    depth: u32,
}

const NAMES: [Name; 6] = ["", "b", "a", "ab", "ä", "a name of more than 23 bytes"];

/// Passes `$count` parts to a collection, and ends it.
macro_rules! fill {
    ($begin:expr, $count:expr, $method:ident($($part:expr),*)) => {{
        let mut collection = $begin?;
        for _ in 0..$count {
            collection.$method($($part),*)?;
        }
        collection.end()
    }};
}

impl Serialize for Random {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let state = Cell::new(self.seed);
        // SplitMix64.
        let next = || {
            state.set(state.get().wrapping_add(0x9e37_79b9_7f4a_7c15));
            let mixed = (state.get() ^ (state.get() >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            mixed ^ (mixed >> 31)
        };
        let pick = |count: usize| next() as usize % count;
        // Powers of two and their neighbours are where an encoding changes its length.
        let number = [u128::from(next() >> pick(64)), 1 << pick(128), (1 << pick(128)) - 1, 23, 24][pick(5)];
        let signed = [number as i128, !number as i128][pick(2)];
        let float = [f64::from_bits(next()), signed as f64, f64::NAN, f64::INFINITY, -0.0][pick(5)];
        let name = || NAMES[pick(NAMES.len())];
        let part = || Random { seed: next(), depth: self.depth - 1 };
        let count = if self.depth == 1 { [0, 3, 23, 24, 40, 256][pick(6)] } else { pick(4) };
        let length = [count, count, 0, count + 1, 300][pick(5)];
        let hint = (pick(3) > 0).then_some(length);
        match if self.depth == 0 { pick(20) } else { 12 + pick(19) } {
            0 => to.serialize_u8(number as u8),
            1 => to.serialize_u16(number as u16),
            2 => to.serialize_u32(number as u32),
            3 => to.serialize_u64(number as u64),
            4 => to.serialize_u128(number),
            5 => to.serialize_i8(signed as i8),
            6 => to.serialize_i16(signed as i16),
            7 => to.serialize_i32(signed as i32),
            8 => to.serialize_i64(signed as i64),
            9 => to.serialize_i128(signed),
            10 => to.serialize_f32([float as f32, f32::from_bits(next() as u32)][pick(2)]),
            11 => to.serialize_f64(float),
            12 => to.serialize_char(['a', 'ä', '😀'][pick(3)]),
            13 => to.serialize_str(&name().repeat(pick(20))),
            14 => to.serialize_bytes(&vec![next() as u8; pick(300)]),
            15 => to.serialize_none(),
            16 => to.serialize_unit(),
            17 => to.serialize_unit_struct(name()),
            18 => to.serialize_unit_variant(name(), 1, name()),
            19 => {
                let flag = to.is_human_readable() ^ (pick(2) == 0);
                to.serialize_bool(flag)
            }
            20 => to.serialize_some(&part()),
            21 => to.serialize_newtype_struct(name(), &part()),
            22 => to.serialize_newtype_variant(name(), 1, name(), &part()),
            23 => Captured((pick(3) > 0).then_some(number as u64), part()).serialize(to),
            24 => fill!(to.serialize_seq(hint), count, serialize_element(&part())),
            25 => fill!(to.serialize_tuple(length), count, serialize_element(&part())),
            26 => fill!(to.serialize_tuple_struct(name(), length), count, serialize_field(&part())),
            27 => fill!(to.serialize_tuple_variant("", 1, name(), length), count, serialize_field(&part())),
            28 => fill!(to.serialize_map(hint), count, serialize_entry(&part(), &part())),
            29 => fill!(to.serialize_struct(name(), length), count, serialize_field(name(), &part())),
            _ => {
                let begun = to.serialize_struct_variant("", 1, name(), length);
                fill!(begun, count, serialize_field(name(), &part()))
            }
        }
    }
}

#[test]
fn the_bytes_are_those_of_released_nodes() {
    for seed in 0..2000 {
        let value = Random { seed, depth: (seed % 5) as u32 };
        assert_eq!(encode(&[], &value).unwrap(), encode_as_released(&value), "seed {seed}");
    }
    let long = (vec![200_u8; 0x1_0000], "x".repeat(0xffff));
    assert_eq!(encode(&[7], &long).unwrap(), [vec![7], encode_as_released(&long)].concat());
}
