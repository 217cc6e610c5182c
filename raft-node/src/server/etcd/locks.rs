//! The lock and election calls that block.

use raft_etcd::messages::{CampaignRequest, CampaignResponse, LockRequest, LockResponse};
use raft_etcd::{Error, calls};
use tokio::sync::watch;

use super::call::Call;
use super::codec::BidiStream;
use crate::api::disconnect::{DisconnectFlag, DisconnectOnDrop};

pub(super) async fn lock(call: &Call, request: LockRequest) -> Result<LockResponse, Error> {
    run_detached(call, |call| async move { calls::lock(&call, request).await }).await
}

pub(super) async fn campaign(call: &Call, request: CampaignRequest) -> Result<CampaignResponse, Error> {
    run_detached(call, |call| async move { calls::campaign(&call, request).await }).await
}

/// Runs a call in a task of its own, so that it can remove its key from the queue after the caller has gone.
async fn run_detached<T: Send + 'static, F>(call: &Call, work: impl FnOnce(Call) -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>> + Send + 'static,
{
    let (_is_here, caller) = watch::channel(());
    let disconnect = DisconnectOnDrop(DisconnectFlag::default());
    let mut detached = call.detached();
    detached.caller = Some(caller);
    detached.disconnect = Some(disconnect.0.clone());
    tokio::spawn(work(detached)).await.unwrap_or(Err(Error::TIMEOUT))
}

/// Reports each leader of an election, and each of its values.
pub(super) async fn observe(call: Call, mut stream: BidiStream) -> Result<(), Error> {
    let mut observer = calls::ElectionObserver::new(stream.requests().await?.pop().unwrap_or_default());
    loop {
        stream.push(&observer.next(&call).await?);
        stream.flush().await;
    }
}
