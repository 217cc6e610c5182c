//! Makes a node's watch continue after an outage, as a client's does.

use std::sync::Arc;
use std::time::Duration;

use raft_common::backend::{ChangeSource, Progress, Response};
use raft_fork::sync::Mutex;

use super::{LocalClient, Options};
use crate::failure::Failure;
use crate::node::{Watcher, sleep};
use crate::store::{Changes, WatchRequest};

const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) struct ResumingWatcher {
    calls: LocalClient,
    request: WatchRequest,
    watcher: Watcher,
    /// Whether an outage has ended `watcher`.
    is_interrupted: bool,
    /// That of the current `watcher`.
    progress: Arc<Mutex<Progress>>,
}

impl ResumingWatcher {
    pub(super) async fn open(
        calls: &LocalClient,
        request: WatchRequest,
        options: Options,
    ) -> Result<ResumingWatcher, Failure> {
        let watcher = calls.watcher(request.clone(), options).await?;
        let progress = Arc::new(Mutex::new(ChangeSource::progress(&watcher)));
        // A watch does not keep the node running.
        let calls = LocalClient::new(calls.node().clone());
        Ok(ResumingWatcher { calls, request, watcher, is_interrupted: false, progress })
    }
}

impl ChangeSource for ResumingWatcher {
    fn progress(&self) -> Progress {
        let current = Arc::clone(&self.progress);
        Arc::new(move || current.lock()())
    }

    fn changes(&mut self) -> Response<'_, Changes> {
        Box::pin(async {
            if self.is_interrupted {
                sleep(RETRY_DELAY).await;
                self.request.since = Some(self.watcher.revision());
                self.watcher = self.calls.watcher(self.request.clone(), Options::default()).await?;
                *self.progress.lock() = ChangeSource::progress(&self.watcher);
            }
            let changes = self.watcher.next().await.map_err(Failure::from);
            self.is_interrupted = changes.as_ref().is_err_and(|failure| failure.code.is_outage());
            changes
        })
    }
}

impl ChangeSource for Watcher {
    fn progress(&self) -> Progress {
        Arc::new(self.progress())
    }

    fn changes(&mut self) -> Response<'_, Changes> {
        Box::pin(async { Ok(self.next().await?) })
    }
}
