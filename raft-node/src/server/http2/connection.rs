//! Keeps the streams of a connection, and sends as much as the client's windows allow.
//!
//! The server's own windows never hold a client back. The caller limits the memory of requests instead, and
//! reads nothing while [`Connection::is_full`].

use std::collections::{BTreeMap, VecDeque};

use bytes::{Buf as _, Bytes};

use super::fields::{Decoder, Fields, NO_TABLE, TOO_LARGE};
use super::frame::{
    ACK, CONTINUATION, DATA, END_HEADERS, END_STREAM, Frame, GOAWAY, HEADERS, LONGEST, PING, PUSH_PROMISE,
    RST_STREAM, Reason, SETTINGS, Violation, WINDOW_UPDATE, push_data, without_top_bit,
};
use super::unsent::Unsent;

/// What a client sends before its first frame.
pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The most open streams of a connection. Some clients open one for each watch or lease.
pub(super) const MOST_STREAMS: usize = 16_384;
/// The server's windows, of the connection and of each stream. The longest request fits.
pub(super) const WINDOW: u32 = 32 << 20;
/// The size of all windows until the other side changes them.
const FIRST_WINDOW: u32 = 65_535;
const LARGEST_WINDOW: i64 = i32::MAX as i64;
/// About how many bytes are sent at once.
const SENT_AT_ONCE: usize = 256 << 10;

const MAX_CONCURRENT_STREAMS: u16 = 3;
const INITIAL_WINDOW_SIZE: u16 = 4;
const MAX_HEADER_LIST_SIZE: u16 = 6;

const OVERFLOW: Violation = Violation(Reason::FlowControl, "a window is too large");

/// What a frame means for a request. `is_last` says that the request ends with it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Event<'a> {
    /// A stream was opened. [`Connection::fields`] has its headers.
    Opened {
        stream: u32,
        is_last: bool,
    },
    Data {
        stream: u32,
        data: &'a [u8],
        is_last: bool,
    },
}

#[derive(Debug)]
struct Stream<T> {
    state: T,
    /// How much the client accepts. A setting can make this negative.
    window: i64,
    /// How much has arrived since the last WINDOW_UPDATE.
    received: u32,
    is_receiving: bool,
    /// Whether the answer's headers are sent.
    has_head: bool,
    unsent: Unsent,
    /// What ends the stream after `unsent`.
    trailers: Option<Bytes>,
    /// Whether the stream is in [`Connection::waiting`].
    is_waiting: bool,
}

/// A connection. Each stream has a `T`, which is dropped when either side ends the stream.
#[derive(Debug)]
pub(crate) struct Connection<T> {
    /// The bytes to send. The caller takes them.
    pub(crate) out: Unsent,
    /// The streams that have sent all their data and are not ended. The caller empties it.
    pub(crate) drained: Vec<u32>,
    /// Boxed, because the map moves its values whenever a stream begins or ends.
    streams: BTreeMap<u32, Box<Stream<T>>>,
    /// The highest stream that the client has opened.
    highest: u32,
    /// After GOAWAY, the highest stream that is served.
    last_served: Option<u32>,
    decoder: Decoder,
    /// The most bytes of a request's headers.
    head_bytes: usize,
    /// Headers that continue in the next frame: their stream, whether they end it, and their beginning.
    continued: Option<(u32, bool, Vec<u8>)>,
    has_sent_headers: bool,
    /// How much the client accepts in all, and on a new stream.
    window: i64,
    first_window: i64,
    /// How much has arrived since the last WINDOW_UPDATE.
    received: u32,
    /// The streams that wait for their turn to send.
    waiting: VecDeque<u32>,
}

