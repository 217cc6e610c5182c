//! Sends the writes of a queue.

use std::io::Write as _;
use std::sync::Arc;

use bytes::Bytes;
use raft_common::api::requests::transaction_body;
use raft_common::api::value::{self, BytesAs};
use raft_common::backend::OnTimeout;
use raft_common::failure::{Failure, FailureCode};
use raft_core::kv::{Branch, Claim, NewJob, Transaction, TransactionResult};
use raft_fork::sync::Mutex;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::sync::oneshot;

use super::transactions::is_empty;
use super::{Queue, version_9};
use crate::client::backend::responses;
use crate::store::{LeaseId, Revision, Value};

/// What the store does in addition to a transaction.
pub(super) enum QueueWrite {
    /// It only counts the waiting jobs.
    Count,
    Put(Vec<NewJob>, Branch),
    /// Below cluster version 10, a claim that accompanies a transaction gets no jobs.
    Claim(Claim),
}

/// The result of a write.
#[derive(Default)]
pub(super) struct Outcome {
    /// Whether the conditions of its transaction held.
    pub(super) succeeded: bool,
    /// The IDs of the new jobs. There are none if the other branch ran.
    pub(super) ids: Vec<String>,
    pub(super) taken: Vec<TakenJob>,
    /// The IDs of the jobs that have reached `max_attempts`.
    pub(super) failed: Vec<String>,
    /// Below cluster version 10, this is a lower bound, or unknown.
    pub(super) waiting: Option<u64>,
}

/// A job that a write has claimed or removed.
#[derive(Clone, Debug)]
pub(super) struct TakenJob {
    pub(super) id: String,
    pub(super) value: Value,
    pub(super) attempt: u64,
    /// The revision of the write.
    pub(super) token: u64,
    /// The revision at which its item was created.
    pub(super) created: u64,
    /// That of its claim, unless it was removed.
    pub(super) lease: Option<LeaseId>,
}

#[derive(Deserialize)]
struct Response<'a> {
    revision: u64,
    txn: TransactionResponse,
    ids: Vec<String>,
    #[serde(borrow)]
    jobs: Vec<JobResponse<'a>>,
    failed: Vec<String>,
    waiting: u64,
}

#[derive(Deserialize)]
struct TransactionResponse {
    succeeded: bool,
}

#[derive(Deserialize)]
struct JobResponse<'a> {
    id: String,
    #[serde(borrow)]
    value: &'a RawValue,
    attempt: u64,
    created: u64,
    lease: Option<LeaseId>,
}

impl Queue {
    /// Runs a transaction with an addition, at any cluster version.
    pub(super) async fn write(
        &self,
        txn: &Transaction,
        write: &QueueWrite,
        on_timeout: Option<OnTimeout<'_>>,
    ) -> Result<Outcome, Failure> {
        self.check()?;
        match self.store.write_extended(|| encode(self.name(), txn, write), on_timeout).await? {
            Some(body) => decode(&body),
            None => Box::pin(version_9::write(self, txn, write, on_timeout)).await,
        }
    }

    /// Runs a plain transaction.
    pub(super) async fn transact(
        &self,
        txn: &Transaction,
        on_timeout: Option<OnTimeout<'_>>,
    ) -> Result<(TransactionResult, Revision), Failure> {
        let store = &self.store;
        if on_timeout.is_none() {
            return store.backend.transact(txn.clone(), store.options).await;
        }
        let body = transaction_body(txn)?;
        let response = store.backend.write_json("/api/txn", &body, store.options, on_timeout).await?;
        responses::transaction(&response, txn)
    }

