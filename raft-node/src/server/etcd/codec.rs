//! Encodes and decodes messages, and passes those of a stream between the connection and the call.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use bytes::{Buf as _, Bytes};
use raft_etcd::json::{self, Json};
use raft_etcd::{Code, Error};
use tokio::sync::mpsc;

use crate::server::http::memory_budget::Reservation;
use crate::server::http2::Unsent;

/// What gRPC puts before a message: whether it is compressed, and its length.
pub(super) const PREFIX: usize = 5;
/// Bytes allowed for a usual response without its events.
const HEAD_ROOM: usize = 128;
/// The maximum number of requests of a stream that a call takes at once.
const AT_ONCE: usize = 4096;

/// The work of a call.
pub(super) type CallFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// A message in both formats.
pub(super) trait Message: raft_etcd::Message + Json + Default + 'static {}

impl<T: raft_etcd::Message + Json + Default + 'static> Message for T {}

/// How a client encodes its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Grpc,
    Json,
}

impl Format {
    /// Decodes a request.
    pub(super) fn decode<T: Message>(self, data: Bytes) -> Result<T, Error> {
        match self {
            Format::Grpc => T::decode(data).map_err(|error| Error::new(Code::Internal, error.to_string())),
            Format::Json => json::from_slice(&data),
        }
    }

    /// Encodes the only response of a call.
    pub(super) fn encode(self, message: &impl Message) -> Vec<u8> {
        match self {
            Format::Grpc => {
                let length = message.encoded_len();
                let mut out = Vec::with_capacity(PREFIX + length);
                push_prefixed(&mut out, message, length);
                out
            }
            Format::Json => json::to_vec(message),
        }
    }
}

fn push_prefixed(out: &mut Vec<u8>, message: &impl Message, length: usize) {
    out.push(0);
    out.extend(u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    message.encode_raw(out);
}

/// A request that has arrived, with the memory that is reserved for it.
#[derive(Debug, Default)]
pub(super) struct RequestMessage {
    pub(super) data: Bytes,
    pub(super) reservation: Option<Reservation>,
}

/// A stream as its call sees it.
pub(super) struct BidiStream {
    format: Format,
    requests: mpsc::UnboundedReceiver<RequestMessage>,
    /// The responses since the last flush.
    unsent: Unsent,
    responses: mpsc::Sender<Unsent>,
}

impl BidiStream {
    /// Waits for requests, and returns those that have arrived. Returns none once the client has sent its
    /// last one. If the future is dropped before it is ready, nothing is lost.
    pub(super) async fn requests<T: Message>(&mut self) -> Result<Vec<T>, Error> {
        let mut arrived = Vec::new();
        self.requests.recv_many(&mut arrived, AT_ONCE).await;
        let mut requests = Vec::with_capacity(arrived.len());
        for RequestMessage { mut data, .. } in arrived {
            match self.format {
                Format::Grpc => requests.push(self.format.decode(data)?),
                // A body has any number of documents.
                Format::Json => {
                    while let Some((request, length)) = json::first(&data)? {
                        requests.push(request);
                        data = data.slice(length..);
                    }
                    if !data.trim_ascii().is_empty() {
                        return Err(Error::new(Code::InvalidArgument, "the body ends within a document"));
                    }
                }
            }
        }
        Ok(requests)
    }

    /// Adds a response, which leaves with the next flush.
    pub(super) fn push(&mut self, message: &impl Message) {
        match self.format {
            Format::Grpc => self.push_with(message, Vec::new()),
            Format::Json => self.unsent.end().extend(json::to_stream_line(message)),
        }
    }

    /// Adds a response in gRPC, with further fields that are encoded already.
    pub(super) fn push_with(&mut self, head: &impl Message, fields: Vec<Bytes>) {
        let length = head.encoded_len() + fields.iter().map(Bytes::len).sum::<usize>();
        self.unsent.end().reserve(HEAD_ROOM);
        push_prefixed(self.unsent.end(), head, length);
        fields.into_iter().for_each(|field| self.unsent.share(field));
    }

    /// Hands the responses to the connection. Waits while the client has not taken the earlier ones.
    pub(super) async fn flush(&mut self) {
        if self.unsent.has_remaining() {
            // The receiver lives as long as the call.
            let _ = self.responses.send(std::mem::take(&mut self.unsent)).await;
        }
    }
}

/// A stream as its connection sees it. The call works only while [`RunningStream::next`] is polled, so a
/// client that does not read holds it up.
pub(super) struct RunningStream {
    /// `None` once the call has ended.
    work: Option<CallFuture<'static, ()>>,
    outcome: Result<(), Error>,
    responses: mpsc::Receiver<Unsent>,
}

impl RunningStream {
    /// Begins a call. Returns where its requests go. Their grants limit how many wait there.
    pub(super) fn begin(
        format: Format,
        call: impl FnOnce(BidiStream) -> CallFuture<'static, ()>,
    ) -> (mpsc::UnboundedSender<RequestMessage>, RunningStream) {
        let (arriving, requests) = mpsc::unbounded_channel();
        let (responding, responses) = mpsc::channel(1);
        let work = call(BidiStream { format, requests, unsent: Unsent::default(), responses: responding });
        (arriving, RunningStream { work: Some(work), outcome: Ok(()), responses })
    }

    /// Returns the next responses, or `None` after the last ones.
    pub(super) async fn next(&mut self) -> Result<Option<Unsent>, Error> {
        poll_fn(|cx| {
            if self.responses.is_empty()
                && let Some(work) = &mut self.work
                && let Poll::Ready(outcome) = work.as_mut().poll(cx)
            {
                self.outcome = outcome;
                self.work = None;
            }
            match self.responses.try_recv() {
                Ok(responses) => Poll::Ready(Ok(Some(responses))),
                Err(_) if self.work.is_some() => Poll::Pending,
                Err(_) => Poll::Ready(self.outcome.clone().map(|()| None)),
            }
        })
        .await
    }
}
