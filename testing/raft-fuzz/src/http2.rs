//! The target `http2`: a client sends any frames, and the server answers some of its streams.
//!
//! - No frames make the server panic, or keep headers beyond their limit.
//! - The server sends whole frames of at most 16,384 bytes, and answers only streams that are open.
//! - It never sends more data than the client's windows allow.
//! - Once the windows allow it, each response arrives whole and in order.

use std::collections::BTreeMap;

use raft_node::fuzzing::Http2;

use crate::chunks::{Chunk, Chunks};

/// A chunk of this kind answers a stream. The lower kinds are those of frames.
pub const RESPONSE: u8 = 11;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
/// The flag of the last frame of a stream, and of an acknowledgement.
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

const HEAD_BYTES: usize = 2000;
const INITIAL_WINDOW: i64 = 65_535;
/// The maximum length of a response.
const MAX_RESPONSE_BYTES: usize = 80_000;

/// An open stream, as the client sees it.
struct Stream {
    window: i64,
    /// The length of the server's response, once it has begun.
    answer: Option<usize>,
    has_head: bool,
    received: usize,
}

/// A server, and what its client knows.
struct Client {
    server: Http2,
    streams: BTreeMap<u32, Stream>,
    window: i64,
    first_window: i64,
    /// Whether the headers of a request continue in the next frame.
    is_within_headers: bool,
}

/// Runs the target. A chunk has the flags, the stream and the payload of a frame. In that of a response, the
/// flags choose the length.
pub fn run(input: &[u8]) {
    let mut client = Client {
        server: Http2::new(HEAD_BYTES),
        streams: BTreeMap::new(),
        window: INITIAL_WINDOW,
        first_window: INITIAL_WINDOW,
        is_within_headers: false,
    };
    for Chunk { kind, data } in Chunks::of(input) {
        let [flags, stream, payload @ ..] = data else { continue };
        let stream = u32::from(*stream);
        match kind % (RESPONSE + 1) {
            RESPONSE => {
                client.request_response(stream, usize::from(*flags).pow(2) * MAX_RESPONSE_BYTES / 255 / 255)
            }
            kind if client.send(kind, *flags, stream, payload).is_err() => return,
            _ => {}
        }
        client.read();
    }
    if !client.is_within_headers {
        client.read_all_responses();
    }
}

/// The byte at a position of a response.
fn byte_at(position: usize) -> u8 {
    (position % 251) as u8
}

fn number(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |number, byte| number << 8 | u32::from(*byte))
}

impl Client {
    fn request_response(&mut self, id: u32, length: usize) {
        if let Some(stream) = self.streams.get_mut(&id).filter(|stream| stream.answer.is_none()) {
            stream.answer = Some(length);
            self.server.answer(id, (0..length).map(byte_at).collect());
        }
    }

    /// Sends a frame, and notes what it allows the server.
    fn send(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) -> Result<(), &'static str> {
        let length = (payload.len() as u32).to_be_bytes();
        let frame = [&length[1..], &[kind, flags], &id.to_be_bytes(), payload].concat();
        if let Some(head_bytes) = self.server.receive(&frame)? {
            assert!(head_bytes <= HEAD_BYTES, "headers of {head_bytes} bytes were accepted");
            let stream = Stream { window: self.first_window, answer: None, has_head: false, received: 0 };
            assert!(self.streams.insert(id, stream).is_none(), "stream {id} was opened twice");
        }
        match kind {
            HEADERS | CONTINUATION => self.is_within_headers = flags & END_HEADERS == 0,
            RST_STREAM => drop(self.streams.remove(&id)),
            SETTINGS if flags & END_STREAM == 0 => {
                for setting in payload.chunks(6).filter(|setting| setting[..2] == [0, 4]) {
                    let window = i64::from(number(&setting[2..]));
                    let change = window - std::mem::replace(&mut self.first_window, window);
                    self.streams.values_mut().for_each(|stream| stream.window += change);
                }
            }
            WINDOW_UPDATE => {
                let by = i64::from(number(payload) & (u32::MAX >> 1));
                match self.streams.get_mut(&id) {
                    Some(stream) => stream.window += by,
                    None if id == 0 => self.window += by,
                    None => {}
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks all frames that the server can send now.
    fn read(&mut self) {
        while let sent = self.server.sent()
            && !sent.is_empty()
        {
            let mut rest = &sent[..];
            while !rest.is_empty() {
                let (head, after) = rest.split_at(9);
                let (payload, after) = after.split_at(number(&head[..3]) as usize);
                assert!(payload.len() <= 16_384, "a frame has {} bytes", payload.len());
                self.check(head[3], head[4], number(&head[5..]), payload);
                rest = after;
            }
        }
    }

    fn check(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) {
        if kind == RST_STREAM {
            self.streams.remove(&id);
        }
        if kind != DATA && kind != HEADERS {
            return;
        }
        let stream = self.streams.get_mut(&id).expect("only open streams are answered");
        if kind == DATA {
            stream.window -= payload.len() as i64;
            self.window -= payload.len() as i64;
            assert!(stream.window >= 0 && self.window >= 0, "stream {id} has exceeded a window");
            assert!(stream.has_head, "stream {id} has data before its headers");
            let expected = (stream.received..).map(byte_at).take(payload.len());
            assert!(expected.eq(payload.iter().copied()), "stream {id} has other data");
            stream.received += payload.len();
        }
        stream.has_head = true;
        if flags & END_STREAM != 0 {
            assert_eq!(Some(stream.received), stream.answer, "stream {id} has ended early");
            self.streams.remove(&id);
        }
    }

    /// Widens the windows until all responses have arrived.
    fn read_all_responses(&mut self) {
        let widen = |client: &mut Client, id, window: i64| {
            let by = (MAX_RESPONSE_BYTES as i64 - window).min(i32::MAX.into());
            if by > 0 {
                client.send(WINDOW_UPDATE, 0, id, &(by as u32).to_be_bytes()).expect("a valid frame");
                client.read();
            }
            by > 0
        };
        while let Some((&id, stream)) = self.streams.iter().find(|(_, stream)| stream.answer.is_some()) {
            let window = stream.window;
            let has_grown = widen(self, id, window) | widen(self, 0, self.window);
            assert!(has_grown, "the answer on stream {id} waits although the windows allow it");
        }
    }
}
