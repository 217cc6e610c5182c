//! Numbers the writes of a client or an embedded node, so that each is applied only once, however often it is
//! sent (dissertation §6.3).

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::future::Future;
use std::sync::Arc;

use raft_core::replica::MAX_ANSWERS;
use raft_fork::sync::Mutex;

/// The operating system has no random numbers, which the session's name needs.
#[derive(Debug, thiserror::Error)]
#[error("the operating system gives no random numbers: {0}")]
pub struct NoRandomNumbers(getrandom::Error);

/// The sessions of a client. The first write opens one. Another one follows if the cluster has forgotten it,
/// or if more writes are in flight than the cluster remembers in one session.
#[derive(Debug, Default)]
pub struct Sessions {
    open: Mutex<Vec<Arc<Session>>>,
    /// Held while a session is being opened, so that writes that start together share it.
    opening: tokio::sync::Mutex<()>,
}

/// One session and its sequence numbers.
#[derive(Debug)]
struct Session {
    client: String,
    state: Mutex<SequenceState>,
}

#[derive(Debug, Default)]
struct SequenceState {
    last: u64,
    /// Numbers that are in use.
    open: BTreeSet<u64>,
}

/// The sequence number of a write. Dropping it means that the write will not be sent again.
#[derive(Debug)]
pub struct SequenceGuard {
    session: Arc<Session>,
    number: u64,
}

impl Sessions {
    /// Returns a number for a new write. If no session has one, calls `open` with the name of a new session.
    pub async fn begin<F, E>(&self, open: impl FnOnce(String) -> F) -> Result<SequenceGuard, E>
    where
        F: Future<Output = Result<(), E>>,
        E: From<NoRandomNumbers>,
    {
        if let Some(sequence) = self.next() {
            return Ok(sequence);
        }
        let _opening = self.opening.lock().await;
        if let Some(sequence) = self.next() {
            return Ok(sequence);
        }
        let client = random_name()?;
        open(client.clone()).await?;
        let session = Session::new(client);
        let first = session.next().expect("a new session has no write under way");
        self.open.lock().push(session);
        Ok(first)
    }

    /// Adds a session that was opened without a write.
    pub(crate) fn add(&self, client: String) {
        self.open.lock().push(Session::new(client));
    }

    /// Whether a session is open.
    pub(crate) fn has_one(&self) -> bool {
        !self.open.lock().is_empty()
    }

    fn next(&self) -> Option<SequenceGuard> {
        self.open.lock().iter().find_map(Session::next)
    }

    /// Forgets the session of this write, because the cluster does not know it. The next write opens another.
    pub fn forget(&self, sequence: &SequenceGuard) {
        self.open.lock().retain(|session| !Arc::ptr_eq(session, &sequence.session));
    }
}

impl Session {
    fn new(client: String) -> Arc<Session> {
        Arc::new(Session { client, state: Mutex::default() })
    }

    /// Returns `None` if so many numbers follow one in use that the cluster would not remember its response.
    fn next(self: &Arc<Self>) -> Option<SequenceGuard> {
        let mut state = self.state.lock();
        let number = state.last + 1;
        let oldest = state.open.first().copied().unwrap_or(number);
        if number - oldest >= MAX_ANSWERS as u64 {
            return None;
        }
        state.last = number;
        state.open.insert(number);
        Some(SequenceGuard { session: Arc::clone(self), number })
    }
}

impl SequenceGuard {
    /// Returns the session's name.
    pub fn client(&self) -> &str {
        &self.session.client
    }

    /// Returns the write's number.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns the lowest number in use. All writes below it are finished.
    pub fn answered_below(&self) -> u64 {
        self.session.state.lock().open.first().copied().unwrap_or(self.number)
    }
}

impl Drop for SequenceGuard {
    fn drop(&mut self) {
        self.session.state.lock().open.remove(&self.number);
    }
}

/// Unlike the keys of a `RandomState`, these numbers differ between forked children.
pub(crate) fn random_number() -> Result<u64, NoRandomNumbers> {
    let mut bytes = [0_u8; 8];
    getrandom::fill(&mut bytes).map_err(NoRandomNumbers)?;
    Ok(u64::from_le_bytes(bytes))
}

pub fn random_name() -> Result<String, NoRandomNumbers> {
    let mut bytes = [0_u8; 16];
    getrandom::fill(&mut bytes).map_err(NoRandomNumbers)?;
    let mut name = String::with_capacity(32);
    for byte in bytes {
        // Writing to a `String` cannot fail.
        let _ = write!(name, "{byte:02x}");
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::ClientError;

    async fn begin(session: &Sessions) -> SequenceGuard {
        session.begin(async |_| Ok::<(), ClientError>(())).await.unwrap()
    }

    #[tokio::test]
    async fn answered_below_is_the_lowest_write_under_way() {
        let session = Sessions::default();
        let one = begin(&session).await;
        let two = begin(&session).await;
        assert_eq!((one.number(), two.number()), (1, 2));
        assert_eq!((one.answered_below(), two.answered_below()), (1, 1));
        drop(one);
        assert_eq!(two.answered_below(), 2);
        let three = begin(&session).await;
        assert_eq!((three.number(), three.answered_below()), (3, 2));
        drop(two);
        assert_eq!(three.answered_below(), 3);
    }

    #[tokio::test]
    async fn writes_that_begin_together_open_one_session() {
        let session = Sessions::default();
        let opened = Mutex::new(Vec::new());
        let write = async || {
            session
                .begin(async |name| {
                    opened.lock().push(name);
                    tokio::task::yield_now().await;
                    Ok::<(), ClientError>(())
                })
                .await
                .unwrap()
        };
        let (one, two) = tokio::join!(write(), write());
        assert_eq!(opened.lock().len(), 1);
        assert_eq!(one.client(), two.client());
        assert_eq!(one.number() + two.number(), 3);
        assert_eq!(one.client().len(), 32);
    }

    #[tokio::test]
    async fn a_session_has_no_more_writes_than_the_cluster_remembers() {
        let session = Sessions::default();
        let slow = begin(&session).await;
        for _ in 1..MAX_ANSWERS {
            assert_eq!(begin(&session).await.client(), slow.client());
        }
        let next = begin(&session).await;
        assert_eq!((next.client() == slow.client(), next.number()), (false, 1));
        drop(slow);
        assert_ne!(begin(&session).await.client(), next.client(), "the first one has room again");
    }

    #[tokio::test]
    async fn only_the_session_in_use_is_forgotten() {
        let session = Sessions::default();
        let old = begin(&session).await;
        session.forget(&old);
        let new = begin(&session).await;
        assert_ne!(old.client(), new.client());
        assert_eq!(new.number(), 1);
        session.forget(&old);
        assert_eq!(begin(&session).await.client(), new.client());
    }

    #[tokio::test]
    async fn a_session_that_could_not_be_opened_is_tried_again() {
        let session = Sessions::default();
        let no_leader = || ClientError::NoLeader { detail: "x".into() };
        let refused = session.begin(async |_| Err(no_leader())).await;
        assert_eq!(refused.map(|_| ()), Err(no_leader()));
        assert_eq!(begin(&session).await.number(), 1);
    }
}
