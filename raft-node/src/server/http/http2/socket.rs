//! The buffers between `h2` and a client's socket.
//!
//! `h2` writes each large frame separately, reads as long as data arrives, and has no timeouts. This module
//! combines the writes, limits the work of one iteration, and closes a connection whose headers stall.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use raft_common::network::tls::Stream;
use raft_fork::sync::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use super::authority;
use crate::server::http::timeouts::ConnectionState;

/// The minimum size of a read. It grows while reads fill the buffer.
const MIN_READ_BYTES: usize = 2 << 10;
/// How much one iteration reads and writes. Then the node's other tasks run.
const MAX_READ_BYTES: usize = 64 << 10;
const MAX_WRITE_BYTES: usize = 256 << 10;

// RFC 9113 §3.4, §4.1, §4.2, §6.2 and §6.10.
const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
const MAX_FRAME_BYTES: usize = 16 << 10;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

pub(super) struct Socket {
    stream: Stream,
    connection: Arc<ConnectionState>,
    input: BytesMut,
    /// Where the next frame to inspect begins, which may be beyond `input`. h2 gets the bytes before it.
    inspected: usize,
    /// Whether the preface, or a header block of several frames, is incomplete.
    expects_headers: bool,
    /// Runs while headers are incomplete.
    head_timer: Option<Pin<Box<Sleep>>>,
    read_size: usize,
    /// How much this iteration has read.
    read_bytes: usize,
    output: Vec<u8>,
    /// How much of `output` is written.
    written: usize,
    /// Whether h2 waits for space in `output`.
    is_write_blocked: bool,
}

impl Socket {
    pub(super) fn new(stream: Stream, read: Bytes, connection: Arc<ConnectionState>) -> Socket {
        Socket {
            stream,
            connection,
            input: read.into(),
            inspected: PREFACE_BYTES,
            expects_headers: true,
            head_timer: None,
            read_size: MIN_READ_BYTES,
            read_bytes: 0,
            output: Vec::new(),
            written: 0,
            is_write_blocked: false,
        }
    }

    pub(super) fn into_stream(self) -> Stream {
        self.stream
    }

    /// Sends what h2 has written, and schedules the next iteration if h2 has more to write.
    pub(super) fn end_iteration(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        self.read_bytes = 0;
        let was_idle = self.output.is_empty();
        let is_sent = self.poll_send(cx)?.is_ready();
        if is_sent && self.is_write_blocked {
            self.is_write_blocked = false;
            cx.waker().wake_by_ref();
        }
        if was_idle && self.output.capacity() > MAX_FRAME_BYTES {
            self.output = Vec::new();
        }
        Ok(())
    }

    /// Ready once everything is sent.
    pub(super) fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.output.is_empty() {
            return Poll::Ready(Ok(()));
        }
        while self.written < self.output.len() {
            let written = Pin::new(&mut self.stream).poll_write(cx, &self.output[self.written..]);
            self.connection.on_write(written.is_ready());
            match ready!(written)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.written += count,
            }
        }
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.connection.on_write(flushed.is_ready());
        ready!(flushed)?;
        self.output.clear();
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            self.inspect_frames();
            let available = self.inspected.min(self.input.len());
            if available > 0 {
                let count = available.min(buf.remaining());
                buf.put_slice(&self.input[..count]);
                self.input.advance(count);
                self.inspected -= count;
                return Poll::Ready(Ok(()));
            }
            if self.read_bytes >= MAX_READ_BYTES {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            if self.input.capacity() - self.input.len() < self.read_size / 2 {
                self.input.reserve(self.read_size);
            }
            match pin!(self.stream.read_buf(&mut self.input)).poll(cx)? {
                Poll::Pending => return self.poll_head_timeout(cx),
                Poll::Ready(0) => return Poll::Ready(Ok(())),
                Poll::Ready(count) => {
                    self.read_size = self.read_size.max(4 * count).min(MAX_READ_BYTES);
                    self.read_bytes += count;
                }
            }
        }
    }

    /// Finds the frame boundaries in the input. A frame with headers is held back until it is complete.
    fn inspect_frames(&mut self) {
        while let Some(rest) = self.input.get_mut(self.inspected..)
            && let Some((&mut [a, b, c, kind, flags, ..], rest)) =
                rest.split_first_chunk_mut::<FRAME_HEADER_BYTES>()
        {
            let length = u32::from_be_bytes([0, a, b, c]) as usize;
            // h2 rejects a longer frame.
            let has_headers = matches!(kind, HEADERS | CONTINUATION) && length <= MAX_FRAME_BYTES;
            if has_headers {
                let Some(payload) = rest.get_mut(..length) else { return };
                let skipped = usize::from(flags & PADDED != 0) + 5 * usize::from(flags & PRIORITY != 0);
                if let Some(block) = payload.get_mut(skipped..).filter(|_| kind == HEADERS) {
                    authority::replace_endpoints(block);
                }
            }
            self.expects_headers = has_headers && flags & END_HEADERS == 0;
            if !self.expects_headers {
                self.head_timer = None;
            }
            self.inspected += FRAME_HEADER_BYTES + length;
        }
    }

    /// Fails once incomplete headers have taken too long. No other frame may follow them, so the whole
    /// connection ends.
    fn poll_head_timeout(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let is_within_headers = matches!(self.input.get(3), Some(&(HEADERS | CONTINUATION)));
        if !self.expects_headers && !is_within_headers {
            return Poll::Pending;
        }
        let bounds = self.connection.bounds();
        let timer = self.head_timer.get_or_insert_with(|| Box::pin(sleep(bounds.head_timeout())));
        ready!(timer.as_mut().poll(cx));
        bounds.head_time.refuse();
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the headers exceeded head-timeout")))
    }
}

/// The socket as h2 uses it. Writes only fill the buffer, which [`Socket::end_iteration`] sends.
pub(super) struct SharedSocket<'a>(pub(super) &'a Mutex<Socket>);

impl AsyncRead for SharedSocket<'_> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.0.lock().poll_read(cx, buf)
    }
}

impl AsyncWrite for SharedSocket<'_> {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let mut socket = self.0.lock();
        let count = buf.len().min(MAX_WRITE_BYTES - socket.output.len());
        if count == 0 {
            socket.is_write_blocked = true;
            return Poll::Pending;
        }
        socket.output.extend_from_slice(&buf[..count]);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
