//! The callers that wait for the replica, by the tokens of their requests.

use raft_core::kv::Key;
use raft_core::replica::{CallReply, Token};
use raft_core::types::Time;
use rustc_hash::FxHashMap;
use tokio::sync::oneshot;

use crate::node::reply_batcher::ReplySender;

/// Gets that share a query. There is at least one.
pub(super) type Gets = Vec<(Key, ReplySender)>;

pub(super) enum Waiter {
    Client(ReplySender),
    /// The client of a write, and when the write arrived.
    Writer(ReplySender, Time),
    /// The same, if the write is a command for an object.
    Proposer(ReplySender, Time),
    Gets(Gets),
    Call(oneshot::Sender<CallReply>),
}

#[derive(Default)]
pub(super) struct Waiters {
    /// A fast hash is safe here, because clients cannot choose the tokens.
    all: FxHashMap<u64, Waiter>,
    last_token: u64,
    has_answered: bool,
    uncounted_gets: usize,
}

impl Waiters {
    /// Adds a caller, and returns the token for its request.
    pub(super) fn add(&mut self, waiter: Waiter) -> Token {
        if let Waiter::Gets(gets) = &waiter {
            self.uncounted_gets += gets.len() - 1;
        }
        self.last_token += 1;
        self.all.insert(self.last_token, waiter);
        Token(self.last_token)
    }

    pub(super) fn remove(&mut self, token: Token) -> Option<Waiter> {
        self.has_answered = true;
        let waiter = self.all.remove(&token.0);
        if let Some(Waiter::Gets(gets)) = &waiter {
            self.uncounted_gets -= gets.len() - 1;
        }
        waiter
    }

    /// Whether the caller of this write may have given up.
    pub(super) fn writer_may_be_gone(&self, token: Token) -> bool {
        match self.all.get(&token.0) {
            Some(Waiter::Writer(respond, _) | Waiter::Proposer(respond, _)) => respond.may_be_gone(),
            _ => false,
        }
    }

    /// Whether a caller was answered since the last call.
    pub(super) fn take_has_answered(&mut self) -> bool {
        std::mem::take(&mut self.has_answered)
    }

    pub(super) fn len(&self) -> usize {
        self.all.len() + self.uncounted_gets
    }

    /// The number of gets besides one for each of their queries, which the replica counts.
    pub(super) fn uncounted_gets(&self) -> usize {
        self.uncounted_gets
    }
}
