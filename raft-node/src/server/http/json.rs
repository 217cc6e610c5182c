//! Parses JSON bodies with precise errors.

use std::any::type_name;
use std::fmt;
use std::marker::PhantomData;

use raft_common::system::text::decode;
use serde::de::{DeserializeSeed, Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use serde_path_to_error::{Segment, Track};

use super::problem::Problem;

/// Parses a JSON object.
///
/// # Errors
/// 400, naming the field and what was expected.
pub(crate) fn parse<'a, T: Deserialize<'a>>(text: &'a [u8]) -> Result<T, Problem> {
    read(text).map_err(Problem::bad_request)
}

/// Parses a JSON object. An error names the field and what was expected.
pub(crate) fn read<'a, T: Deserialize<'a>>(text: &'a [u8]) -> Result<T, String> {
    read_with(text, PhantomData)
}

/// As [`read`], with a reader that is a value and not a type.
pub(crate) fn read_with<'a, S: DeserializeSeed<'a> + Copy>(
    text: &'a [u8],
    seed: S,
) -> Result<S::Value, String> {
    match text.iter().find(|b| !b.is_ascii_whitespace()) {
        // Check this here, because serde would also accept an array with the fields in order.
        Some(b'{') => {
            let mut json = serde_json::Deserializer::from_slice(text);
            let read = seed.deserialize(&mut json).and_then(|read| json.end().map(|()| read));
            read.map_err(|error| explain(text, seed, &error))
        }
        Some(_) => Err(not_text(text).unwrap_or_else(|| "the body must be a JSON object".to_owned())),
        None => Err("the body is empty: it must be a JSON object".to_owned()),
    }
}

/// Parses a body that is any JSON value. Returns it without the space around it.
///
/// # Errors
/// 400.
pub(crate) fn any_value(text: &[u8]) -> Result<&RawValue, Problem> {
    serde_json::from_slice(text).map_err(|error| {
        let detail = not_text(text).unwrap_or_else(|| format!("the body is not one JSON value: {error}"));
        Problem::bad_request(detail)
    })
}

/// Explains a body that is not text. Windows PowerShell sends ISO-8859-1 unless it is told otherwise.
fn not_text(body: &[u8]) -> Option<String> {
    let cause = decode(body).err()?;
    Some(format!("the body {cause} (PowerShell: -ContentType 'application/json; charset=utf-8')"))
}

/// Parses again with a slower parser that knows the path of the error.
fn explain<'a>(text: &'a [u8], seed: impl DeserializeSeed<'a>, error: &serde_json::Error) -> String {
    if let Some(detail) = not_text(text) {
        return detail;
    }
    let mut json = serde_json::Deserializer::from_slice(text);
    let mut track = Track::new();
    let again = seed.deserialize(serde_path_to_error::Deserializer::new(&mut json, &mut track));
    match (again, track.path()) {
        (Err(error), path) if path.iter().any(|segment| !matches!(segment, Segment::Unknown)) => {
            format!("field `{path}`: {error}")
        }
        _ if error.is_data() => error.to_string(),
        _ => format!("the body is not a JSON object: {error}"),
    }
}

/// A whole number, also as languages without integers write it: `5.0`, `5e0` or `-0`.
pub(crate) struct WholeNumber<T>(pub(crate) T);

impl<'de, T: TryFrom<i128>> Deserialize<'de> for WholeNumber<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<WholeNumber<T>, D::Error> {
        from.deserialize_u64(WholeNumberVisitor(PhantomData)).map(WholeNumber)
    }
}

/// Reads a field as [`WholeNumber`].
pub(crate) fn whole<'de, D: Deserializer<'de>, T: TryFrom<i128>>(from: D) -> Result<T, D::Error> {
    WholeNumber::deserialize(from).map(|WholeNumber(number)| number)
}

/// Reads a field that may be missing or null as [`WholeNumber`].
pub(crate) fn maybe_whole<'de, D: Deserializer<'de>, T: TryFrom<i128>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    Ok(Option::deserialize(from)?.map(|WholeNumber(number)| number))
}

struct WholeNumberVisitor<T>(PhantomData<T>);

impl<T: TryFrom<i128>> Visitor<'_> for WholeNumberVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a whole number that fits {}", type_name::<T>())
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<T, E> {
        T::try_from(number.into()).map_err(|_| E::invalid_value(Unexpected::Unsigned(number), &self))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<T, E> {
        T::try_from(number.into()).map_err(|_| E::invalid_value(Unexpected::Signed(number), &self))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<T, E> {
        /// The number of a larger text may be wrong in its last digit.
        const EXACT: f64 = (1_u64 << 50) as f64;
        if number.fract() != 0.0 || number.abs() >= EXACT {
            return Err(E::invalid_type(Unexpected::Float(number), &self));
        }
        self.visit_i64(number as i64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_numbers_as_other_languages_write_them() {
        let read = |text| serde_json::from_str::<WholeNumber<u64>>(text).map(|WholeNumber(number)| number);
        for (text, number) in [
            ("5", 5),
            ("5.0", 5),
            ("1e3", 1000),
            ("1.5E1", 15),
            ("-0", 0),
            ("-0.0", 0),
            ("1125899906842623.0", (1 << 50) - 1),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(read(text).unwrap(), number, "{text}");
        }
        for text in ["1.5", "-1", "-1.0", "1e-1", "1125899906842624.0", "1e300", "\"5\"", "true", "[5]"] {
            assert!(read(text).is_err(), "{text}");
        }
        assert_eq!(serde_json::from_str::<WholeNumber<i64>>("-2.0").unwrap().0, -2);
        let too_many = serde_json::from_str::<WholeNumber<u32>>("4294967296.0").err().unwrap().to_string();
        assert!(too_many.contains("`4294967296`, expected a whole number that fits u32"), "{too_many}");
    }
}
