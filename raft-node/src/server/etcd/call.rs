//! Admits a call, and runs its commands and queries on the node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hyper::header::{HeaderMap, HeaderValue};
use hyper::http::request::Parts;
use raft_common::network::tls;
use raft_common::session::NoRandomNumbers;
use raft_common::system::threads::unblocked;
use raft_core::kv::{self, Changes, Keys, ListingContent, LockWaiters, OperationResult};
use raft_core::types::{Level, LogIndex};
use raft_etcd::{Backend, Code, Error, MemberIdentity};
use raft_fork::sync::Mutex;
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::timeout;

use super::codec::Format;
use super::service::Service;
use crate::api::disconnect::{DisconnectFlag, check_client};
use crate::api::error::RequestError;
use crate::node::access::{Credentials, RequiredAccess};
use crate::node::numbered_writes::{NumberedWrite, NumberedWriteError};
use crate::node::{AuthorizedNode, Consistency, Leadership, Node, ReadOptions, WriteOptions};
use crate::server::memory_budget::{LISTING_BYTES, Reservation, SMALL_BODY_BYTES};

/// How long a call that can do without a leader, or is to fail without one, waits for an election to end.
pub(super) const ELECTION_WAIT: Duration = Duration::from_secs(1);

/// What the headers of a call say.
#[derive(Clone, Debug, Default)]
pub(super) struct Metadata {
    /// The token, as the header `Authorization` of the node's own API has it.
    pub(super) authorization: Option<HeaderValue>,
    certificate: Option<tls::Caller>,
    pub(super) timeout: Option<Duration>,
    /// Whether the call is to fail on a node without a leader.
    pub(super) needs_leader: bool,
}

impl Metadata {
    pub(super) fn of(request: &Parts) -> Metadata {
        Metadata {
            certificate: request.extensions.get().cloned(),
            ..Metadata::from_headers(&request.headers)
        }
    }

    pub(super) fn credentials(&self) -> Credentials<'_> {
        Credentials { authorization: self.authorization.as_ref(), certificate: self.certificate.as_ref() }
    }

    /// Reads the headers of a call. In the JSON gateway, their names may begin with `grpc-metadata-`.
    fn from_headers(headers: &HeaderMap) -> Metadata {
        let mut metadata = Metadata::default();
        for (name, value) in headers.iter().filter(|(_, value)| !value.is_empty()) {
            let (name, value) = (name.as_str(), value.as_bytes());
            match name.strip_prefix("grpc-metadata-").unwrap_or(name) {
                // It takes precedence, because a proxy may add credentials of its own.
                "token" => metadata.authorization = Some(bearer(without_scheme(value))),
                "authorization" if metadata.authorization.is_none() => {
                    metadata.authorization = Some(bearer(without_scheme(value)));
                }
                "grpc-timeout" => metadata.timeout = duration(value),
                "hasleader" => metadata.needs_leader = value == b"true",
                _ => {}
            }
        }
        metadata
    }
}

fn without_scheme(credentials: &[u8]) -> &[u8] {
    match credentials.split_at_checked("Bearer ".len()) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case(b"Bearer ") => token,
        _ => credentials,
    }
}

/// Returns the header for a token. A text that no header can carry becomes a token that nobody has.
pub(super) fn bearer(token: &[u8]) -> HeaderValue {
    HeaderValue::from_bytes(&[b"Bearer ", token].concat()).unwrap_or(HeaderValue::from_static("Bearer ?"))
}

/// Reads a time as gRPC writes it: up to eight digits, and a unit.
fn duration(text: &[u8]) -> Option<Duration> {
    let (unit, digits) = text.split_last()?;
    let count: u32 = std::str::from_utf8(digits).ok().filter(|digits| digits.len() <= 8)?.parse().ok()?;
    let unit = match unit {
        b'H' => Duration::from_hours(1),
        b'M' => Duration::from_mins(1),
        b'S' => Duration::from_secs(1),
        b'm' => Duration::from_millis(1),
        b'u' => Duration::from_micros(1),
        b'n' => Duration::from_nanos(1),
        _ => return None,
    };
    Some(unit * count)
}

