//! Examples of each call on a real store. The simulator compares random calls with a model of etcd.

mod calls;
mod encodings;
mod locks;
mod watches;

use std::pin::{Pin, pin};
use std::sync::Mutex;
use std::task::{Context, Poll, Waker};

use raft_core::kv::{
    Answer, Changes, Command, Keys, LockWaiters, Query, QueryAnswer, Request, Response, Store,
};
use raft_core::replica::Consistency;
use raft_core::state_machine::{Committed, StateMachine as _};
use raft_core::types::{Level, LogIndex};
use serde_json::{Value, json};

use crate::json::{self, Json};
use crate::messages::PutRequest;
use crate::{Backend, Error, MemberIdentity};

/// A store with a log that commits at once.
struct SingleNodeBackend {
    level: Level,
    state: Mutex<State>,
    lock_waiters: Mutex<LockWaiters>,
}

struct State {
    store: Store,
    last: LogIndex,
    /// Whether waiting callers have gone.
    is_canceled: bool,
    /// The size of the responses to all queries.
    bytes_read: usize,
}

impl SingleNodeBackend {
    fn at(level: Level) -> SingleNodeBackend {
        let mut store = Store::new();
        store.level_raised(level);
        let state = State { store, last: LogIndex(1), is_canceled: false, bytes_read: 0 };
        SingleNodeBackend { level, state: Mutex::new(state), lock_waiters: Mutex::default() }
    }

    fn new() -> SingleNodeBackend {
        SingleNodeBackend::at(Level::RIGHTS)
    }

    fn last(&self) -> u64 {
        self.state.lock().unwrap().last.0
    }

    fn apply(&self, command: &bytes::Bytes) -> Result<(bytes::Bytes, LogIndex), Error> {
        let mut state = self.state.lock().unwrap();
        if state.store.level_of(command) > self.level {
            return Err(Error::NOT_CAPABLE);
        }
        state.last.0 += 1;
        let index = state.last;
        Ok((state.store.apply(&[Committed { index, command }]).remove(0), index))
    }

    /// Sets a key, and returns its revision.
    fn put(&self, key: &str, value: impl Into<Vec<u8>>) -> i64 {
        let request =
            PutRequest { key: key.to_owned().into(), value: value.into().into(), ..PutRequest::default() };
        done(crate::calls::put(self, request)).unwrap().header.unwrap().revision
    }

    fn changes(&self, keys: Keys, after: LogIndex) -> Result<Vec<Changes>, Error> {
        let query = Query::Changes { keys, after, previous: true }.encode();
        match QueryAnswer::decode(&self.state.lock().unwrap().store.query(&query)) {
            QueryAnswer::Changes(page) => Ok(page.changes),
            _ => Err(Error::COMPACTED),
        }
    }
}

impl Backend for SingleNodeBackend {
    const PART: u32 = 2;

    fn origin(&self) -> MemberIdentity {
        MemberIdentity::default()
    }

    fn level(&self) -> Level {
        self.level
    }

    fn random(&self) -> u64 {
        u64::MAX - 2 * self.last()
    }

    fn with_lock_waiters<T>(&self, access: impl FnOnce(&mut LockWaiters) -> T) -> T {
        access(&mut self.lock_waiters.lock().unwrap())
    }

    async fn commit(&self, command: Command) -> Result<(Answer, LogIndex), Error> {
        self.apply(&command.encode()).map(|(result, index)| (Answer::decode(&result), index))
    }

    async fn execute(&self, request: Request, _: Consistency) -> Result<Response, Error> {
        let response = if request.is_read() {
            let mut state = self.state.lock().unwrap();
            let response = state.store.query(&request.encode());
            state.bytes_read += response.len();
            response
        } else {
            self.apply(&request.encode())?.0
        };
        Ok(Response::decode(&response).unwrap())
    }

    async fn next_change(&self, keys: Keys, after: LogIndex) -> Result<Changes, Error> {
        std::future::poll_fn(|_| match self.changes(keys.clone(), after) {
            _ if self.state.lock().unwrap().is_canceled => Poll::Ready(Err(Error::CANCELED)),
            Ok(changes) if changes.is_empty() => Poll::Pending,
            changes => Poll::Ready(changes.map(|mut changes| changes.remove(0))),
        })
        .await
    }
}

/// Polls a call until it blocks. A server needs futures that can move between threads.
fn poll<T>(call: Pin<&mut (impl Future<Output = T> + Send)>) -> Option<T> {
    match call.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => Some(result),
        Poll::Pending => None,
    }
}

fn done<T>(call: impl Future<Output = T> + Send) -> T {
    poll(pin!(call)).expect("the call waits")
}

/// Makes a message of JSON in which bytes are text.
fn message<T: Json + Default>(value: Value) -> T {
    fn encoded(name: &str, value: Value) -> Value {
        use base64::Engine as _;
        match value {
            Value::String(text) if ["key", "range_end", "value", "name"].contains(&name) => {
                json!(base64::engine::general_purpose::STANDARD.encode(text))
            }
            Value::Array(all) => all.into_iter().map(|value| encoded(name, value)).collect(),
            Value::Object(fields) => {
                fields.into_iter().map(|(name, value)| (name.clone(), encoded(&name, value))).collect()
            }
            other => other,
        }
    }
    json::from_value(&encoded("", value)).unwrap()
}
