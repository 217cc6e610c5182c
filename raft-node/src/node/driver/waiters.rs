//! The callers that wait for the replica, by the tokens of their requests.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use raft_core::replica::{CallReply, Token};
use raft_core::types::Time;
use tokio::sync::oneshot;

use crate::node::courier::Respond;

pub(super) enum Waiter {
    Client(Respond),
    /// The client of a write, and when the write arrived.
    Writer(Respond, Time),
    /// The same, if the write is a command for an object.
    Proposer(Respond, Time),
    Call(oneshot::Sender<CallReply>),
}

#[derive(Default)]
pub(super) struct Waiters {
    all: HashMap<u64, Waiter, BuildHasherDefault<Spread>>,
    last_token: u64,
    has_answered: bool,
}

impl Waiters {
    /// Adds a caller, and returns the token for its request.
    pub(super) fn add(&mut self, waiter: Waiter) -> Token {
        self.last_token += 1;
        self.all.insert(self.last_token, waiter);
        Token(self.last_token)
    }

    pub(super) fn remove(&mut self, token: Token) -> Option<Waiter> {
        self.has_answered = true;
        self.all.remove(&token.0)
    }

    /// Whether a caller was answered since the last call.
    pub(super) fn take_has_answered(&mut self) -> bool {
        std::mem::take(&mut self.has_answered)
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }
}

/// Hashes with one multiplication. That is enough for tokens, which no client chooses.
#[derive(Default)]
struct Spread(u64);

impl Hasher for Spread {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
