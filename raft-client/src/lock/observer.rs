//! Follows the leader of an election without campaigning.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream::{BoxStream, unfold};
use futures_util::{Stream, StreamExt as _};
use raft_common::failure::{Failure, FailureCode};
use raft_common::lock::check_name;
use tokio::time::{Instant, sleep, timeout};

use super::Leader;
use super::queue::RETRY_DELAY;
use super::waiter::contenders;
use crate::store::{IntoKeys as _, Store, prefix};

/// How often the leader is read again without an event. The watched node may hang, and the end of a lease
/// does not delete a key that was detached from it.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A [`Stream`] of an election's leaders, from [`Store::observe_election`]. `None` means that there is none.
///
/// The first item is the current leader. Another follows when the leader or its value changes. Changes that
/// follow each other quickly may be reported as one. While the cluster is unavailable, the stream yields
/// errors, and then the current leader again. It ends after any other error.
#[must_use = "it does nothing unless it is polled"]
pub struct ElectionObserver(BoxStream<'static, Result<Option<Leader>, Failure>>);

impl ElectionObserver {
    /// Waits for the next item, as `StreamExt::next` does. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<Option<Leader>, Failure>> {
        self.0.next().await
    }
}

impl Stream for ElectionObserver {
    type Item = Result<Option<Leader>, Failure>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl fmt::Debug for ElectionObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ElectionObserver").finish_non_exhaustive()
    }
}

/// The state of an observer between two items.
struct Observation {
    store: Store,
    name: String,
    /// The last item, unless it was an error.
    reported: Option<Option<Leader>>,
}

impl Observation {
    async fn next(mut self) -> (Result<Option<Leader>, Failure>, Option<Observation>) {
        let leader = match &self.reported {
            None => self.store.election_leader(&self.name).await,
            Some(known) => next_leader(&self.store, &self.name, known.as_ref(), Duration::MAX).await,
        };
        self.reported = leader.as_ref().ok().cloned();
        match &leader {
            Ok(_) => {}
            Err(failure) if failure.code.is_outage() => sleep(RETRY_DELAY).await,
            Err(_) => return (leader, None),
        }
        (leader, Some(self))
    }
}

impl Store {
    /// Follows the leader of an election, or the holder of a lock, without becoming a contender.
    ///
    /// ```no_run
    /// # use raft_client::store::{Store, ValueExt};
    /// # async fn run(store: Store) -> Result<(), raft_client::Failure> {
    /// let mut leaders = store.observe_election("leaders/mail");
    /// while let Some(leader) = leaders.next().await {
    ///     match leader {
    ///         Ok(Some(leader)) => println!("the leader is {}", leader.value.decode::<String>()?),
    ///         Ok(None) => println!("there is no leader"),
    ///         Err(failure) => eprintln!("{failure}"),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn observe_election(&self, name: &str) -> ElectionObserver {
        let first = Observation { store: self.clone(), name: name.to_owned(), reported: None };
        let next = |observation: Option<Observation>| async move { Some(observation?.next().await) };
        ElectionObserver(unfold(Some(first), next).fuse().boxed())
    }
}

/// Returns the leader once it differs from `known`, or `known` after `limit`.
pub(crate) async fn next_leader(
    store: &Store,
    name: &str,
    known: Option<&Leader>,
    limit: Duration,
) -> Result<Option<Leader>, Failure> {
    check_name(name)?;
    let began = Instant::now();
    loop {
        let (queue, revision) = contenders(store, name, true).await?;
        let first = queue.into_iter().next();
        // While there is a leader, the arrival of other contenders changes nothing.
        let keys =
            first.as_ref().map_or_else(|| prefix(format!("{name}/")), |first| (&first.key).into_keys());
        let leader = first.map(Leader::of);
        let remaining = limit.saturating_sub(began.elapsed());
        if leader.as_ref() != known || remaining.is_zero() {
            return Ok(leader);
        }
        let change = async { store.watch_since(keys, revision).await?.next().await.transpose() };
        if let Ok(Err(failure)) = timeout(remaining.min(RECHECK_INTERVAL), change).await
            && failure.code != FailureCode::Compacted
        {
            return Err(failure);
        }
    }
}
