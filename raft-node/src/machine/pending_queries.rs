//! Queries that a state machine answers on its own thread, and queries that fail.

use std::collections::HashMap;

use bytes::Bytes;
use raft_fork::sync::Mutex;
use tokio::sync::oneshot;

/// The prefix that marks the result of a failed query. The reason follows. A real result is very unlikely to
/// start with it by chance.
const FAILURE_PREFIX: &[u8] = b"\xff\xac\xce\x55this query has failed: ";

/// Encodes the failure of a query as its result.
pub(super) fn failed(reason: &str) -> Bytes {
    [FAILURE_PREFIX, reason.as_bytes()].concat().into()
}

/// Returns the reason if this result encodes a failure.
pub(crate) fn failure(result: &Bytes) -> Option<String> {
    result.strip_prefix(FAILURE_PREFIX).map(|reason| String::from_utf8_lossy(reason).into_owned())
}

/// The object's reply, or why the object is halted.
type QueryResult = Result<Bytes, String>;

/// The maximum bytes of pending queries for one object, so that its callers cannot exhaust the memory.
const MAX_BYTES: usize = 64 << 20;

/// The pending queries. Only their numbers pass through the replica, so the queue of a hung object does not
/// retain the payloads of cancelled queries.
#[derive(Debug, Default)]
pub(crate) struct PendingQueries(Mutex<QueryTable>);

#[derive(Debug, Default)]
struct QueryTable {
    last: u64,
    /// Each query, whether its caller may write, and where its result goes.
    all: HashMap<u64, (Bytes, bool, oneshot::Sender<QueryResult>)>,
    bytes: usize,
}

/// A pending query. Dropping it cancels the query.
pub(crate) struct PendingQuery<'a> {
    queries: &'a PendingQueries,
    number: u64,
    pub(crate) answer: oneshot::Receiver<QueryResult>,
}

impl PendingQuery<'_> {
    /// Identifies the query in the replica.
    pub(crate) fn ticket(&self) -> [u8; 8] {
        self.number.to_le_bytes()
    }
}

impl PendingQueries {
    /// Registers a query. Returns `None` if `max_queries` are pending, or too many bytes.
    pub(crate) fn open(&self, text: Bytes, may_write: bool, max_queries: usize) -> Option<PendingQuery<'_>> {
        let (respond, answer) = oneshot::channel();
        let mut open = self.0.lock();
        if open.all.len() >= max_queries || open.bytes + text.len() > MAX_BYTES {
            return None;
        }
        open.last += 1;
        open.bytes += text.len();
        let number = open.last;
        open.all.insert(number, (text, may_write, respond));
        Some(PendingQuery { queries: self, number, answer })
    }

    /// Reads a [`PendingQuery::ticket`].
    pub(super) fn number_in(ticket: &[u8]) -> Option<u64> {
        ticket.try_into().ok().map(u64::from_le_bytes)
    }

    /// Returns a query and whether its caller may write, if that caller still waits for the answer.
    pub(super) fn get(&self, number: u64) -> Option<(Bytes, bool)> {
        self.0.lock().all.get(&number).map(|(text, may_write, _)| (text.clone(), *may_write))
    }

    pub(super) fn answer(&self, number: u64, result: QueryResult) {
        if let Some(respond) = self.close(number) {
            // Ignore the error: the client has gone.
            let _ = respond.send(result);
        }
    }

    fn close(&self, number: u64) -> Option<oneshot::Sender<QueryResult>> {
        let mut open = self.0.lock();
        let (text, _, respond) = open.all.remove(&number)?;
        open.bytes -= text.len();
        Some(respond)
    }
}

impl Drop for PendingQuery<'_> {
    fn drop(&mut self) {
        self.queries.close(self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_that_wait_are_limited_in_number_and_size() {
        let queries = PendingQueries::default();
        let large = queries.open(vec![0; MAX_BYTES].into(), true, 2).unwrap();
        assert!(queries.open(Bytes::from_static(b"1"), true, 2).is_none());
        drop(large);
        let open = [(); 3].map(|()| queries.open(Bytes::from_static(b"1"), true, 2));
        assert_eq!(open.each_ref().map(Option::is_some), [true, true, false]);
    }
}
