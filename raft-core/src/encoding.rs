//! Encodes values at the end of a buffer, and decodes them.

use alloc::vec::Vec;

use postcard::ser_flavors::Flavor;
use serde::{Deserialize, Serialize};

/// Appends the encoding of a value in postcard's format. Unlike `postcard::to_extend`, copies strings and
/// bytes as a whole.
///
/// # Panics
/// If the value has a sequence of unknown length. No type that servers store or send has one.
#[must_use]
pub fn append<T: Serialize + ?Sized>(value: &T, to: Vec<u8>) -> Vec<u8> {
    postcard::serialize_with_flavor(value, BufferAppender(to)).expect("every sequence has a known length")
}

/// Decodes a value. Fails if any bytes follow it.
#[inline]
pub(crate) fn decode<'a, T: Deserialize<'a>>(data: &'a [u8]) -> Option<T> {
    postcard::from_bytes_exact(data).ok()
}

/// Appends a number as postcard does: seven bits in each byte, the lowest first.
#[inline]
pub(crate) fn push_number(mut number: u64, to: &mut Vec<u8>) {
    while number >= 0x80 {
        to.push(number as u8 | 0x80);
        number >>= 7;
    }
    to.push(number as u8);
}

struct BufferAppender(Vec<u8>);

impl Flavor for BufferAppender {
    type Output = Vec<u8>;
    type PushError = !;
    type FinalizeError = !;

    #[inline]
    fn try_extend(&mut self, data: &[u8]) -> Result<(), !> {
        // Most numbers take one byte, for which a call of `memcpy` is too dear.
        match data {
            [byte] => self.0.push(*byte),
            _ => self.0.extend_from_slice(data),
        }
        Ok(())
    }

    #[inline]
    fn try_push(&mut self, data: u8) -> Result<(), !> {
        self.0.push(data);
        Ok(())
    }

    fn finalize(self) -> Result<Vec<u8>, !> {
        Ok(self.0)
    }
}