/// A call that was admitted.
pub(super) struct Call {
    pub(super) service: Arc<Service>,
    pub(super) node: AuthorizedNode,
    pub(super) format: Format,
    pub(super) metadata: Metadata,
    /// For a call that outlives its request: the sender is dropped when the caller has gone.
    pub(super) caller: Option<watch::Receiver<()>>,
    /// For such a call: keeps its first write from being sent again once the caller has gone. Later writes
    /// undo the first, so they are still sent.
    pub(super) disconnect: Option<DisconnectFlag>,
    /// Whether one of the call's writes was applied.
    has_written: AtomicBool,
    /// The memory for the keys that the call has listed. `None` if it is a stream or outlives its request.
    listed: Option<Mutex<ListedKeys>>,
}

/// The memory for the keys of a response.
#[derive(Default)]
struct ListedKeys {
    bytes: usize,
    reservation: Option<Reservation>,
}

impl Call {
    /// Checks the caller's token, and that there is a leader if the caller asks for one.
    pub(super) async fn admit(
        service: Arc<Service>,
        format: Format,
        need: RequiredAccess,
        metadata: Metadata,
    ) -> Result<Call, Error> {
        if metadata.needs_leader && service.node.leader().leader_id.is_none() {
            Box::pin(wait_for_leader(&service.node, ELECTION_WAIT)).await?;
            check_client()?;
        }
        let node = service.node.admit(metadata.credentials(), need).await?;
        service.learn_cluster().await;
        let has_written = AtomicBool::new(false);
        let listed = Some(Mutex::default());
        Ok(Call { service, node, format, metadata, caller: None, disconnect: None, has_written, listed })
    }

    /// Returns a call with the same rights and no deadline.
    pub(super) fn detached(&self) -> Call {
        Call {
            service: Arc::clone(&self.service),
            node: self.node.clone(),
            format: self.format,
            metadata: Metadata { timeout: None, ..self.metadata.clone() },
            caller: None,
            disconnect: None,
            has_written: AtomicBool::new(false),
            listed: None,
        }
    }

    /// Returns the memory for the keys that the call has listed.
    pub(super) fn listed_bytes(&self) -> usize {
        self.listed.as_ref().map_or(0, |listed| listed.lock().bytes)
    }

    /// Takes the memory that is reserved for the response.
    pub(super) fn take_memory(&self) -> Option<Reservation> {
        self.listed.as_ref()?.lock().reservation.take()
    }

    /// Returns the time for each command or query.
    pub(super) fn timeout(&self) -> Option<Duration> {
        self.metadata.timeout.map(|timeout| timeout.min(self.node.handle().config().request_timeout))
    }

    /// Whether the call has changed something, so that it must not be reported as refused.
    pub(super) fn has_written(&self) -> bool {
        self.has_written.load(Ordering::Relaxed)
    }

    /// Whether a watch of this call stays open while the node has no leader.
    pub(super) fn waits_for_leader(&self) -> bool {
        !self.metadata.needs_leader && self.node.handle().unavailable().is_none()
    }

    /// Waits until the node has had no leader for as long as its watchers tolerate.
    pub(super) async fn until_leaderless(&self) -> Error {
        let node = self.node.handle();
        let mut changes = node.leadership();
        while let Some(leadership) = changes.next().await {
            if leadership.leader_id.is_none()
                && let Err(error) = wait_for_leader(node, node.config().request_timeout).await
            {
                return error;
            }
        }
        // A node that has failed never has a leader again.
        Error::STOPPED
    }

    /// Returns etcd's error for a step of the call.
    fn failed(&self, error: RequestError) -> Error {
        use RequestError::{Failed, NoLeader, Overloaded, ShuttingDown};
        match error {
            NoLeader { .. } | ShuttingDown | Overloaded | Failed { .. } if self.has_written() => {
                Error::TIMEOUT
            }
            error => error.into(),
        }
    }

