//! Executes an etcd call step by step. The call's future yields each request to the store here, and is
//! resumed with the response.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use raft_core::kv::{self, Answer, Changes, Command, Keys, LockWaiters, Request};
use raft_core::replica::Consistency;
use raft_core::types::{Level, LogIndex};
use raft_etcd::{Backend, Error, MemberIdentity};

use super::call::{Call, Response};

/// What a call needs from its server.
#[derive(Clone, Debug)]
pub(crate) enum StoreRequest {
    Propose(Bytes),
    Query(Bytes, Consistency),
    NextChange(Keys, LogIndex),
}

/// The server's response to a [`StoreRequest`].
#[derive(Debug)]
pub(crate) enum StoreResponse {
    Done(Bytes, LogIndex),
    Found(Bytes),
    Changed(Changes),
}

/// What the calls of one process share about the queues of locks.
pub(crate) type SharedLockWaiters = Arc<Mutex<LockWaiters>>;

/// A call in progress.
pub(crate) struct RunningCall {
    future: Pin<Box<dyn Future<Output = Result<Response, Error>> + Send>>,
    port: SimulatedBackend,
}

/// How far a call has come.
pub(crate) enum CallProgress {
    Asks(StoreRequest),
    Ends(Result<Response, Error>),
}

#[derive(Clone)]
struct SimulatedBackend {
    /// The cluster version when the call began.
    level: Level,
    random: u64,
    slots: Arc<Mutex<RequestSlots>>,
    lock_waiters: SharedLockWaiters,
}

#[derive(Default)]
struct RequestSlots {
    question: Option<StoreRequest>,
    answer: Option<Result<StoreResponse, Error>>,
}

impl RunningCall {
    pub(crate) fn new(call: Call, level: Level, random: u64, lock_waiters: SharedLockWaiters) -> RunningCall {
        let port = SimulatedBackend { level, random, slots: Arc::default(), lock_waiters };
        RunningCall { future: Box::pin(call.run(port.clone())), port }
    }

    /// Passes the call the response to its last request, and runs it until the next request.
    pub(crate) fn resume(&mut self, reply: Option<Result<StoreResponse, Error>>) -> CallProgress {
        self.port.slots().answer = reply;
        match self.future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => CallProgress::Ends(result),
            Poll::Pending => {
                CallProgress::Asks(self.port.slots().question.take().expect("a call waits for this"))
            }
        }
    }
}

impl SimulatedBackend {
    fn slots(&self) -> MutexGuard<'_, RequestSlots> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn ask(&self, query: StoreRequest) -> Result<StoreResponse, Error> {
        self.slots().question = Some(query);
        std::future::poll_fn(|_| self.slots().answer.take().map_or(Poll::Pending, Poll::Ready)).await
    }
}

impl Backend for SimulatedBackend {
    /// Small, so that even a few keys take several pages.
    const PART: u32 = 3;

    fn origin(&self) -> MemberIdentity {
        MemberIdentity::default()
    }

    fn level(&self) -> Level {
        self.level
    }

    fn random(&self) -> u64 {
        self.random
    }

    fn with_lock_waiters<T>(&self, access: impl FnOnce(&mut LockWaiters) -> T) -> T {
        access(&mut self.lock_waiters.lock().unwrap_or_else(PoisonError::into_inner))
    }

    async fn commit(&self, command: Command) -> Result<(Answer, LogIndex), Error> {
        match self.ask(StoreRequest::Propose(command.encode())).await? {
            StoreResponse::Done(result, index) => Ok((Answer::decode(&result), index)),
            other => panic!("Answers: {command:?} was answered {other:?}"),
        }
    }

    async fn execute(&self, request: Request, consistency: Consistency) -> Result<kv::Response, Error> {
        let data = request.encode();
        let query = if request.is_read() {
            StoreRequest::Query(data, consistency)
        } else {
            StoreRequest::Propose(data)
        };
        let reported = self.ask(query).await?;
        let response = match &reported {
            StoreResponse::Done(result, _) | StoreResponse::Found(result) => kv::Response::decode(result),
            StoreResponse::Changed(_) => None,
        };
        Ok(response.unwrap_or_else(|| panic!("Answers: {request:?} was answered {reported:?}")))
    }

    async fn next_change(&self, keys: Keys, after: LogIndex) -> Result<Changes, Error> {
        match self.ask(StoreRequest::NextChange(keys, after)).await? {
            StoreResponse::Changed(changes) => Ok(changes),
            other => panic!("Answers: a watch was answered {other:?}"),
        }
    }
}
