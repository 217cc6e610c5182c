//! The in-process client of an embedded node. Each call has a timeout, and each write is applied once.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{FutureExt as _, TryFutureExt as _};
use serde::Serialize;

use crate::api::Request;
use crate::api::error::RequestError;
use crate::failure::{Failure, FailureCode};
use crate::node::numbered_writes::{NumberedWrite, NumberedWriteError};
use crate::node::{
    Consistency, Key, ListRequest, Node, ReadOptions, WatchRequest, Watcher, WriteOptions, sleep, within,
};
use crate::server::endpoints::in_process::InProcessRequest;
use raft_client::client::with_jitter;
use raft_client::store::backend::Options;

/// How much longer than its deadline a call waits for the node's own response.
const DEADLINE_GRACE: Duration = Duration::from_secs(1);
/// The pause before the first retry of a write that was rejected as overloaded. It doubles with each retry.
const FIRST_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_millis(250);
/// The number of keys in a page of a listing.
const KEYS_PER_PAGE: u32 = 10_000;

fn read_options(options: Options, deadline: Instant) -> ReadOptions {
    ReadOptions { consistency: options.consistency.unwrap_or_default(), timeout: Some(remaining(deadline)) }
}

/// Makes the calls of the program that embeds a node.
#[derive(Clone, Debug)]
pub(crate) struct LocalClient {
    node: Node,
    /// Keeps the node running, if this belongs to a `Replicated`.
    _owner: Option<Arc<StopOnDrop>>,
}

#[derive(Debug)]
struct StopOnDrop(Node);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.begin_stop();
    }
}

impl LocalClient {
    pub(crate) fn new(node: Node) -> LocalClient {
        LocalClient { node, _owner: None }
    }

    /// Creates a client whose last clone stops the node when it is dropped.
    pub(super) fn owning(node: Node) -> LocalClient {
        LocalClient { _owner: Some(Arc::new(StopOnDrop(node.clone()))), node }
    }

    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    pub(super) async fn list_keys(&self, prefix: &str, options: Options) -> Result<Vec<String>, Failure> {
        let deadline = self.deadline(options)?;
        let mut keys = Vec::new();
        let mut after = None;
        loop {
            let request =
                ListRequest { prefix: prefix.to_owned(), after, limit: KEYS_PER_PAGE, values: false };
            let list = self.node.list_page(request, read_options(options, deadline));
            let page = with_deadline(deadline, FailureCode::Timeout, list).await??;
            keys.extend(page.entries.into_iter().map(|(key, _)| String::from(key)));
            if !page.more {
                return Ok(keys);
            }
            after = keys.last().cloned();
        }
    }

    pub(crate) async fn watcher(&self, request: WatchRequest, options: Options) -> Result<Watcher, Failure> {
        self.read(options, |read| self.node.watch_within(request, read.timeout)).await
    }

    /// Handles a request of the HTTP API.
    pub(super) async fn handle(&self, request: Request<'_>, options: Options) -> Result<String, Failure> {
        let node = &self.node;
        let local = InProcessRequest::new(request)?;
        let is_read = request.only_reads();
        let result = if local.is_numbered() && !is_read {
            let attempt = |write: WriteOptions| {
                local.answer(node, Consistency::default(), write.timeout, write.session)
            };
            self.write(options, attempt).await?
        } else if is_read {
            self.read(options, |read| local.answer(node, read.consistency, read.timeout, None)).await?
        } else {
            let consistency = options.consistency.unwrap_or_default();
            let attempt = |write: WriteOptions| local.answer(node, consistency, write.timeout, None);
            self.write_unnumbered(options, FailureCode::OutcomeUnknown, attempt).await?
        };
        String::from_utf8(result).map_err(|error| Failure::new(FailureCode::Failed, error.to_string()))
    }

    /// Runs a request that changes nothing.
    pub(crate) async fn read<T, F>(
        &self,
        options: Options,
        read: impl FnOnce(ReadOptions) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let deadline = self.deadline(options)?;
        Ok(with_deadline(deadline, FailureCode::Timeout, read(read_options(options, deadline))).await??)
    }

