//! Sends a response on an HTTP/2 stream. The next part is produced only after `h2` has written the last one,
//! so a client that does not read applies backpressure.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Buf;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use hyper::StatusCode;
use hyper::header::{CONNECTION, CONTENT_LENGTH, DATE};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::RefuseStream;
use crate::server::http::date;
use crate::server::http::response::{Body, Part, Response};
use crate::server::http::segments::Segments;
use crate::server::http::timeouts::{WRITE_STALL_TIMEOUT, response_timeout};
use crate::server::memory_budget::Reservation;

/// How often the progress of a part is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// `h2` accepts less than 2 GiB at once.
const MAX_CHUNK_BYTES: usize = 1 << 30;

/// Data that `h2` writes. It reports the progress.
pub(super) struct Chunk {
    data: Segments,
    progress: Arc<Progress>,
}

#[derive(Default)]
struct Progress {
    written: AtomicUsize,
    /// Notified when the chunk is written, or its stream is reset.
    done: Notify,
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.data.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.data.chunk()
    }

    fn advance(&mut self, count: usize) {
        self.data.advance(count);
        self.progress.written.fetch_add(count, Ordering::Relaxed);
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.progress.done.notify_one();
    }
}

/// Sends a response. Returns once it is written or the stream is reset.
pub(super) async fn response(mut respond: SendResponse<Chunk>, response: Response, has_body: bool) {
    let (mut head, body) = response.into_parts();
    if head.extensions.get::<RefuseStream>().is_some() {
        return respond.send_reset(Reason::REFUSED_STREAM);
    }
    head.headers.remove(CONNECTION);
    // gRPC clients need neither header, and each costs time.
    if !body.has_trailers() {
        head.headers.insert(DATE, date::now());
        let may_have_body = !matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
        if may_have_body && !body.is_stream() {
            head.headers.insert(CONTENT_LENGTH, body.len().into());
        }
    }
    let is_end = !has_body || (body.len() == 0 && !body.is_stream() && !body.has_trailers());
    let sent = match respond.send_response(hyper::Response::from_parts(head, ()), is_end) {
        Ok(mut stream) if !is_end => send_body(&mut stream, body).await,
        sent => sent.map(drop),
    };
    if let Err(error) = sent {
        tracing::trace!(%error, "an HTTP/2 response was not sent completely");
        // Unlike REFUSED_STREAM, this says nothing about the outcome of a write.
        respond.send_reset(Reason::INTERNAL_ERROR);
    }
}

async fn send_body(stream: &mut SendStream<Chunk>, mut body: Body) -> Result<(), h2::Error> {
    if !body.is_stream() {
        let trailers = body.trailers();
        let (mut data, _reservation) = body.into_data().unwrap_or_default();
        while data.len() > MAX_CHUNK_BYTES {
            let progress = queue(stream, data.split_to(MAX_CHUNK_BYTES).into(), false)?;
            wait_until_written(&progress, MAX_CHUNK_BYTES, || true).await?;
        }
        let length = data.len();
        let progress = queue(stream, data.into(), trailers.is_none())?;
        trailers.map(|trailers| stream.send_trailers(trailers)).transpose()?;
        return wait_until_written(&progress, length, || true).await;
    }
    loop {
        let part = poll_fn(|cx| match stream.poll_reset(cx) {
            std::task::Poll::Ready(reset) => Err(reset.map_or_else(|error| error, h2::Error::from)).into(),
            std::task::Poll::Pending => body.poll_part(cx).map(Ok),
        });
        let (data, reservation, may_pause) = match part.await? {
            Some(Ok(Part::Data(data))) => (data.into(), None, false),
            Some(Ok(Part::Messages(data, reservation))) => (data, reservation, true),
            Some(Ok(Part::Trailers(trailers))) => return stream.send_trailers(trailers),
            Some(Err(_)) => return Err(Reason::INTERNAL_ERROR.into()),
            None => return queue(stream, Segments::default(), true).map(drop),
        };
        let length = data.remaining();
        let progress = queue(stream, data, false)?;
        // A gRPC stream may stay paused, unless others need its memory.
        let is_timed = || !may_pause || reservation.as_ref().is_some_and(Reservation::is_budget_exhausted);
        wait_until_written(&progress, length, is_timed).await?;
    }
}

fn queue(stream: &mut SendStream<Chunk>, data: Segments, is_end: bool) -> Result<Arc<Progress>, h2::Error> {
    let progress = Arc::<Progress>::default();
    stream.send_data(Chunk { data, progress: Arc::clone(&progress) }, is_end)?;
    Ok(progress)
}

/// Fails if the client reads too slowly while `is_timed`. The limits are those of HTTP/1.1.
async fn wait_until_written(
    progress: &Progress,
    length: usize,
    is_timed: impl Fn() -> bool,
) -> Result<(), h2::Error> {
    let mut written = 0;
    let mut waited = Duration::ZERO;
    let mut stalled = Duration::ZERO;
    while timeout(CHECK_INTERVAL, progress.done.notified()).await.is_err() {
        let before = std::mem::replace(&mut written, progress.written.load(Ordering::Relaxed));
        waited += CHECK_INTERVAL;
        stalled = if written > before { Duration::ZERO } else { stalled + CHECK_INTERVAL };
        if (stalled >= WRITE_STALL_TIMEOUT || waited >= response_timeout(length)) && is_timed() {
            return Err(Reason::INTERNAL_ERROR.into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stalled_part_times_out_only_while_it_is_timed() {
        let progress = Progress::default();
        let start = Instant::now();
        assert!(wait_until_written(&progress, 1, || true).await.is_err());
        assert_eq!(start.elapsed(), WRITE_STALL_TIMEOUT);
        let paused = wait_until_written(&progress, 1, || false);
        assert!(timeout(100 * WRITE_STALL_TIMEOUT, paused).await.is_err());
    }
}
