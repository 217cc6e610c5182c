//! Writes and finds the fields of protobuf. etcd's `rpc.proto` has their numbers.

/// The content of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Field<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

fn push_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

pub(crate) fn push_number(out: &mut Vec<u8>, field: u64, number: u64) {
    push_varint(out, field << 3);
    push_varint(out, number);
}

pub(crate) fn push_bytes(out: &mut Vec<u8>, field: u64, bytes: &[u8]) {
    push_varint(out, field << 3 | 2);
    push_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

fn take_varint(rest: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = *rest.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Returns the fields of a message with their numbers.
pub(crate) fn fields(mut rest: &[u8]) -> impl Iterator<Item = (u64, Field<'_>)> {
    std::iter::from_fn(move || {
        let tag = take_varint(&mut rest)?;
        let number = take_varint(&mut rest)?;
        let field = match tag & 7 {
            0 => Field::Number(number),
            2 => Field::Bytes(rest.split_off(..usize::try_from(number).ok()?)?),
            _ => return None,
        };
        Some((tag >> 3, field))
    })
}

/// Returns the first field of this number, if it has bytes or a message.
pub(crate) fn bytes(message: &[u8], field: u64) -> Option<&[u8]> {
    match fields(message).find(|(number, _)| *number == field)?.1 {
        Field::Bytes(bytes) => Some(bytes),
        Field::Number(_) => None,
    }
}

/// Returns a number, which is 0 if its field is missing.
pub(crate) fn number(message: &[u8], field: u64) -> u64 {
    match fields(message).find(|(number, _)| *number == field) {
        Some((_, Field::Number(number))) => number,
        _ => 0,
    }
}
