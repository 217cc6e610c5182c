//! Response bodies. A body is a buffer, which may hold reserved memory, or a stream.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::Stream;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use hyper::header::{CONNECTION, CONTENT_DISPOSITION, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use raft_common::api::rows::push_number;
use tokio::sync::mpsc;

use super::segments::Segments;
use super::timeouts::ConnectionState;
use crate::server::memory_budget::Reservation;

/// How many bytes of a body hyper gets at once. It copies them, and asks for more once most are sent.
const CHUNK_BYTES: usize = 32 << 10;

/// The response of a handler.
pub(crate) type Response = hyper::Response<Body>;

/// A stream failed before its end. The connection is cut, so that the client notices that the data is
/// incomplete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the answer broke off")]
pub(crate) struct StreamAborted;

/// A part of a streaming response.
#[cfg_attr(not(feature = "etcd"), expect(dead_code))]
pub(crate) enum Part {
    Data(Bytes),
    /// gRPC messages, and the memory that is reserved for them.
    Messages(Segments, Option<Reservation>),
    /// The end of the stream.
    Trailers(HeaderMap),
}

/// The source of a stream.
pub(crate) enum StreamSource {
    /// Ends without an error when the sender is dropped.
    Events(mpsc::Receiver<Bytes>),
    Chunks(mpsc::Receiver<Result<Bytes, StreamAborted>>),
    /// Makes each part when the last one is sent.
    LazyStream(LazyStream),
    /// Ends with trailers.
    #[cfg_attr(not(feature = "etcd"), expect(dead_code))]
    Parts(Pin<Box<dyn Stream<Item = Part> + Send>>),
}

/// The next part of a stream and the rest after it, or `None` at the end.
pub(crate) type NextChunk = Option<(Bytes, LazyStream)>;

/// The rest of a stream.
pub(crate) struct LazyStream(pub(crate) Pin<Box<dyn Future<Output = NextChunk> + Send>>);

impl std::fmt::Debug for StreamSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("StreamSource")
    }
}

impl StreamSource {
    /// This part, and the rest after it.
    pub(crate) fn beginning(part: Bytes, rest: Option<LazyStream>) -> StreamSource {
        let rest = rest.unwrap_or_else(|| LazyStream(Box::pin(std::future::ready(None))));
        StreamSource::LazyStream(LazyStream(Box::pin(std::future::ready(Some((part, rest))))))
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Part, StreamAborted>>> {
        let data = match self {
            StreamSource::Events(events) => ready!(events.poll_recv(cx)).map(Ok),
            StreamSource::Chunks(chunks) => ready!(chunks.poll_recv(cx)),
            StreamSource::LazyStream(rest) => ready!(rest.0.as_mut().poll(cx)).map(|(part, after)| {
                *rest = after;
                Ok(part)
            }),
            StreamSource::Parts(parts) => return parts.as_mut().poll_next(cx).map(|part| part.map(Ok)),
        };
        Poll::Ready(data.map(|data| data.map(Part::Data)))
    }
}

/// A response body.
#[derive(Debug, Default)]
pub(crate) struct Body {
    data: Bytes,
    /// Released with the body. A slow client therefore keeps the memory reserved as long as its response
    /// needs it.
    reservation: Option<Reservation>,
    /// If present, it is sent instead of the data.
    stream: Option<StreamSource>,
    /// Held as long as hyper may ask for more of this body.
    responding: Option<Arc<()>>,
    /// The HTTP/1 connection of a stream. It becomes idle when the stream ends.
    connection: Option<Arc<ConnectionState>>,
    /// Returns the trailers that follow the data in HTTP/2.
    trailers: Option<fn() -> HeaderMap>,
}

impl Body {
    /// Returns a stream that ends with trailers.
    #[cfg(feature = "etcd")]
    pub(crate) fn from_parts(parts: Pin<Box<dyn Stream<Item = Part> + Send>>) -> Body {
        Body { stream: Some(StreamSource::Parts(parts)), ..Body::default() }
    }

    /// Adds trailers to a body that is not a stream.
    #[cfg(feature = "etcd")]
    pub(crate) fn with_trailers(self, trailers: fn() -> HeaderMap) -> Body {
        Body { trailers: Some(trailers), ..self }
    }

    pub(super) fn has_trailers(&self) -> bool {
        self.trailers.is_some() || matches!(self.stream, Some(StreamSource::Parts(_)))
    }

