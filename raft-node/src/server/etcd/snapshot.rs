//! `Snapshot`: streams a backup, in the envelope that `etcdctl snapshot save` checks.

use bytes::Bytes;
use raft_etcd::Error;
use raft_etcd::messages::SnapshotResponse;

use super::call::Call;
use super::codec::BidiStream;
use crate::disk::offline::Envelope;
use crate::node::Consistency;

pub(super) async fn snapshot(call: Call, mut stream: BidiStream) -> Result<(), Error> {
    let timeout = call.node.handle().backup_timeout();
    let mut backup = call.node.handle().backup(Consistency::Linearizable, timeout).await?;
    let mut envelope = Envelope::default();
    while let Some(chunk) = backup.next().await? {
        call.node.check_admitted()?;
        envelope.add(&chunk);
        send(&mut stream, chunk).await;
    }
    send(&mut stream, envelope.trailer().into()).await;
    Ok(())
}

async fn send(stream: &mut BidiStream, blob: Bytes) {
    let mut response = SnapshotResponse::default();
    response.blob = blob;
    stream.push(&response);
    stream.flush().await;
}