    /// Sends a write, and converts its error.
    async fn write<T, F>(&self, attempt: impl Fn(WriteOptions) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let Leadership { is_leader, term, .. } = self.node.handle().leader();
        let done = match self.disconnect.clone().filter(|_| !self.has_written()) {
            Some(flag) => Box::pin(flag.scope(self.send_write(is_leader, attempt))).await,
            None => self.send_write(is_leader, attempt).await,
        };
        let done = done.map_err(|error| match error {
            // Only the deadline has passed.
            RequestError::Unknown if self.node.handle().leader().term == term => Error::TIMEOUT,
            error => self.failed(error),
        })?;
        self.has_written.store(true, Ordering::Relaxed);
        Ok(done)
    }

    /// etcd's clients cannot number their writes, so a follower does that for them. It can then send a write
    /// to the next leader if the first one dies, and the cluster applies it once. A leader needs no numbers:
    /// its log tells it what became of a write.
    async fn send_write<T, F>(
        &self,
        is_leader: bool,
        attempt: impl Fn(WriteOptions) -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        match is_leader {
            true => attempt(WriteOptions { session: None, timeout: self.timeout() }).await,
            false => Box::pin(self.write_numbered(attempt)).await,
        }
    }

    async fn write_numbered<T, F>(&self, attempt: impl Fn(WriteOptions) -> F) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let deadline = Instant::now() + self.timeout().unwrap_or(self.node.handle().config().request_timeout);
        let write = NumberedWrite {
            node: &self.node,
            sessions: &self.service.sessions,
            deadline,
            grace: Duration::ZERO,
        };
        write.send(attempt).await.map_err(|error| match error {
            NumberedWriteError::NotSent => RequestError::no_leader(error),
            NumberedWriteError::System(error) => error.into(),
            NumberedWriteError::Request(error) => error,
        })
    }

    /// Reads from the store. A listing holds memory for a whole page until the page's keys are added to the
    /// memory of the response, so a call that waits for that memory reads no further page.
    async fn read(&self, request: &kv::Request, consistency: Consistency) -> Result<kv::Response, Error> {
        if !is_listing(request) {
            return self.query(request, consistency).await;
        }
        if self.listed_bytes() > 0 {
            // The runtime reads the sockets only when it is idle, or else after dozens of parts.
            yield_now().await;
        }
        let budgets = &self.service.budgets;
        let has_overdraft = |listed: &Mutex<ListedKeys>| {
            listed.lock().reservation.as_ref().is_some_and(Reservation::has_overdraft)
        };
        if self.listed_bytes() == 0 && !budgets.copies.has_capacity(LISTING_BYTES) {
            // A short listing need not wait behind the long ones. A long one is dropped, and read again.
            let response = Box::pin(self.query(request, consistency)).await?;
            if 2 * response_bytes(&response) <= SMALL_BODY_BYTES {
                return Ok(response);
            }
        }
        // The other listings may hold all pages while they wait for this one.
        let _page = match self.listed.as_ref().is_some_and(has_overdraft) {
            true => None,
            false => Some(budgets.copies.wait(LISTING_BYTES).await?),
        };
        let response = Box::pin(self.query(request, consistency)).await?;
        if let Some(listed) = &self.listed {
            let ListedKeys { mut bytes, reservation } = std::mem::take(&mut *listed.lock());
            // The keys exist twice while the response is encoded.
            bytes += 2 * response_bytes(&response);
            let reservation = budgets.responses.fit(reservation, bytes).await?;
            *listed.lock() = ListedKeys { bytes, reservation };
        }
        Ok(response)
    }

    async fn query(&self, request: &kv::Request, consistency: Consistency) -> Result<kv::Response, Error> {
        let max_revision_returned = LogIndex(self.service.max_revision_returned.load(Ordering::Relaxed));
        let ask = |consistency, timeout| {
            self.node.execute(request, ReadOptions { consistency, timeout }, WriteOptions::default())
        };
        let response = ask(consistency, self.timeout()).await.map_err(|error| self.failed(error))?;
        // The client may have the requested revision from a member that is ahead of this one.
        let may_lag = consistency == Consistency::Stale
            && matches!(
                response.reply,
                kv::Reply::Found(kv::QueryAnswer::Listed(kv::ListingResult::Future { .. }))
            );
        if response.revision >= max_revision_returned && !may_lag {
            return Ok(response);
        }
        // A follower can have the response to a write before it has applied the write. A member of etcd
        // cannot, so its clients expect to see their own writes in a stale read.
        Ok(Box::pin(ask(Consistency::Linearizable, Some(ELECTION_WAIT))).await.unwrap_or(response))
    }

    /// Reserves memory for the keys that a write has returned.
    fn reserve_result(&self, response: &kv::Response) -> Result<(), Error> {
        let Some(listed) = &self.listed else { return Ok(()) };
        let mut listed = listed.lock();
        let bytes = response_bytes(response);
        listed.bytes += 2 * bytes;
        if listed.reservation.is_none() {
            listed.reservation = self.service.budgets.reserve_result(bytes)?;
        }
        Ok(())
    }

    /// Notes a revision that the client is about to see.
    async fn record_revision(&self, revision: LogIndex) {
        self.service.max_revision_returned.fetch_max(revision.0, Ordering::Relaxed);
        self.service.learn_cluster().await;
    }
}

