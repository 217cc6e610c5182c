//! The queue of a lock. Each contender has a key `NAME/LEASE`, and the oldest key holds the lock.

use std::sync::Arc;
use std::time::Duration;

use raft_core::types::LogIndex;
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::backend::{Backend, Page, Row};
use super::lease::Lease;
use super::{Leader, Lock, LockOptions};
use crate::api::value::{self, BytesAs};
use crate::api::{Keys, Request, Value, WatchRequest};
use crate::client::encoded;
use crate::failure::{Failure, FailureCode};

/// The time that a request gets even if the caller's timeout is over.
const MIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Waits for a lock until `cancel` is ready. Leaves the queue before it returns an error.
pub async fn acquire(
    backend: Arc<dyn Backend>,
    name: &str,
    value: Value,
    options: LockOptions,
    cancel: impl Future<Output = ()>,
) -> Result<Lock, Failure> {
    check_name(name)?;
    let value = encode(&value)?;
    let contender = Contender { backend, name, value, options, began: Instant::now() };
    let mut lease = None;
    let acquired = tokio::select! {
        acquired = contender.acquire(&mut lease) => acquired,
        () = cancel => {
            Err(Failure::new(FailureCode::Interrupted, format!("the wait for the lock {name} was cancelled")))
        }
    };
    if let Some(lease) = lease {
        // If this fails, dropping the lease retries it.
        let _ = lease.revoke(MIN_REQUEST_TIMEOUT).await;
    }
    acquired
}

/// Returns the oldest contender.
pub async fn leader(backend: &dyn Backend, name: &str, timeout: Duration) -> Result<Option<Leader>, Failure> {
    check_name(name)?;
    let (queue, _) = contenders(backend, name, true, timeout).await?;
    Ok(queue.first().map(|row| Leader { value: row.value(), token: row.created }))
}

fn check_name(name: &str) -> Result<(), Failure> {
    if name.is_empty() {
        return Err(Failure::bad_request("the name of the lock is empty: use one such as locks/report"));
    }
    Ok(())
}

/// Returns the JSON of a value. It becomes part of a request, so it is validated.
pub(super) fn encode(value: &Value) -> Result<String, Failure> {
    let json = value::to_json(value, BytesAs::Base64);
    value::from_json(&json)?;
    Ok(json)
}

/// Sets a contender's key if it was created at the revision `created`, which is 0 for a new key. Returns the
/// revision that created it.
pub(super) async fn put(
    lease: &Lease,
    key: &str,
    value: &str,
    created: u64,
    timeout: Duration,
) -> Result<u64, Failure> {
    #[derive(Deserialize)]
    struct Written {
        created: u64,
    }
    let key = json!(key);
    let id = lease.kept.id();
    let json = format!(r#"{{"key":{key},"value":{value},"lease":{id},"if":{{"created":{created}}}}}"#);
    Ok(lease.backend.call::<Written>(Request::Post { path: "/api/set", json: &json }, timeout).await?.created)
}

struct Contender<'a> {
    backend: Arc<dyn Backend>,
    name: &'a str,
    /// In JSON.
    value: String,
    options: LockOptions,
    began: Instant,
}