impl<T: Default> Connection<T> {
    /// Begins a connection, on which the headers of a request may have `head_bytes`.
    pub(crate) fn new(head_bytes: usize) -> Connection<T> {
        let mut settings = Vec::new();
        for (id, value) in [
            (MAX_CONCURRENT_STREAMS, MOST_STREAMS as u32),
            (INITIAL_WINDOW_SIZE, WINDOW),
            (MAX_HEADER_LIST_SIZE, head_bytes as u32),
        ] {
            settings.extend(id.to_be_bytes());
            settings.extend(value.to_be_bytes());
        }
        let mut out = Unsent::default();
        Frame { kind: SETTINGS, flags: 0, stream: 0, payload: &settings }.push(&mut out);
        push_number(&mut out, WINDOW_UPDATE, 0, WINDOW - FIRST_WINDOW);
        Connection {
            out,
            drained: Vec::new(),
            streams: BTreeMap::new(),
            highest: 0,
            last_served: None,
            decoder: Decoder::new(head_bytes),
            head_bytes,
            continued: None,
            has_sent_headers: false,
            window: FIRST_WINDOW.into(),
            first_window: FIRST_WINDOW.into(),
            received: 0,
            waiting: VecDeque::new(),
        }
    }

    /// Returns the headers of the stream that was opened last.
    pub(crate) fn fields(&self) -> &Fields {
        &self.decoder.fields
    }

    /// Returns the state of a stream, unless that has ended.
    pub(crate) fn state(&mut self, stream: u32) -> Option<&mut T> {
        self.streams.get_mut(&stream).map(|stream| &mut stream.state)
    }

    /// Returns the open streams.
    pub(crate) fn streams(&self) -> impl Iterator<Item = (u32, &T)> {
        self.streams.iter().map(|(id, stream)| (*id, &stream.state))
    }

    /// Whether no stream is open.
    pub(crate) fn is_idle(&self) -> bool {
        self.streams.is_empty()
    }

    /// Whether [`Connection::out`] should be sent before more is added.
    pub(crate) fn is_full(&self) -> bool {
        self.out.held() >= SENT_AT_ONCE
    }

