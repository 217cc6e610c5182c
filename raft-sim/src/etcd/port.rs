//! Runs a call step by step. The call's future leaves each question here, and finds the answer here.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use raft_core::kv::{self, Answer, Changes, Command, Keys, Request};
use raft_core::replica::Consistency;
use raft_core::types::{Level, LogIndex};
use raft_etcd::{Backend, Error, Origin};

use super::call::{Call, Response};

/// What a call needs from its server.
#[derive(Clone, Debug)]
pub(crate) enum Question {
    Propose(Bytes),
    Query(Bytes, Consistency),
    NextChange(Keys, LogIndex),
}

/// The server's answer to a [`Question`].
#[derive(Debug)]
pub(crate) enum Told {
    Done(Bytes, LogIndex),
    Found(Bytes),
    Changed(Changes),
}

/// A call under way.
pub(crate) struct Running {
    future: Pin<Box<dyn Future<Output = Result<Response, Error>> + Send>>,
    port: Port,
}

/// How far a call has come.
pub(crate) enum Progress {
    Asks(Question),
    Ends(Result<Response, Error>),
}

#[derive(Clone)]
struct Port {
    /// The cluster's level when the call began.
    level: Level,
    random: u64,
    slots: Arc<Mutex<Slots>>,
}

#[derive(Default)]
struct Slots {
    question: Option<Question>,
    answer: Option<Result<Told, Error>>,
}

impl Running {
    pub(crate) fn new(call: Call, level: Level, random: u64) -> Running {
        let port = Port { level, random, slots: Arc::default() };
        Running { future: Box::pin(call.run(port.clone())), port }
    }

    /// Gives the call the answer to its last question, and runs it up to the next.
    pub(crate) fn resume(&mut self, answer: Option<Result<Told, Error>>) -> Progress {
        self.port.slots().answer = answer;
        match self.future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => Progress::Ends(result),
            Poll::Pending => {
                Progress::Asks(self.port.slots().question.take().expect("a call waits for this"))
            }
        }
    }
}

impl Port {
    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn ask(&self, question: Question) -> Result<Told, Error> {
        self.slots().question = Some(question);
        std::future::poll_fn(|_| self.slots().answer.take().map_or(Poll::Pending, Poll::Ready)).await
    }
}

impl Backend for Port {
    /// So even a few keys take several parts.
    const PART: u32 = 3;

    fn origin(&self) -> Origin {
        Origin::default()
    }

    fn level(&self) -> Level {
        self.level
    }

    fn random(&self) -> u64 {
        self.random
    }

    async fn commit(&self, command: Command) -> Result<(Answer, LogIndex), Error> {
        match self.ask(Question::Propose(command.encode())).await? {
            Told::Done(answer, index) => Ok((Answer::decode(&answer), index)),
            other => panic!("Answers: {command:?} was answered {other:?}"),
        }
    }

    async fn execute(&self, request: Request, consistency: Consistency) -> Result<kv::Response, Error> {
        let data = request.encode();
        let question =
            if request.is_read() { Question::Query(data, consistency) } else { Question::Propose(data) };
        let told = self.ask(question).await?;
        let response = match &told {
            Told::Done(answer, _) | Told::Found(answer) => kv::Response::decode(answer),
            Told::Changed(_) => None,
        };
        Ok(response.unwrap_or_else(|| panic!("Answers: {request:?} was answered {told:?}")))
    }

    async fn next_change(&self, keys: Keys, after: LogIndex) -> Result<Changes, Error> {
        match self.ask(Question::NextChange(keys, after)).await? {
            Told::Changed(changes) => Ok(changes),
            other => panic!("Answers: a watch was answered {other:?}"),
        }
    }
}