impl Backend for Call {
    fn origin(&self) -> MemberIdentity {
        self.service.origin()
    }

    fn level(&self) -> Level {
        self.node.handle().links().level()
    }

    fn max_txn_ops(&self) -> usize {
        self.node.handle().config().max_txn_ops.unwrap_or(raft_etcd::DEFAULT_MAX_TXN_OPS)
    }

    fn max_txn_range_bytes(&self) -> usize {
        // The keys exist twice while the response is encoded.
        (self.node.handle().config().limits.buffer_mib << 20) / 2
    }

    fn random(&self) -> u64 {
        // The node has got random numbers at its start. If it gets none now, the store refuses a repeated id.
        getrandom::u64().unwrap_or(self.node.handle().process())
    }

    fn with_lock_waiters<T>(&self, access: impl FnOnce(&mut LockWaiters) -> T) -> T {
        access(&mut self.service.lock_waiters.lock())
    }

    async fn commit(&self, command: kv::Command) -> Result<(kv::Answer, LogIndex), Error> {
        let (response, index) = self.write(|options| self.node.run_command(&command, options)).await?;
        // The index of another command is no revision if the command has changed nothing.
        self.record_revision(if matches!(response, kv::Answer::Written(_)) { index } else { LogIndex::ZERO })
            .await;
        Ok((response, index))
    }

    async fn execute(&self, request: kv::Request, consistency: Consistency) -> Result<kv::Response, Error> {
        let attempt = |options| self.node.execute(&request, ReadOptions::default(), options);
        let response = match &request {
            _ if request.is_read() => self.read(&request, consistency).await?,
            // To keep a lease twice does no harm.
            kv::Request::KeepAll { .. } => Box::pin(attempt(WriteOptions::default())).await?,
            _ => {
                let response = Box::pin(self.write(attempt)).await?;
                self.reserve_result(&response)?;
                response
            }
        };
        self.record_revision(response.revision).await;
        Ok(response)
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let done = unblocked(|| Ok(work())).await;
        done.map_err(|error| Error::new(Code::Internal, format!("cannot build the response: {error}")))
    }

