//! Nodes that call each other over TCP, in messages that postcard encodes.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;
use openraft::{BasicNode, OptionalSend, Raft, Vote};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::storage::{Types, lock};

type Answer<T> = Result<T, RPCError<u64, BasicNode, RaftError<u64>>>;

#[derive(Serialize, Deserialize)]
enum Call {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<u64>),
}

/// Answers calls for a node, until the listener fails.
pub(crate) async fn serve(listener: TcpListener, node: Raft<Types>) {
    while let Ok((stream, _)) = listener.accept().await {
        let node = node.clone();
        // Ignore the error: the caller connects again.
        tokio::spawn(async move { answer(stream, &node).await });
    }
}

async fn answer(mut stream: TcpStream, node: &Raft<Types>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    loop {
        match receive(&mut stream).await? {
            Call::Append(request) => {
                let reply = node.append_entries(request).await.map_err(io::Error::other)?;
                send(&mut stream, &reply).await?;
            }
            Call::Vote(request) => {
                let reply = node.vote(request).await.map_err(io::Error::other)?;
                send(&mut stream, &reply).await?;
            }
        }
    }
}

async fn send(stream: &mut TcpStream, message: &impl Serialize) -> io::Result<()> {
    let mut bytes = vec![0; 4];
    postcard::to_extend(message, &mut bytes).map_err(io::Error::other)?;
    let length = u32::try_from(bytes.len() - 4).map_err(io::Error::other)?;
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    stream.write_all(&bytes).await
}

async fn receive<T: DeserializeOwned>(stream: &mut TcpStream) -> io::Result<T> {
    let length = stream.read_u32_le().await?;
    let mut bytes = vec![0; length as usize];
    stream.read_exact(&mut bytes).await?;
    postcard::from_bytes(&bytes).map_err(io::Error::other)
}

/// The other nodes of each node.
#[derive(Clone)]
pub(crate) struct Network(Arc<[Peer]>);

impl Network {
    /// A network of nodes that listen at these addresses.
    pub(crate) fn new(addresses: impl IntoIterator<Item = SocketAddr>) -> Network {
        Network(addresses.into_iter().map(|address| Peer { address, idle: Arc::default() }).collect())
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _: &BasicNode) -> Peer {
        self.0[target as usize].clone()
    }
}

/// Another node.
#[derive(Clone)]
pub(crate) struct Peer {
    address: SocketAddr,
    /// Connections without a call in progress. openraft asks for a new client for each linearizable read. To
    /// connect for each would take most of the time.
    idle: Arc<Mutex<Vec<TcpStream>>>,
}

impl Peer {
    async fn call<T: DeserializeOwned>(&self, call: Call) -> Answer<T> {
        let done = self.try_to_call(&call).await;
        done.map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }

    async fn try_to_call<T: DeserializeOwned>(&self, call: &Call) -> io::Result<T> {
        let idle = lock(&self.idle).pop();
        let mut stream = match idle {
            Some(stream) => stream,
            None => TcpStream::connect(self.address).await?,
        };
        stream.set_nodelay(true)?;
        send(&mut stream, call).await?;
        let reply = receive(&mut stream).await?;
        // Not if openraft gave up the call: the next one would get its response.
        lock(&self.idle).push(stream);
        Ok(reply)
    }
}

impl RaftNetwork<Types> for Peer {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Answer<AppendEntriesResponse<u64>> {
        self.call(Call::Append(request)).await
    }

    async fn vote(&mut self, request: VoteRequest<u64>, _: RPCOption) -> Answer<VoteResponse<u64>> {
        self.call(Call::Vote(request)).await
    }

    /// No node ever needs a snapshot: all run from the start, and none may lag so much.
    async fn full_snapshot(
        &mut self,
        _: Vote<u64>,
        _: Snapshot<Types>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<Types, Fatal<u64>>> {
        let error = io::Error::other("this benchmark sends no snapshots");
        Err(StreamingError::Unreachable(Unreachable::new(&error)))
    }
}
