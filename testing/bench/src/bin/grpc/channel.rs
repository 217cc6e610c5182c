//! A minimal gRPC client. A general-purpose one needs more CPU time for a read than raft-server does, so the
//! benchmark would measure the client.
//!
//! It does not decode the headers of responses. A call has succeeded if it ends after a message.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::{Poll, Waker};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::task::{spawn_local, yield_now};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
/// END_STREAM, and for SETTINGS and PING, ACK.
const END: u8 = 1;
const END_HEADERS: u8 = 4;

const MAX_FRAME_BYTES: usize = 16_384;
const INITIAL_WINDOW: i64 = 65_535;
/// This client's windows. It takes every message at once.
const WINDOW: u32 = 1 << 30;

/// A connection. Clones share it.
#[derive(Clone)]
pub(crate) struct Channel(Rc<RefCell<Shared>>);

#[derive(Default)]
struct Shared {
    authority: String,
    out: Vec<u8>,
    /// The names and values in the server's table of headers, oldest first.
    table: Vec<(&'static str, String)>,
    /// The headers for each path, as long as that table does not change.
    heads: Vec<(&'static str, Vec<u8>)>,
    streams: BTreeMap<u32, State>,
    opened: u32,
    /// How much the server accepts in all, and on a new stream.
    window: i64,
    first_window: i64,
    received: u32,
    writer: Option<Waker>,
    /// The calls that wait for a window.
    senders: Vec<Waker>,
    is_closed: bool,
}

#[derive(Default)]
struct State {
    data: Vec<u8>,
    has_ended: bool,
    reader: Option<Waker>,
    /// The window of the stream is the first one plus this.
    credit: i64,
    received: u32,
}

/// A call. Dropping it cancels the call.
pub(crate) struct Stream {
    channel: Channel,
    id: u32,
}

impl Channel {
    pub(crate) async fn open(address: SocketAddr) -> io::Result<Channel> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let mut shared = Shared {
            authority: address.to_string(),
            out: b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            window: INITIAL_WINDOW,
            first_window: INITIAL_WINDOW,
            ..Shared::default()
        };
        shared.push(SETTINGS, 0, 0, &[&[0, 4], &WINDOW.to_be_bytes()]);
        shared.push(WINDOW_UPDATE, 0, 0, &[&WINDOW.to_be_bytes()]);
        let channel = Channel(Rc::new(RefCell::new(shared)));
        let (reading, writing) = socket.into_split();
        spawn_local(channel.clone().write(writing));
        spawn_local(channel.clone().read(reading));
        Ok(channel)
    }

    /// Sends everything that the calls have added since the last write.
    async fn write(self, mut socket: OwnedWriteHalf) -> io::Result<()> {
        let mut sending = Vec::new();
        loop {
            poll_fn(|cx| {
                let mut shared = self.0.borrow_mut();
                if shared.out.is_empty() {
                    shared.writer = Some(cx.waker().clone());
                    return Poll::Pending;
                }
                sending.clear();
                std::mem::swap(&mut sending, &mut shared.out);
                Poll::Ready(())
            })
            .await;
            socket.write_all(&sending).await?;
        }
    }

    async fn read(self, mut socket: OwnedReadHalf) {
        let mut read = Vec::with_capacity(256 << 10);
        while socket.read_buf(&mut read).await.is_ok_and(|count| count > 0) {
            let mut rest = &read[..];
            while let Some((head, after)) = rest.split_first_chunk::<9>()
                && let Some((payload, after)) = after.split_at_checked(number(&head[..3]) as usize)
            {
                self.0.borrow_mut().receive(head[3], head[4], number(&head[5..]), payload);
                rest = after;
            }
            let taken = read.drain(..read.len() - rest.len()).len();
            if taken > MAX_FRAME_BYTES * 4 {
                // Let the calls read a burst while it is still in the CPU cache.
                yield_now().await;
            }
        }
        let shared = &mut *self.0.borrow_mut();
        shared.is_closed = true;
        let readers = shared.streams.values_mut().filter_map(|stream| stream.reader.take());
        readers.chain(shared.senders.drain(..)).for_each(Waker::wake);
    }

    /// Begins a call.
    pub(crate) fn begin(&self, path: &'static str) -> Stream {
        let mut shared = self.0.borrow_mut();
        let id = 2 * shared.opened + 1;
        shared.opened += 1;
        shared.streams.insert(id, State::default());
        let head = shared.head(path);
        shared.push(HEADERS, END_HEADERS, id, &[&head]);
        Stream { channel: self.clone(), id }
    }

    /// Makes a call with one request, and returns what `read` finds in its response.
    pub(crate) async fn call<T>(
        &self,
        path: &'static str,
        request: &[u8],
        read: impl Fn(&[u8]) -> T,
    ) -> Result<T, String> {
        let stream = self.begin(path);
        stream.send(request, true).await;
        let mut found = None;
        while stream.receive(|response| found = Some(read(response))).await {}
        found.ok_or_else(|| if self.0.borrow().is_closed { "closed" } else { "refused" }.to_owned())
    }
}

impl Shared {
    fn push(&mut self, kind: u8, flags: u8, stream: u32, parts: &[&[u8]]) {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        self.out.extend_from_slice(&(length as u32).to_be_bytes()[1..]);
        self.out.extend([kind, flags]);
        self.out.extend(stream.to_be_bytes());
        parts.iter().for_each(|part| self.out.extend_from_slice(part));
        self.writer.take().into_iter().for_each(Waker::wake);
    }

