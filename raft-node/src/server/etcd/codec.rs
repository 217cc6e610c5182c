//! Encodes and decodes messages, and passes those of a stream between the connection and the call.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use bytes::{Buf as _, BufMut, Bytes, BytesMut};
use raft_etcd::json::{self, Json};
use raft_etcd::{Code, Error};
use tokio::sync::mpsc;

use super::grpc::MessageReader;
use super::request_size;
use crate::server::http::http2::Http2Body;
use crate::server::http::segments::Segments;
use crate::server::memory_budget::{MemoryBudget, Reservation, SMALL_BODY_BYTES};

/// What gRPC puts before a message: whether it is compressed, and its length.
pub(super) const PREFIX: usize = 5;
/// Bytes allowed for a usual response without its events.
const HEADROOM: usize = 128;
/// The maximum number of requests of a stream that a call takes at once.
const AT_ONCE: usize = 4096;
/// Shorter events are copied, which costs less than a segment of their own.
const MIN_SHARED_BYTES: usize = 1 << 10;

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

fn push_prefixed(out: &mut impl BufMut, message: &impl Message, length: usize) {
    out.put_u8(0);
    out.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    message.encode_raw(out);
}

/// A request that has arrived, with the memory that is reserved for it.
#[derive(Debug, Default)]
pub(super) struct RequestMessage {
    pub(super) data: Bytes,
    pub(super) reservation: Option<Reservation>,
}

/// Where the requests of a stream come from.
pub(super) enum Requests {
    Grpc(Box<Http2Body>, MessageReader),
    /// A body with any number of documents, and the budget for decoding them.
    Json(Option<RequestMessage>, MemoryBudget),
}

/// Encoded responses of a stream, with the memory that is reserved for them.
#[derive(Default)]
pub(super) struct Responses {
    pub(super) data: Segments,
    pub(super) reservation: Option<Reservation>,
}

/// A stream as its call sees it.
pub(super) struct BidiStream {
    requests: Requests,
    /// The responses since the last flush. `tail` follows their data.
    pub(super) unsent: Responses,
    tail: BytesMut,
    responses: mpsc::Sender<Responses>,
}

impl BidiStream {
    /// Waits for requests, and returns those that have arrived. Returns none once the client has sent its
    /// last one. If the future is dropped before it is ready, nothing is lost.
    pub(super) async fn requests<T: Message>(&mut self) -> Result<Vec<T>, Error> {
        let mut requests = Vec::new();
        match &mut self.requests {
            Requests::Grpc(body, reader) => {
                let mut bytes = 0;
                poll_fn(|cx| {
                    while requests.len() < AT_ONCE && bytes < SMALL_BODY_BYTES {
                        match reader.poll_message(cx, body)? {
                            Poll::Ready(Some(RequestMessage { data, .. })) => {
                                bytes += data.len();
                                requests.push(Format::Grpc.decode(data)?);
                            }
                            Poll::Pending if requests.is_empty() => return Poll::Pending,
                            Poll::Pending | Poll::Ready(None) => break,
                        }
                    }
                    Poll::Ready(Ok::<_, Error>(()))
                })
                .await?;
            }
            Requests::Json(body, budget) => {
                let Some(RequestMessage { data, .. }) = body.as_ref() else { return Ok(requests) };
                let _decoded = budget.fit(None, request_size::of_json(data)?).await?;
                let mut data = body.take().unwrap_or_default().data;
                while let Some((request, length)) = json::first(&data)? {
                    requests.push(request);
                    data = data.slice(length..);
                }
                if !data.trim_ascii().is_empty() {
                    return Err(Error::new(Code::InvalidArgument, "the body ends within a document"));
                }
            }
        }
        Ok(requests)
    }

    /// Adds a response, which leaves with the next flush.
    pub(super) fn push(&mut self, message: &impl Message) {
        match self.requests {
            Requests::Grpc(..) => self.push_with(message, Vec::new()),
            Requests::Json(..) => self.tail.extend_from_slice(&json::to_stream_line(message)),
        }
    }

    /// Adds a response in gRPC, with further fields that are encoded already.
    pub(super) fn push_with(&mut self, head: &impl Message, fields: Vec<Bytes>) {
        let length = head.encoded_len() + fields.iter().map(Bytes::len).sum::<usize>();
        self.tail.reserve(HEADROOM);
        push_prefixed(&mut self.tail, head, length);
        for field in fields {
            if field.len() < MIN_SHARED_BYTES {
                self.tail.extend_from_slice(&field);
            } else {
                self.unsent.data.push(self.tail.split().freeze());
                self.unsent.data.push(field);
            }
        }
    }

    /// Hands the responses to the connection, and waits until it has sent them.
    pub(super) async fn flush(&mut self) {
        self.unsent.data.push(std::mem::take(&mut self.tail).freeze());
        let responses = std::mem::take(&mut self.unsent);
        if responses.data.has_remaining() {
            // The receiver lives as long as the call. It polls the call again once it needs more.
            let _ = self.responses.send(responses).await;
            let _ = self.responses.reserve().await;
        }
    }
}

/// A stream as its connection sees it. The call works only while [`RunningStream::next`] is polled, so a
/// client that does not read holds it up.
pub(super) struct RunningStream {
    /// `None` once the call has ended.
    work: Option<CallFuture<'static, ()>>,
    outcome: Result<(), Error>,
    responses: mpsc::Receiver<Responses>,
}

impl RunningStream {
    /// Begins a call.
    pub(super) fn begin(
        requests: Requests,
        call: impl FnOnce(BidiStream) -> CallFuture<'static, ()>,
    ) -> RunningStream {
        let (sender, responses) = mpsc::channel(1);
        let (unsent, tail) = Default::default();
        let work = call(BidiStream { requests, unsent, tail, responses: sender });
        RunningStream { work: Some(work), outcome: Ok(()), responses }
    }

    /// Returns the next responses, or `None` after the last ones.
    pub(super) async fn next(&mut self) -> Result<Option<Responses>, Error> {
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