impl Contender<'_> {
    /// `slot` has the lease while this waits, so that the caller can revoke it after a cancellation.
    async fn acquire(&self, slot: &mut Option<Lease>) -> Result<Lock, Failure> {
        let mut is_retry = false;
        loop {
            let lease = Lease::grant(Arc::clone(&self.backend), self.options.ttl, self.request_timeout());
            let lease = slot.insert(lease.await?);
            let key = format!("{}/{}", self.name, lease.kept.id());
            let token = put(lease, &key, &self.value, 0, self.request_timeout()).await?;
            if lease.kept.left().is_zero() && is_retry {
                // With a TTL shorter than two writes take, every attempt would end like the last one.
                return Err(self.expired());
            }
            is_retry = true;
            if self.wait(lease, &key, token).await? {
                return Ok(Lock::new(slot.take().expect("it was just set"), self.name, key, token));
            }
        }
    }

    /// Waits until the key is the oldest. Returns false if it is gone and the contender has to queue again.
    async fn wait(&self, lease: &Lease, key: &str, token: u64) -> Result<bool, Failure> {
        loop {
            let (queue, revision) = self.list().await?;
            let has_time = !self.remaining().is_zero();
            let id = Some(lease.kept.id());
            match queue.iter().position(|row| row.key == key && row.created == token && row.lease == id) {
                Some(0) if lease.kept.rely() => return Ok(true),
                // After an outage, the lease has to be renewed first.
                Some(0) if has_time => sleep(RETRY_DELAY).await,
                None if has_time => return Ok(false),
                None | Some(0) => return Err(self.expired()),
                Some(position) if has_time => self.watch(&queue[position - 1], revision).await,
                Some(_) => {
                    let message = format!("the lock {} is held by {}: retry later", self.name, queue[0].key);
                    return Err(Failure::new(FailureCode::Conflict, message));
                }
            }
        }
    }

    /// Reads the queue, and retries during an outage. The key survives that: only a leader expires leases,
    /// and a new leader restarts their TTL.
    async fn list(&self) -> Result<(Vec<Row>, LogIndex), Failure> {
        let mut on_outage = self.options.on_outage.as_ref();
        loop {
            match contenders(&*self.backend, self.name, false, self.request_timeout()).await {
                Err(failure) if self.backend.is_retryable(&failure) && !self.remaining().is_zero() => {
                    if let Some(report) = on_outage.take() {
                        report(&failure);
                    }
                    sleep(RETRY_DELAY).await;
                }
                listed => return listed,
            }
        }
    }

    /// Waits until the predecessor may have changed. So a release wakes only one contender.
    async fn watch(&self, predecessor: &Row, since: LogIndex) {
        let keys = Keys::One(predecessor.key.clone().into());
        let request = WatchRequest { keys, since: Some(since), previous: false };
        // The watched node may hang, or the contender's own key may be deleted.
        let limit = (self.options.ttl / 3).min(self.remaining());
        if let Ok(Err(_)) = timeout(limit, self.backend.first_change(request, limit)).await {
            // If the failure lasts, reading the queue reports it.
            sleep(RETRY_DELAY).await;
        }
    }

    fn remaining(&self) -> Duration {
        self.options.timeout.saturating_sub(self.began.elapsed())
    }

    fn request_timeout(&self) -> Duration {
        self.remaining().max(MIN_REQUEST_TIMEOUT).min(self.backend.request_timeout())
    }

    fn expired(&self) -> Failure {
        let message = format!(
            "the lease of {:?} ended before the lock {} was acquired: retry, or use a longer TTL",
            self.options.ttl, self.name
        );
        Failure::new(FailureCode::LeaseNotFound, message)
    }
}

/// Returns the contenders from the oldest on, and the revision of that list.
async fn contenders(
    backend: &dyn Backend,
    name: &str,
    values: bool,
    timeout: Duration,
) -> Result<(Vec<Row>, LogIndex), Failure> {
    let prefix = format!("{name}/");
    let first_page = format!("/api/keys?values={values}&prefix={}", encoded(&prefix));
    let mut path = first_page.clone();
    let mut queue = Vec::new();
    let mut first_revision = None;
    loop {
        let page: Page = backend.call(Request::Get { path: &path }, timeout).await?;
        let revision = *first_revision.get_or_insert(page.revision);
        for row in page.items {
            if is_contender(backend, &prefix, &row, timeout).await? {
                queue.push(row);
            }
        }
        let (parameter, after) = match (page.after, page.after_base64) {
            (Some(after), _) => ("after", after),
            (_, Some(after)) => ("after_base64", after),
            (None, None) => {
                queue.sort_by_key(|row| row.created);
                return Ok((queue, LogIndex(revision)));
            }
        };
        path = format!("{first_page}&revision={revision}&{parameter}={}", encoded(&after));
    }
}

/// The leases that the last part of a contender's key can name. Our clients write the lease in decimal, and
/// etcd's in signed hexadecimal.
#[must_use]
pub fn leases_named_by(id: &str) -> [Option<u64>; 2] {
    [id.parse().ok(), i64::from_str_radix(id, 16).ok().map(i64::cast_unsigned)]
}

/// Whether a key is in the queue: it has the lease that its name gives. Python's `_is_contender` and the
/// dashboard's `contender_lease` must agree.
async fn is_contender(
    backend: &dyn Backend,
    prefix: &str,
    row: &Row,
    timeout: Duration,
) -> Result<bool, Failure> {
    let named = leases_named_by(row.key.strip_prefix(prefix).unwrap_or_default());
    if row.lease.is_some() && named.contains(&row.lease) {
        return Ok(true);
    }
    // Overwriting a key detaches it. Its owner may not notice, and relies on the lock while the lease exists.
    if row.version > 1 {
        for lease in named {
            if let Some(lease) = lease
                && lease.cast_signed() > 0
                && backend.has_lease(lease, timeout).await?
            {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
