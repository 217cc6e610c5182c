//! Numbers the writes of a client or an embedded node, so that each is applied only once, however often it is
//! sent (dissertation §6.3).

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use raft_core::entry::ClientId;
use raft_core::replica::MAX_ANSWERS;
use raft_fork::sync::Mutex;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::failure::{Failure, FailureCode};
use crate::system::background::Spawner;
use crate::system::single_flight::SingleFlight;

/// Enough time to open a session, unless the cluster has no leader.
pub const OPEN_SESSION_TIMEOUT: Duration = Duration::from_secs(2);

/// The operating system has no random numbers, which the session's name needs.
#[derive(Debug, thiserror::Error)]
#[error("the operating system gives no random numbers: {0}")]
pub struct NoRandomNumbers(getrandom::Error);

impl From<NoRandomNumbers> for Failure {
    fn from(error: NoRandomNumbers) -> Failure {
        Failure::new(FailureCode::System, error.to_string())
    }
}

/// The sessions of a client. The first write opens one. Another one follows if the cluster has forgotten it,
/// or if more writes are in flight than the cluster remembers in one session.
#[derive(Debug, Default)]
pub struct Sessions {
    open: Arc<Mutex<Vec<Arc<Session>>>>,
    /// Writes that start together share one session.
    opening: SingleFlight<()>,
}

/// One session and its sequence numbers.
#[derive(Debug)]
struct Session {
    client: String,
    /// The same name as the log has it. All writes of an embedded node share its memory.
    id: ClientId,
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
    /// Returns a number for a new write. If no session has one, calls `open` with the name of a new session,
    /// and runs its future in the background. Only the write that started it gets its error.
    pub async fn begin<F, E>(
        &self,
        background: &Spawner,
        open: impl Fn(String) -> F,
    ) -> Result<SequenceGuard, E>
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: From<NoRandomNumbers> + Send + 'static,
    {
        loop {
            if let Some(sequence) = self.next() {
                return Ok(sequence);
            }
            let name = random_name()?;
            let (mut report, mut failure) = oneshot::channel();
            let has_capacity = |(): &()| self.open.lock().iter().any(|it| it.state.lock().has_capacity());
            let opening = self.opening.get(has_capacity, |done| {
                let sessions = Arc::clone(&self.open);
                let opening = open(name.clone());
                background.spawn(async move {
                    let opened = tokio::select! {
                        opened = opening => opened,
                        // If the write that started this is cancelled, continue, because later writes need
                        // the session too. But limit the time: the cancelled write's timeout may be much
                        // longer than theirs.
                        () = async { report.closed().await; sleep(OPEN_SESSION_TIMEOUT).await } => return,
                    };
                    match opened {
                        Ok(()) => sessions.lock().push(Session::new(name)),
                        Err(error) => drop(report.send(error)),
                    }
                    done.publish(());
                });
            });
            opening.await;
            if let Ok(error) = failure.try_recv() {
                return Err(error);
            }
        }
    }

    /// Whether a session is open.
    pub fn has_one(&self) -> bool {
        !self.open.lock().is_empty()
    }

    /// Returns a number for a new write, if an open session has one.
    pub fn next(&self) -> Option<SequenceGuard> {
        self.open.lock().iter().find_map(Session::next)
    }

    /// Forgets the session of this write, because the cluster does not know it. The next write opens another.
    pub fn forget(&self, sequence: &SequenceGuard) {
        self.open.lock().retain(|session| !Arc::ptr_eq(session, &sequence.session));
    }
}

impl Session {
    fn new(client: String) -> Arc<Session> {
        let id = ClientId::new(client.as_bytes()).expect("a random name has 32 hexadecimal digits");
        Arc::new(Session { client, id, state: Mutex::default() })
    }

    fn next(self: &Arc<Self>) -> Option<SequenceGuard> {
        let mut state = self.state.lock();
        if !state.has_capacity() {
            return None;
        }
        let number = state.last + 1;
        state.last = number;
        state.open.insert(number);
        Some(SequenceGuard { session: Arc::clone(self), number })
    }
}

impl SequenceState {
    /// Whether the session can number another write. The cluster remembers the responses to a session's last
    /// `MAX_ANSWERS` numbers, and the oldest write in flight must stay among them, so that its retry gets the
    /// same response.
    fn has_capacity(&self) -> bool {
        self.open.first().is_none_or(|oldest| self.last + 1 - oldest < MAX_ANSWERS as u64)
    }
}

impl SequenceGuard {
    /// Returns the session's name.
    pub fn client(&self) -> &str {
        &self.session.client
    }

    /// Returns the session's name for a log entry.
    pub fn client_id(&self) -> ClientId {
        self.session.id.clone()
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
pub fn random_number() -> Result<u64, NoRandomNumbers> {
    getrandom::u64().map_err(NoRandomNumbers)
}

/// Returns 32 random hexadecimal digits.
pub fn random_name() -> Result<String, NoRandomNumbers> {
    let mut bytes = [0_u8; 16];
    getrandom::fill(&mut bytes).map_err(NoRandomNumbers)?;
    Ok(format!("{:032x}", u128::from_be_bytes(bytes)))
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    async fn begin(session: &Sessions) -> SequenceGuard {
        session.begin(&Spawner::default(), |_| ready(Ok::<(), Failure>(()))).await.unwrap()
    }

    #[tokio::test]
    async fn answered_below_is_the_lowest_write_in_flight() {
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
        let background = Spawner::default();
        let open = |name| {
            opened.lock().push(name);
            ready(Ok::<(), Failure>(()))
        };
        let write = async || session.begin(&background, open).await.unwrap();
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
        let no_leader = || Failure::new(FailureCode::NoLeader, "x");
        let refused = session.begin(&Spawner::default(), |_| ready(Err(no_leader()))).await;
        assert_eq!(refused.map(|_| ()), Err(no_leader()));
        assert_eq!(begin(&session).await.number(), 1);
    }
}
