//! The keys and values that are written.

use crate::args::{Args, Operation, ValueKind};

/// Characters that need no escapes in JSON and are valid base64.
const SYMBOLS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// Returns the name of a key. All have the same length.
#[must_use]
pub fn key(number: u64) -> String {
    format!("key-{number:08}")
}

/// A generator of random numbers (xorshift64).
#[derive(Clone, Debug)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Random {
        Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }
}

/// The values of one caller. All have the same length.
#[derive(Clone, Debug)]
pub struct ValueGenerator {
    value: String,
    /// The generator of the values, if each is new.
    drawn: Option<Random>,
}

impl ValueGenerator {
    /// Begins with `value`. Callers with different seeds draw different values.
    #[must_use]
    pub fn new(value: String, values: ValueKind, seed: u64) -> ValueGenerator {
        let drawn = (values == ValueKind::Drawn).then(|| Random::new(seed));
        ValueGenerator { value, drawn }
    }

    /// The values of one of the callers that the arguments ask for.
    #[must_use]
    pub fn of_caller(args: &Args, operation: Operation, caller: u64) -> ValueGenerator {
        ValueGenerator::new(letters(args.value_bytes), args.values, seed(args, operation, caller))
    }

    /// Draws the next value, if each is new.
    pub fn renew(&mut self) {
        if let Some(random) = &mut self.drawn {
            // Each character has six bits.
            let mut symbol = || char::from(SYMBOLS[(random.next() >> 58) as usize]);
            self.value = (0..self.value.len()).map(|_| symbol()).collect();
        }
    }

    /// The value.
    #[must_use]
    pub fn value(&self) -> &str {
        &self.value
    }
}

/// Returns a text of this many letters.
#[must_use]
pub fn letters(count: usize) -> String {
    ('a'..='z').cycle().take(count).collect()
}

/// Returns the seed for a caller. It is another one for what is written before the measurement.
#[must_use]
pub fn seed(args: &Args, operation: Operation, caller: u64) -> u64 {
    caller + if operation == args.operation { 1001 } else { 1 }
}