    /// Handles a frame.
    ///
    /// # Errors
    /// If the client has broken a rule. Call [`Connection::go_away`] then, and close the connection.
    pub(crate) fn receive<'a>(&mut self, frame: Frame<'a>) -> Result<Option<Event<'a>>, Violation> {
        let is_continuation = frame.kind == CONTINUATION;
        if self.continued.as_ref().map(|(stream, ..)| *stream) != is_continuation.then_some(frame.stream) {
            return Err(Violation(Reason::Protocol, "the frames of a request's headers are not together"));
        }
        let is_known = frame.stream % 2 == 1 && frame.stream <= self.highest;
        match frame.kind {
            HEADERS if frame.stream % 2 == 1 => return self.receive_headers(frame),
            CONTINUATION => return self.receive_headers(frame),
            DATA if is_known => return self.receive_data(frame),
            RST_STREAM if is_known => {
                frame.fixed::<4>()?;
                self.streams.remove(&frame.stream);
            }
            WINDOW_UPDATE if is_known || frame.stream == 0 => {
                self.widen(frame.stream, without_top_bit(frame.fixed()?))?;
            }
            SETTINGS | PING if frame.stream == 0 && frame.has(ACK) => {}
            SETTINGS if frame.stream == 0 => self.receive_settings(frame.payload)?,
            PING if frame.stream == 0 => {
                Frame { flags: ACK, payload: &frame.fixed::<8>()?, ..frame }.push(&mut self.out);
            }
            HEADERS | DATA | RST_STREAM | WINDOW_UPDATE | SETTINGS | PING | PUSH_PROMISE => {
                return Err(Violation(Reason::Protocol, "a frame is not allowed on its stream"));
            }
            // A client that goes away closes the connection itself. Priorities and extensions may be ignored.
            _ => {}
        }
        Ok(None)
    }

    fn receive_headers(&mut self, frame: Frame<'_>) -> Result<Option<Event<'static>>, Violation> {
        let stream = frame.stream;
        if frame.kind == HEADERS && frame.has(END_HEADERS) {
            self.decoder.decode(frame.content()?)?;
            return Ok(self.open(stream, frame.has(END_STREAM)));
        }
        let (_, is_last, mut block) =
            self.continued.take().unwrap_or((stream, frame.has(END_STREAM), Vec::new()));
        block.extend_from_slice(if frame.kind == HEADERS { frame.content()? } else { frame.payload });
        if block.len() > self.head_bytes {
            return Err(TOO_LARGE);
        }
        if !frame.has(END_HEADERS) {
            self.continued = Some((stream, is_last, block));
            return Ok(None);
        }
        self.decoder.decode(&block)?;
        Ok(self.open(stream, is_last))
    }

    /// Handles the headers of a stream, which were decoded.
    fn open(&mut self, id: u32, is_last: bool) -> Option<Event<'static>> {
        if id <= self.highest {
            // These are trailers, which gRPC's requests do not have.
            self.reset(id, Reason::Protocol);
            return None;
        }
        self.highest = id;
        if self.last_served.is_some() {
            return None;
        }
        if self.streams.len() >= MOST_STREAMS {
            push_number(&mut self.out, RST_STREAM, id, Reason::RefusedStream as u32);
            return None;
        }
        let stream = Stream {
            state: T::default(),
            window: self.first_window,
            received: 0,
            is_receiving: !is_last,
            has_head: false,
            unsent: Unsent::default(),
            trailers: None,
            is_waiting: false,
        };
        self.streams.insert(id, Box::new(stream));
        Some(Event::Opened { stream: id, is_last })
    }

    fn receive_data<'a>(&mut self, frame: Frame<'a>) -> Result<Option<Event<'a>>, Violation> {
        let data = frame.content()?;
        let length = frame.payload.len() as u32;
        count_received(&mut self.out, 0, &mut self.received, length);
        let Some(stream) = self.streams.get_mut(&frame.stream) else { return Ok(None) };
        if !stream.is_receiving {
            self.reset(frame.stream, Reason::StreamClosed);
            return Ok(None);
        }
        let is_last = frame.has(END_STREAM);
        stream.is_receiving = !is_last;
        count_received(&mut self.out, frame.stream, &mut stream.received, length);
        Ok(Some(Event::Data { stream: frame.stream, data, is_last }))
    }

    fn receive_settings(&mut self, payload: &[u8]) -> Result<(), Violation> {
        let (settings, []) = payload.as_chunks::<6>() else {
            return Err(Violation(Reason::FrameSize, "a setting is incomplete"));
        };
        // No other setting matters for a server that sends short frames, and neither pushes nor compresses.
        let window = settings.iter().rfind(|setting| setting[..2] == INITIAL_WINDOW_SIZE.to_be_bytes());
        if let Some(&[_, _, value @ ..]) = window {
            let window = i64::from(u32::from_be_bytes(value));
            if window > LARGEST_WINDOW {
                return Err(OVERFLOW);
            }
            let change = window - std::mem::replace(&mut self.first_window, window);
            for (id, stream) in &mut self.streams {
                stream.window += change;
                stream.wait_in(&mut self.waiting, *id);
            }
        }
        Frame { kind: SETTINGS, flags: ACK, stream: 0, payload: &[] }.push(&mut self.out);
        Ok(())
    }

    fn widen(&mut self, id: u32, by: u32) -> Result<(), Violation> {
        if by == 0 {
            return Err(Violation(Reason::Protocol, "a window grows by 0"));
        }
        let window = match self.streams.get_mut(&id) {
            Some(stream) => {
                stream.wait_in(&mut self.waiting, id);
                &mut stream.window
            }
            None if id == 0 => &mut self.window,
            None => return Ok(()),
        };
        *window += i64::from(by);
        if *window > LARGEST_WINDOW { Err(OVERFLOW) } else { Ok(()) }
    }

    /// Sends a part of an answer. `head` is sent before the first part. `trailers` end the stream. Without
    /// them, the stream appears in [`Connection::drained`] once it can take the next part.
    ///
    /// Head and trailers must fit into one frame together.
    pub(crate) fn send(&mut self, id: u32, head: &[u8], data: Unsent, trailers: Option<Bytes>) {
        let is_full = self.is_full();
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if !std::mem::replace(&mut stream.has_head, true) {
            if let Some(trailers) = trailers.as_ref().filter(|_| !data.has_remaining()) {
                return self.end(id, &[head, trailers].concat());
            }
            push_headers(&mut self.out, &mut self.has_sent_headers, (id, END_HEADERS), head);
        }
        let fits = !is_full && self.waiting.is_empty() && data.remaining() as i64 <= self.window;
        stream.unsent = data;
        stream.trailers = trailers;
        if fits || !stream.unsent.has_remaining() {
            self.send_frame(id);
        } else {
            stream.wait_in(&mut self.waiting, id);
        }
    }

    /// Sends the data that has waited for a window or for room, a frame of each stream in turn.
    pub(crate) fn send_waiting(&mut self) {
        while self.window > 0
            && !self.is_full()
            && let Some(id) = self.waiting.pop_front()
        {
            self.send_frame(id);
        }
    }

    /// Sends the next frame of a stream, and its trailers after the last one.
    fn send_frame(&mut self, id: u32) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        stream.is_waiting = false;
        let length =
            stream.unsent.remaining().min(LONGEST).min(self.window.min(stream.window).max(0) as usize);
        if length > 0 {
            push_data(&mut self.out, id, &mut stream.unsent, length);
            stream.window -= length as i64;
            self.window -= length as i64;
        }
        if stream.unsent.has_remaining() {
            if stream.window > 0 {
                stream.wait_in(&mut self.waiting, id);
            }
        } else if let Some(trailers) = stream.trailers.take() {
            self.end(id, &trailers);
        } else {
            stream.unsent = Unsent::default();
            self.drained.push(id);
        }
    }

    fn end(&mut self, id: u32, trailers: &[u8]) {
        push_headers(&mut self.out, &mut self.has_sent_headers, (id, END_HEADERS | END_STREAM), trailers);
        if self.streams.remove(&id).is_some_and(|stream| stream.is_receiving) {
            // The client need not send the rest of its request (§8.1).
            push_number(&mut self.out, RST_STREAM, id, Reason::NoError as u32);
        }
    }

    /// Ends a stream at once.
    pub(crate) fn reset(&mut self, id: u32, reason: Reason) {
        if self.streams.remove(&id).is_some() {
            push_number(&mut self.out, RST_STREAM, id, reason as u32);
        }
    }

    /// Tells the client that no new streams are served. The client then sends those elsewhere.
    pub(crate) fn go_away(&mut self, reason: Reason, detail: &str) {
        let last = *self.last_served.get_or_insert(self.highest);
        let payload = [&last.to_be_bytes(), &(reason as u32).to_be_bytes(), detail.as_bytes()].concat();
        Frame { kind: GOAWAY, flags: 0, stream: 0, payload: &payload }.push(&mut self.out);
    }
}

impl<T> Stream<T> {
    /// Joins the queue of streams that have something to send.
    fn wait_in(&mut self, waiting: &mut VecDeque<u32>, id: u32) {
        if self.unsent.has_remaining() && !std::mem::replace(&mut self.is_waiting, true) {
            waiting.push_back(id);
        }
    }
}

fn push_headers(out: &mut Unsent, has_sent: &mut bool, (stream, flags): (u32, u8), block: &[u8]) {
    let frame = Frame { kind: HEADERS, flags, stream, payload: block };
    if std::mem::replace(has_sent, true) {
        frame.push(out);
    } else {
        Frame { payload: &[&[NO_TABLE], block].concat(), ..frame }.push(out);
    }
}

/// Appends a frame whose payload is a number.
fn push_number(out: &mut Unsent, kind: u8, stream: u32, number: u32) {
    Frame { kind, flags: 0, stream, payload: &number.to_be_bytes() }.push(out);
}

/// Counts received data, and gives the client its window back once half of it is used.
fn count_received(out: &mut Unsent, stream: u32, received: &mut u32, length: u32) {
    *received += length;
    if *received >= WINDOW / 2 {
        push_number(out, WINDOW_UPDATE, stream, std::mem::take(received));
    }
}