    /// Encodes the headers of a call. As with other clients, a header that was sent before takes one byte.
    fn head(&mut self, path: &'static str) -> Vec<u8> {
        if let Some((_, head)) = self.heads.iter().find(|(known, _)| *known == path) {
            return head.clone();
        }
        let known = self.table.len();
        // `:method: POST` and `:scheme: http`.
        let mut head = vec![0x83, 0x86];
        let authority = self.authority.clone();
        let fields = [
            (":path", path),
            (":authority", &authority),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
        ];
        for (name, value) in fields {
            if let Some(age) = self.table.iter().rev().position(|known| known.0 == name && known.1 == value) {
                head.push(0x80 + 62 + age as u8);
                continue;
            }
            head.push(0x40);
            for text in [name, value] {
                head.push(text.len() as u8);
                head.extend_from_slice(text.as_bytes());
            }
            self.table.push((name, value.to_owned()));
        }
        if self.table.len() == known {
            self.heads.push((path, head.clone()));
        } else {
            self.heads.clear();
        }
        head
    }

    fn receive(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) {
        match kind {
            DATA | HEADERS | RST_STREAM => return self.receive_response(kind, flags, id, payload),
            PING if flags & END == 0 => return self.push(PING, END, 0, &[payload]),
            SETTINGS if flags & END == 0 => {
                if let Some(setting) = payload.chunks(6).rfind(|setting| setting.starts_with(&[0, 4])) {
                    self.first_window = number(&setting[2..]).into();
                }
                self.push(SETTINGS, END, 0, &[]);
            }
            WINDOW_UPDATE => match self.streams.get_mut(&id) {
                Some(stream) => stream.credit += i64::from(number(payload)),
                None if id == 0 => self.window += i64::from(number(payload)),
                None => {}
            },
            _ => {}
        }
        self.senders.drain(..).for_each(Waker::wake);
    }

    fn receive_response(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) {
        let data = if kind == DATA { payload } else { &[] };
        self.received += data.len() as u32;
        let mut used = [(0, take_if_half(&mut self.received)), (id, 0)];
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.data.extend_from_slice(data);
            stream.received += data.len() as u32;
            used[1].1 = take_if_half(&mut stream.received);
            stream.has_ended |= kind == RST_STREAM || flags & END != 0;
            if stream.has_ended || !data.is_empty() {
                stream.reader.take().into_iter().for_each(Waker::wake);
            }
        }
        for (id, used) in used.into_iter().filter(|(_, used)| *used > 0) {
            self.push(WINDOW_UPDATE, 0, id, &[&used.to_be_bytes()]);
        }
    }
}

impl Stream {
    /// Sends a message as soon as the server's windows allow it.
    pub(crate) async fn send(&self, message: &[u8], is_last: bool) {
        let whole = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
        let mut rest = &whole[..];
        poll_fn(|cx| {
            let shared = &mut *self.channel.0.borrow_mut();
            while !rest.is_empty() && !shared.is_closed {
                let stream = shared.streams.entry(self.id).or_default();
                let window = shared.window.min(shared.first_window + stream.credit);
                let length = rest.len().min(MAX_FRAME_BYTES).min(window.max(0) as usize);
                if length == 0 {
                    shared.senders.push(cx.waker().clone());
                    return Poll::Pending;
                }
                stream.credit -= length as i64;
                shared.window -= length as i64;
                let flags = if is_last && length == rest.len() { END } else { 0 };
                shared.push(DATA, flags, self.id, &[&rest[..length]]);
                rest = &rest[length..];
            }
            Poll::Ready(())
        })
        .await;
    }

    /// Waits for messages, and passes each to `read`. Returns whether more may follow.
    pub(crate) async fn receive(&self, mut read: impl FnMut(&[u8])) -> bool {
        poll_fn(|cx| {
            let shared = &mut *self.channel.0.borrow_mut();
            let stream = shared.streams.entry(self.id).or_default();
            let mut rest = &stream.data[..];
            while let Some((prefix, after)) = rest.split_first_chunk::<5>()
                && let Some((message, after)) = after.split_at_checked(number(&prefix[1..]) as usize)
            {
                read(message);
                rest = after;
            }
            let taken = stream.data.len() - rest.len();
            stream.data.drain(..taken);
            let has_ended = stream.has_ended || shared.is_closed;
            if has_ended || taken > 0 {
                return Poll::Ready(!has_ended);
            }
            stream.reader = Some(cx.waker().clone());
            Poll::Pending
        })
        .await
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let mut shared = self.channel.0.borrow_mut();
        if shared.streams.remove(&self.id).is_some_and(|stream| !stream.has_ended) {
            // CANCEL.
            shared.push(RST_STREAM, 0, self.id, &[&8_u32.to_be_bytes()]);
        }
    }
}

fn number(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |number, byte| number << 8 | u32::from(*byte))
}

/// Returns how much of a window to give back: nothing until half of it is used.
fn take_if_half(received: &mut u32) -> u32 {
    if *received >= WINDOW / 2 { std::mem::take(received) } else { 0 }
}