    /// Starts work that must finish even if its caller is cancelled. A result that the caller does not get is
    /// dropped, which returns its jobs.
    pub(super) fn detach<T: Send + 'static, F: Future<Output = Result<T, Failure>> + Send + 'static>(
        &self,
        work: impl FnOnce(Queue, Arc<Caller<T>>) -> F,
    ) -> Result<Detached<T>, Failure> {
        let (sender, result) = oneshot::channel();
        let caller = Arc::new(Caller(Mutex::new(Some(sender))));
        let runtime = self.store.background()?;
        let write = self.store.backend.job_waits().begin_write();
        let work = work(self.clone(), Arc::clone(&caller));
        runtime.spawn(async move {
            caller.report(work.await);
            drop(write);
        });
        Ok(Detached(result))
    }
}

/// Gets the first result that background work reports.
pub(super) struct Caller<T>(Mutex<Option<oneshot::Sender<Result<T, Failure>>>>);

impl<T> Caller<T> {
    pub(super) fn report(&self, result: Result<T, Failure>) {
        let sender = self.0.lock().take();
        if let Some(sender) = sender {
            drop(sender.send(result));
        }
    }
}

/// The result of [`Queue::detach`].
pub(super) struct Detached<T>(oneshot::Receiver<Result<T, Failure>>);

impl<T> Detached<T> {
    pub(super) async fn result(self) -> Result<T, Failure> {
        self.0.await.map_err(|_| Failure::new(FailureCode::Failed, "the task of a queue has failed"))?
    }
}

/// Returns the body of `POST /api/queues/write`.
fn encode(name: &str, txn: &Transaction, write: &QueueWrite) -> Result<String, Failure> {
    let mut body = br#"{"queue":"#.to_vec();
    value::push_string(&mut body, name);
    if !is_empty(txn) {
        body.extend_from_slice(br#","txn":"#);
        body.extend_from_slice(transaction_body(txn)?.as_bytes());
    }
    match write {
        QueueWrite::Count => {}
        QueueWrite::Put(jobs, branch) => {
            if *branch == Branch::Otherwise {
                body.extend_from_slice(br#","put_in":"else""#);
            }
            body.extend_from_slice(br#","put":["#);
            for (position, job) in jobs.iter().enumerate() {
                body.extend((position > 0).then_some(b','));
                encode_job(&mut body, job);
            }
            body.push(b']');
        }
        QueueWrite::Claim(Claim { limit, ttl_ms, max_attempts }) => {
            body.extend_from_slice(br#","claim":{"#);
            push_number(&mut body, "limit", Some(u64::from(*limit)));
            push_number(&mut body, "ttl_ms", *ttl_ms);
            push_number(&mut body, "max_attempts", max_attempts.map(u64::from));
            body.push(b'}');
        }
    }
    body.push(b'}');
    Ok(String::from_utf8(body).expect("each part is UTF-8"))
}

fn encode_job(body: &mut Vec<u8>, job: &NewJob) {
    body.push(b'{');
    if let Some(value) = &job.value {
        body.extend_from_slice(br#""value":"#);
        value::push_json(body, value, BytesAs::Base64);
    }
    push_number(body, "priority", Some(u64::from(job.priority)).filter(|priority| *priority > 0));
    push_number(body, "delay_ms", job.delay.map(|delay| delay.ttl_ms));
    push_number(body, "due_ms", job.delay.map(|delay| delay.due_unix_ms));
    body.push(b'}');
}

/// Appends a field to an object, if there is a number.
fn push_number(body: &mut Vec<u8>, name: &str, number: Option<u64>) {
    let Some(number) = number else { return };
    let separator = if body.last() == Some(&b'{') { "" } else { "," };
    write!(body, r#"{separator}"{name}":{number}"#).expect("writing into memory");
}

fn decode(body: &Bytes) -> Result<Outcome, Failure> {
    let Response { revision, txn, ids, jobs, failed, waiting } = responses::parse(body)?;
    let taken = jobs.into_iter().map(|JobResponse { id, value, attempt, created, lease }| TakenJob {
        id,
        value: value::decode(body, value.get()),
        attempt,
        token: revision,
        created,
        lease,
    });
    Ok(Outcome { succeeded: txn.succeeded, ids, taken: taken.collect(), failed, waiting: Some(waiting) })
}