    /// Sends a write with a new sequence number.
    pub(super) async fn write<T, F>(
        &self,
        options: Options,
        attempt: impl Fn(WriteOptions) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let deadline = self.deadline(options)?;
        let attempt = |options| {
            let work = within(remaining(deadline + DEADLINE_GRACE), attempt(options));
            work.map(|done| done.unwrap_or(Err(RequestError::Unknown)))
        };
        let sessions = self.node.local_sessions();
        let send = || {
            let write = NumberedWrite { node: &self.node, sessions, deadline, grace: DEADLINE_GRACE };
            write.send(&attempt).map_err(|error| self.failure_of(error))
        };
        retry_overloaded(deadline, send).await
    }

    /// Sends a write that needs no sequence number. It fails with `late` if the node does not respond.
    pub(super) async fn write_unnumbered<T, F>(
        &self,
        options: Options,
        late: FailureCode,
        attempt: impl Fn(WriteOptions) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let deadline = self.deadline(options)?;
        let send = || async {
            let write = WriteOptions { session: None, timeout: Some(remaining(deadline)) };
            Ok(with_deadline(deadline, late, attempt(write)).await??)
        };
        retry_overloaded(deadline, send).await
    }

    fn failure_of(&self, error: NumberedWriteError) -> Failure {
        match error {
            NumberedWriteError::NotSent => Failure::new(FailureCode::Timeout, error.to_string()),
            NumberedWriteError::System(error) => error.into(),
            NumberedWriteError::Request(error) => {
                let suffix = self.node.error_suffix(error.classify().reason);
                Failure { message: format!("{error}{suffix}"), ..error.into() }
            }
        }
    }

    /// Waits for one of the node's reports.
    pub(crate) async fn report<T>(
        &self,
        options: Options,
        report: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        self.read(options, |_| report.map(Ok)).await
    }

    fn deadline(&self, options: Options) -> Result<Instant, Failure> {
        Ok(Instant::now() + options.time(self.node.config().request_timeout)?)
    }
}

/// Adds a timeout to `work`. The node's calls end at their own deadline, but this works even if the node does
/// not respond.
async fn with_deadline<T>(
    deadline: Instant,
    late: FailureCode,
    work: impl Future<Output = T>,
) -> Result<T, Failure> {
    let done = within(remaining(deadline + DEADLINE_GRACE), work).await;
    done.ok_or_else(|| Failure::new(late, "the node did not answer in time"))
}

/// Retries a write while this node or the leader rejects it as overloaded. Such an attempt has no effect.
///
/// The retries end after a fifth of the timeout. An overloaded node has a long queue, so a write that it
/// accepted later would time out there, and its outcome would be unknown.
async fn retry_overloaded<T, F>(deadline: Instant, send: impl Fn() -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    let retry_until = Instant::now() + remaining(deadline) / 5;
    let mut backoff = FIRST_BACKOFF;
    loop {
        let failure = match send().await {
            Err(failure) if failure.code == FailureCode::Overloaded => failure,
            done => return done,
        };
        let pause = with_jitter(backoff).min(remaining(retry_until));
        Box::pin(sleep(pause)).await;
        if remaining(retry_until).is_zero() {
            return Err(failure);
        }
        backoff = MAX_BACKOFF.min(2 * backoff);
    }
}

/// A stopped node or a halted object fails a call without waiting. A loop that retries it would then never
/// yield, so that its task could not be cancelled, and its runtime could not shut down.
pub(super) fn yield_on_failure<T>(
    call: impl Future<Output = Result<T, Failure>>,
) -> impl Future<Output = Result<T, Failure>> {
    call.or_else(async |failure| {
        tokio::task::yield_now().await;
        Err(failure)
    })
}

fn remaining(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

pub(crate) fn parse_key(text: &str) -> Result<Key, Failure> {
    Key::new(text).map_err(|error| Failure::bad_request(error.to_string()))
}

/// Returns a report in JSON.
pub(super) fn document(report: &impl Serialize) -> Result<String, Failure> {
    serde_json::to_string(report).map_err(|error| Failure::new(FailureCode::Failed, error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn an_overloaded_write_is_retried_only_early_in_its_timeout() {
        let attempts = Cell::new(0);
        let rejected = || {
            attempts.set(attempts.get() + 1);
            ready(Err::<(), _>(Failure::new(FailureCode::Overloaded, "too many requests")))
        };
        let deadline = Instant::now() + Duration::from_millis(2500);
        let failure = retry_overloaded(deadline, rejected).await.unwrap_err();
        assert_eq!(failure.code, FailureCode::Overloaded);
        // Even with the shortest pauses, the ninth attempt would begin after 500 ms.
        assert!(attempts.get() <= 8, "{attempts:?}");
    }
}