    /// Returns the trailers of a body that is not a stream.
    pub(super) fn trailers(&self) -> Option<HeaderMap> {
        self.trailers.map(|trailers| trailers())
    }

    /// Returns the next part of a stream.
    pub(super) fn poll_part(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Part, StreamAborted>>> {
        self.stream.as_mut().map_or(Poll::Ready(None), |stream| stream.poll_next(cx))
    }

    /// Keeps a memory reservation until the body is dropped.
    pub(crate) fn holding(mut self, reservation: Option<Reservation>) -> Body {
        self.reservation = reservation;
        self
    }

    /// Keeps this until the body is dropped.
    pub(super) fn responding(mut self, responding: Option<Arc<()>>) -> Body {
        self.responding = responding;
        self
    }

    /// Makes a stream report its end to this connection.
    pub(super) fn sent_on(mut self, connection: &Arc<ConnectionState>) -> Body {
        self.connection = self.is_stream().then(|| Arc::clone(connection));
        self
    }

    /// Returns the size in bytes, or 0 for a stream.
    pub(crate) fn len(&self) -> usize {
        self.data.len()
    }

    /// Returns the data and the memory reserved for it. `None` for a stream.
    pub(crate) fn into_data(self) -> Option<(Bytes, Option<Reservation>)> {
        self.stream.is_none().then_some((self.data, self.reservation))
    }

    /// Whether this is a stream, whose size is unknown.
    pub(crate) fn is_stream(&self) -> bool {
        self.stream.is_some()
    }
}

impl<T: Into<Bytes>> From<T> for Body {
    fn from(data: T) -> Body {
        Body { data: data.into(), ..Body::default() }
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = StreamAborted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StreamAborted>>> {
        if let Some(stream) = &mut self.stream {
            let next = stream.poll_next(cx);
            if let (Poll::Ready(None), Some(connection)) = (&next, &self.connection) {
                connection.response_ready(0);
            }
            return next.map_ok(|part| match part {
                Part::Data(data) => Frame::data(data),
                Part::Messages(data, _) => Frame::data(data.into_bytes()),
                Part::Trailers(trailers) => Frame::trailers(trailers),
            });
        }
        let size = self.data.len().min(CHUNK_BYTES);
        let data = self.data.split_to(size);
        Poll::Ready((!data.is_empty()).then(|| Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.data.is_empty() && !self.is_stream()
    }

    fn size_hint(&self) -> SizeHint {
        match self.stream {
            Some(_) => SizeHint::default(),
            None => SizeHint::with_exact(self.data.len() as u64),
        }
    }
}

/// Returns 200 with a body of this media type.
pub(crate) fn ok(media_type: &'static str, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

/// Returns 200 with JSON.
pub(crate) fn json(body: impl Into<Body>) -> Response {
    ok("application/json", body)
}

/// The revision of a key as an entity tag, for `If-Match`.
pub(crate) fn etag(revision: u64) -> HeaderValue {
    let mut tag = Vec::with_capacity(24);
    tag.push(b'"');
    push_number(&mut tag, revision);
    tag.push(b'"');
    HeaderValue::try_from(tag).expect("a number in quotes")
}

/// Returns 200 with a stream of events.
pub(crate) fn events(events: StreamSource) -> Response {
    closing(live("text/event-stream", events))
}

/// Returns 200 with a stream whose parts must reach the client at once.
pub(crate) fn live(media_type: &'static str, parts: StreamSource) -> Response {
    let mut response = stream(media_type, parts);
    // Otherwise nginx keeps the parts until it has several kilobytes of them.
    let name = HeaderName::from_static("x-accel-buffering");
    response.headers_mut().insert(name, HeaderValue::from_static("no"));
    response
}

/// Returns 200 with a file, sent in chunks, and a name to save it under.
pub(crate) fn file(name: &str, chunks: mpsc::Receiver<Result<Bytes, StreamAborted>>) -> Response {
    let mut response = closing(stream("application/octet-stream", StreamSource::Chunks(chunks)));
    if let Ok(disposition) = HeaderValue::from_str(&format!("attachment; filename=\"{name}\"")) {
        response.headers_mut().insert(CONTENT_DISPOSITION, disposition);
    }
    response
}

fn stream(media_type: &'static str, stream: StreamSource) -> Response {
    ok(media_type, Body { stream: Some(stream), ..Body::default() })
}

/// Closes the connection after a response, so that clients that read until then see the end of its stream.
fn closing(mut response: Response) -> Response {
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}
