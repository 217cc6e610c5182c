//! Job queues. They share their jobs with Python's `Queue` of the same name.
//!
//! ```no_run
//! use raft_client::queue::QueueOptions;
//! use raft_client::store::ValueExt as _;
//! use raft_client::{Client, ClientConfig, Failure};
//!
//! # async fn run() -> Result<(), Failure> {
//! let queue = Client::new(ClientConfig::default())?.store().queue("mail", QueueOptions::default());
//! queue.put("ann@example.com").await?;
//! let jobs = queue.jobs(1);
//! loop {
//!     let job = jobs.next().await?;
//!     println!("sending to {}", job.value().decode::<String>()?);
//!     job.ack([]).await?;
//! }
//! # }
//! ```

mod access;
mod cancel;
mod claim;
mod failed;
mod info;
mod job;
mod jobs;
mod put;
mod remote_claim;
mod removed;
mod settle;
mod transactions;
mod unique;
mod version_9;
mod wait;
mod write;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use raft_common::api::job_queue::is_assigned_id;
use raft_common::failure::Failure;
use raft_common::job_waits::QueueWaits;
use raft_core::kv::job_keys::{is_job_id, job_id};
use serde::Deserialize;

use crate::client::backend::responses;
use crate::client::encoded;
use crate::store::{Consistency, Store, is_unsupported, millis};
pub use failed::FailedJob;
pub use info::{JobInfo, JobState};
pub use job::{DEFAULT_KEEP, Job};
pub use jobs::Jobs;
pub use put::{PreparedPut, PutOptions};
use transactions::{JobKeys, delay_of};
#[doc(hidden)]
pub use {removed::RemovedJob, settle::Settlement};

/// The steps that a node's HTTP endpoints share with [`Queue`].
#[doc(hidden)]
pub mod steps {
    pub use super::access::{QueueAccess, check_name};
    pub use super::cancel::{cancellation, has_cancelled};
    pub use super::failed::resolve_failed_jobs;
    pub use super::info::{job_not_found, wait_for_job};
    pub use super::remote_claim::RemoteClaim;
    pub use super::unique::put_unique;
}

const LOG_TARGET: &str = "raft_node::queue";
/// The pause before a request is repeated in an outage.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// How the consumers of a [`Queue`] treat its jobs. The cluster does not store these options.
#[derive(Clone, Debug)]
#[must_use]
pub struct QueueOptions {
    ttl: Duration,
    max_attempts: Option<u32>,
    retry_delay: Duration,
    renews_through_outages: bool,
    item_ttl: Option<Duration>,
    on_warning: Option<WarningHandler>,
}

#[derive(Clone)]
struct WarningHandler(Arc<dyn Fn(QueueWarning) + Send + Sync>);

impl fmt::Debug for WarningHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("WarningHandler").finish_non_exhaustive()
    }
}

impl Default for QueueOptions {
    fn default() -> QueueOptions {
        QueueOptions {
            ttl: Duration::from_secs(10),
            max_attempts: Some(5),
            retry_delay: Duration::ZERO,
            renews_through_outages: false,
            item_ttl: None,
            on_warning: None,
        }
    }
}

impl QueueOptions {
    /// Sets the time until the job of a dead consumer is redelivered: 10 seconds by default. A job may run
    /// for longer.
    pub fn ttl(self, ttl: Duration) -> QueueOptions {
        QueueOptions { ttl, ..self }
    }

    /// Sets how often a job is claimed before it becomes a failed job: 5 by default. `None` means no limit.
    pub fn max_attempts(self, max_attempts: Option<u32>) -> QueueOptions {
        QueueOptions { max_attempts, ..self }
    }

    /// Sets the time until a released job is redelivered: zero by default.
    pub fn retry_delay(self, retry_delay: Duration) -> QueueOptions {
        QueueOptions { retry_delay, ..self }
    }
}

/// For the bindings.
#[doc(hidden)]
impl QueueOptions {
    /// Renews a claim until the cluster says that it has expired. Otherwise the consumer gives it up as soon
    /// as it may have expired.
    pub fn renews_through_outages(self, renews_through_outages: bool) -> QueueOptions {
        QueueOptions { renews_through_outages, ..self }
    }

    /// Sets the TTL of a [`RemovedJob`] that is put back.
    pub fn item_ttl(self, item_ttl: Option<Duration>) -> QueueOptions {
        QueueOptions { item_ttl, ..self }
    }

    /// Passes warnings to a function instead of logging them. It may be called on the background thread, and
    /// must not block.
    pub fn on_warning(self, handler: Arc<dyn Fn(QueueWarning) + Send + Sync>) -> QueueOptions {
        QueueOptions { on_warning: Some(WarningHandler(handler)), ..self }
    }
}