    async fn next_change(&self, keys: Keys, after: LogIndex) -> Result<Changes, Error> {
        let changed = async {
            loop {
                let mut watcher = self.node.watch_since(keys.clone(), after, false, None).await?;
                match watcher.next().await {
                    Err(RequestError::NoLeader { .. }) if self.waits_for_leader() => {}
                    // The node ends all watches with the same error, whatever their callers had presented.
                    Err(error @ RequestError::Unauthorized { .. }) => {
                        return Err(self.node.check_admitted().err().unwrap_or(error));
                    }
                    next => return next,
                }
            }
        };
        let Some(mut caller) = self.caller.clone() else { return changed.await.map_err(Error::from) };
        tokio::select! {
            biased;
            _ = caller.changed() => Err(Error::CANCELED),
            next = changed => next.map_err(Error::from),
        }
    }
}

/// Whether the response to a read can have a whole page of the store.
fn is_listing(request: &kv::Request) -> bool {
    match request {
        kv::Request::Query(kv::Query::Range { listing, .. }) => {
            matches!(listing.keys, Keys::Range { .. }) && listing.show != ListingContent::Count
        }
        kv::Request::Query(kv::Query::Leases { limit, keys, .. }) => *limit > 1 || *keys,
        request => matches!(request, kv::Request::Transact(_)),
    }
}

/// Returns the approximate memory of a page of keys or leases, or of the keys in a transaction's results.
fn response_bytes(response: &kv::Response) -> usize {
    let of = |items: &[kv::KeyValue]| -> usize {
        let bytes = |item: &kv::KeyValue| item.key.len() + item.value.as_ref().map_or(0, kv::Value::len);
        size_of_val(items) + items.iter().map(bytes).sum::<usize>()
    };
    let of_result = |result: &OperationResult| match result {
        OperationResult::Got(page) => of(&page.items),
        OperationResult::Set { previous, .. } => of(previous.as_slice()),
        OperationResult::Deleted { previous, .. } => of(previous),
        _ => 0,
    };
    match &response.reply {
        kv::Reply::Found(kv::QueryAnswer::Listed(kv::ListingResult::Page { page, .. })) => of(&page.items),
        kv::Reply::Found(kv::QueryAnswer::Leases(leases)) => {
            let keys = leases.iter().flat_map(|lease| &lease.keys);
            size_of_val(leases.as_slice()) + keys.map(|key| size_of_val(key) + key.len()).sum::<usize>()
        }
        kv::Reply::Answer(kv::Answer::Transacted(transacted)) => {
            transacted.results.iter().map(of_result).sum()
        }
        _ => 0,
    }
}

async fn wait_for_leader(node: &Node, limit: Duration) -> Result<(), Error> {
    let mut changes = node.leadership();
    let elected = async {
        while changes.next().await.ok_or(Error::STOPPED)?.leader_id.is_none() {}
        Ok(())
    };
    timeout(limit, elected).await.unwrap_or(Err(Error::NO_LEADER))
}

impl From<NoRandomNumbers> for RequestError {
    fn from(error: NoRandomNumbers) -> RequestError {
        RequestError::Failed { reason: error.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_token_takes_precedence_and_the_scheme_has_any_case() {
        let token = |headers: &[(&'static str, &'static str)]| {
            let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
            Metadata::from_headers(&headers.collect()).authorization.unwrap()
        };
        assert_eq!(token(&[("authorization", "bearer a")]), "Bearer a");
        assert_eq!(token(&[("token", "a"), ("authorization", "Basic b")]), "Bearer a");
        assert_eq!(token(&[("authorization", "Basic b"), ("grpc-metadata-token", "a")]), "Bearer a");
    }

    #[test]
    fn a_timeout_has_digits_and_a_unit() {
        for (text, millis) in [("2H", 7_200_000), ("1M", 60_000), ("5S", 5000), ("7m", 7), ("4999999u", 4999)]
        {
            assert_eq!(duration(text.as_bytes()).map(|time| time.as_millis()), Some(millis));
        }
        for text in ["", "S", "5", "5s", "-5S", "123456789n"] {
            assert_eq!(duration(text.as_bytes()), None, "{text}");
        }
    }
}
