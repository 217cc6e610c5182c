//! Nodes that call each other over TCP, in messages that postcard encodes. A leader pipelines its entries.
//!
//! Calls have no timeouts: all nodes are in this process, so none becomes unavailable alone.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use futures_util::stream::{self, Fuse};
use futures_util::{Stream, StreamExt, TryStreamExt};
use openraft::EmptyNode;
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult, VoteRequest, VoteResponse,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

use crate::storage::{Node, Pairs, Types};

type Answer<T> = Result<T, RPCError<Types>>;

/// The first message of a connection.
#[derive(Serialize, Deserialize)]
enum Call {
    /// Any number of `AppendEntriesRequest`s follow.
    Append,
    Vote(VoteRequest<Types>),
}

struct Connection {
    reader: BufReader<OwnedReadHalf>,
    writer: OwnedWriteHalf,
}

impl Connection {
    fn new(stream: TcpStream) -> io::Result<Connection> {
        stream.set_nodelay(true)?;
        let (reader, writer) = stream.into_split();
        Ok(Connection { reader: BufReader::new(reader), writer })
    }

    async fn open(address: SocketAddr, call: &Call) -> io::Result<Connection> {
        let stream = TcpStream::connect(address).await?;
        let mut connection = Connection::new(stream)?;
        send(&mut connection.writer, call).await?;
        Ok(connection)
    }
}

/// Answers calls for a node, until the listener fails.
pub(crate) async fn serve(listener: TcpListener, node: Node) {
    while let Ok((stream, _)) = listener.accept().await {
        let node = node.clone();
        // Ignore the error: the caller connects again.
        tokio::spawn(async move { answer(stream, &node).await });
    }
}

async fn answer(stream: TcpStream, node: &Node) -> io::Result<()> {
    let mut connection = Connection::new(stream)?;
    match receive(&mut connection.reader).await? {
        Call::Append => answer_appends(connection, node).await,
        Call::Vote(request) => {
            let response = node.vote(request).await.map_err(io::Error::other)?;
            send(&mut connection.writer, &response).await
        }
    }
}

/// Answers each request in order, until the node rejects one or the connection ends.
async fn answer_appends(connection: Connection, node: &Node) -> io::Result<()> {
    let Connection { reader, mut writer } = connection;
    let requests = stream::unfold(reader, async |mut reader| {
        let request = receive(&mut reader).await.ok()?;
        Some((request, reader))
    });
    let mut results = pin!(node.stream_append(requests));
    while let Some(result) = results.try_next().await.map_err(io::Error::other)? {
        let response: StreamAppendResult<Types> = result.map_err(Into::into);
        send(&mut writer, &response).await?;
    }
    Ok(())
}

async fn send(writer: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    let mut bytes = vec![0; 4];
    postcard::to_extend(message, &mut bytes).map_err(io::Error::other)?;
    let length = u32::try_from(bytes.len() - 4).map_err(io::Error::other)?;
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    writer.write_all(&bytes).await
}

async fn receive<T: DeserializeOwned>(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    let length = reader.read_u32_le().await?;
    let mut bytes = vec![0; length as usize];
    reader.read_exact(&mut bytes).await?;
    postcard::from_bytes(&bytes).map_err(io::Error::other)
}

fn network_error(error: io::Error) -> RPCError<Types> {
    RPCError::Network(NetworkError::new(&error))
}

/// The other nodes of each node.
#[derive(Clone)]
pub(crate) struct Network(Arc<[SocketAddr]>);

impl Network {
    /// A network of nodes that listen at these addresses.
    pub(crate) fn new(addresses: impl IntoIterator<Item = SocketAddr>) -> Network {
        Network(addresses.into_iter().collect())
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _: &EmptyNode) -> Peer {
        Peer { address: self.0[target as usize], idle: None }
    }
}

/// Another node. openraft has one for entries and one for heartbeats, so each has its own connection.
pub(crate) struct Peer {
    address: SocketAddr,
    /// The connection of the last pipeline, if that ended cleanly. openraft starts one for each heartbeat,
    /// and linearizable reads wait for heartbeats. To connect for each would take most of the time.
    idle: Option<Connection>,
}

impl Peer {
    async fn pipeline<S: Stream>(&mut self, requests: S) -> io::Result<Pipeline<'_, S>> {
        let connection = match self.idle.take() {
            Some(connection) => connection,
            None => Connection::open(self.address, &Call::Append).await?,
        };
        Ok(Pipeline { peer: self, connection, requests: requests.fuse(), in_flight: 0, rejected: false })
    }
}

/// Sends requests without waiting for earlier responses. If openraft drops it early, the connection closes:
/// the next pipeline would get its responses.
struct Pipeline<'a, S> {
    peer: &'a mut Peer,
    connection: Connection,
    requests: Fuse<S>,
    in_flight: usize,
    /// Whether the follower rejected a request. It then closes the connection.
    rejected: bool,
}

impl<S: Stream<Item = AppendEntriesRequest<Types>> + Unpin> Pipeline<'_, S> {
    /// Returns the next response, and the rest of the pipeline.
    async fn advance(mut self) -> io::Result<Option<(AppendResult<Types>, Self)>> {
        if self.rejected {
            return Ok(None);
        }
        self.send_until_response().await?;
        if self.in_flight == 0 {
            self.peer.idle = Some(self.connection);
            return Ok(None);
        }
        let response: StreamAppendResult<Types> = receive(&mut self.connection.reader).await?;
        self.in_flight -= 1;
        self.rejected = response.is_err();
        Ok(Some((response.map_err(Into::into), self)))
    }

    /// Sends requests, until a response begins to arrive or no more requests come.
    async fn send_until_response(&mut self) -> io::Result<()> {
        loop {
            let request = tokio::select! {
                // Responses first, or both nodes could block on full sockets.
                biased;
                bytes = self.connection.reader.fill_buf(), if self.in_flight > 0 => return bytes.map(drop),
                request = self.requests.next() => request,
            };
            let Some(request) = request else { return Ok(()) };
            send(&mut self.connection.writer, &request).await?;
            self.in_flight += 1;
        }
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Pairs;

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Answer<BoxStream<'s, Answer<AppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            let pipeline = self.pipeline(requests).await.map_err(network_error)?;
            let responses = stream::try_unfold(pipeline, Pipeline::advance);
            Ok(responses.map_err(network_error).boxed())
        })
    }

    /// openraft calls this only in the `stream_append` that it provides.
    async fn append_entries(
        &mut self,
        _: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Answer<AppendResult<Types>> {
        unreachable!("all entries go through stream_append")
    }

    async fn vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> Answer<VoteResponse<Types>> {
        let call = Call::Vote(request);
        let mut connection = Connection::open(self.address, &call).await.map_err(network_error)?;
        receive(&mut connection.reader).await.map_err(network_error)
    }

    /// No node ever needs a snapshot: all run from the start, and none may lag so much.
    async fn full_snapshot(
        &mut self,
        _: VoteOf<Types>,
        _: SnapshotOf<Types, Pairs>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let error = Unreachable::from_string("this benchmark sends no snapshots");
        Err(StreamingError::Unreachable(error))
    }
}