impl QueueOptions {
    fn check(&self) -> Result<(), Failure> {
        if self.max_attempts == Some(0) {
            return Err(Failure::bad_request("max_attempts is 0: it must be at least 1, or None"));
        }
        millis(self.ttl)?;
        delay_of(self.retry_delay).map(drop)
    }
}

/// The number of a queue's jobs in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct QueueCounts {
    /// Those that a consumer could claim now.
    pub waiting: u64,
    /// Those that a consumer holds.
    pub running: u64,
    /// Those that are not due.
    pub delayed: u64,
    /// Those that have reached `max_attempts`.
    pub failed: u64,
}

/// What a queue tells its program.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum QueueWarning {
    /// The name of this item is no ID, so it is not delivered.
    IgnoredKey(String),
    /// A job has reached `max_attempts`.
    Failed {
        /// Its ID.
        id: String,
    },
}

/// A FIFO queue of jobs. [`Queue::claim`] delivers each job at least once, and [`Queue::get`] at most once.
/// Clones are cheap.
///
/// # Errors
/// As for a [`Store`], whose timeout each request has. `BadRequest` if the name or an option is invalid.
///
/// # Cancel safety
/// Any future may be dropped. If a cancelled call has taken a job, the job returns to its position in the
/// background, and has used no attempt. [`Store::release_all`] waits for that.
#[derive(Clone)]
pub struct Queue {
    store: Store,
    shared: Arc<Shared>,
}

struct Shared {
    name: String,
    options: QueueOptions,
    waits: Arc<QueueWaits>,
}

impl Store {
    /// Returns the queue with this name, without contacting the cluster. It owns all keys that begin with
    /// `NAME/`.
    #[must_use]
    pub fn queue(&self, name: &str, options: QueueOptions) -> Queue {
        let waits = self.backend.job_waits().of(name);
        let shared = Shared { name: name.to_owned(), options, waits };
        Queue { store: self.with_consistency(Consistency::Linearizable), shared: Arc::new(shared) }
    }
}

impl Queue {
    /// Returns the name that all producers and consumers use.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.shared.name
    }

    /// Returns a clone whose requests have this timeout, up to a day.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Queue {
        Queue { store: self.store.with_timeout(timeout), shared: Arc::clone(&self.shared) }
    }

    /// Counts the jobs in each state.
    pub async fn counts(&self) -> Result<QueueCounts, Failure> {
        self.check()?;
        let path = format!("/api/queues/counts?queue={}", encoded(self.name()));
        match self.store.backend.read_json(&path, Duration::ZERO, self.store.options).await {
            Err(failure) if is_unsupported(&failure) => version_9::counts(self).await,
            response => responses::parse(&response?),
        }
    }

    fn options(&self) -> &QueueOptions {
        &self.shared.options
    }

    fn waits(&self) -> &QueueWaits {
        &self.shared.waits
    }

    fn keys<'a>(&'a self, id: &'a str) -> JobKeys<'a> {
        JobKeys { queue: self.name(), id }
    }

    /// Validates the name and the options.
    fn check(&self) -> Result<(), Failure> {
        access::check_name(self.name())?;
        self.options().check()
    }

    fn warn(&self, warning: QueueWarning) {
        if let Some(WarningHandler(handler)) = &self.options().on_warning {
            return handler(warning);
        }
        let name = self.name();
        match warning {
            QueueWarning::IgnoredKey(key) => tracing::warn!(
                target: LOG_TARGET,
                "the queue {name} does not deliver {key}, whose name is not the ID of a job: put its value, \
                 and delete the key"
            ),
            QueueWarning::Failed { id } => tracing::warn!(
                target: LOG_TARGET,
                "job {id} of the queue {name} has reached max_attempts, and is now a failed job: inspect it \
                 with failed(), and requeue it with retry_failed()"
            ),
        }
    }
}

/// Accepts an ID, also without its leading zeros.
#[doc(hidden)]
pub fn parse_id(id: &str) -> Result<String, Failure> {
    if is_job_id(id.as_bytes()) {
        return Ok(id.to_owned());
    }
    let (digits, suffix) = id.split_at(id.bytes().take_while(u8::is_ascii_digit).count());
    let padded = digits.parse().ok().map(|number| job_id(number) + suffix);
    let invalid =
        || Failure::bad_request(format!("{id:?} is not the ID of a job: pass what put() has returned"));
    padded.filter(|padded| is_assigned_id(padded)).ok_or_else(invalid)
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").field("name", &self.name()).finish_non_exhaustive()
    }
}
