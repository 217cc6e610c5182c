//! Reads and writes frames (RFC 9113 §4, §6).

use super::unsent::Unsent;

/// The length of a frame's head.
const HEAD: usize = 9;
/// The longest payload that both sides accept without a setting.
pub(super) const LONGEST: usize = 16_384;

pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
pub(super) const RST_STREAM: u8 = 3;
pub(super) const SETTINGS: u8 = 4;
pub(super) const PUSH_PROMISE: u8 = 5;
pub(super) const PING: u8 = 6;
pub(super) const GOAWAY: u8 = 7;
pub(super) const WINDOW_UPDATE: u8 = 8;
pub(super) const CONTINUATION: u8 = 9;

pub(super) const END_STREAM: u8 = 0x1;
pub(super) const ACK: u8 = 0x1;
pub(super) const END_HEADERS: u8 = 0x4;
pub(super) const PADDED: u8 = 0x8;
pub(super) const PRIORITY: u8 = 0x20;

/// Why a stream or a connection ends (RFC 9113 §7).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    NoError = 0,
    Protocol = 1,
    Internal = 2,
    FlowControl = 3,
    StreamClosed = 5,
    FrameSize = 6,
    /// The request had no effect, so clients send it again.
    RefusedStream = 7,
    Compression = 9,
    EnhanceYourCalm = 11,
}

/// The client has broken a rule, which ends the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Violation(pub(crate) Reason, pub(crate) &'static str);

/// A frame that has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Frame<'a> {
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: u32,
    pub(super) payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Takes the first frame from `read`, if all of it has arrived.
    ///
    /// # Errors
    /// If the frame is too long.
    pub(crate) fn take(read: &mut &'a [u8]) -> Result<Option<Frame<'a>>, Violation> {
        let Some((head, rest)) = read.split_first_chunk::<HEAD>() else { return Ok(None) };
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        if length > LONGEST {
            return Err(Violation(Reason::FrameSize, "a frame has more than 16,384 bytes"));
        }
        let Some((payload, rest)) = rest.split_at_checked(length) else { return Ok(None) };
        *read = rest;
        let stream = without_top_bit([head[5], head[6], head[7], head[8]]);
        Ok(Some(Frame { kind: head[3], flags: head[4], stream, payload }))
    }

    pub(super) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// Returns the payload of DATA or HEADERS, without padding and priority.
    pub(super) fn content(&self) -> Result<&'a [u8], Violation> {
        let too_short = Violation(Reason::Protocol, "a frame is shorter than its padding");
        let (padding, rest) = match self.has(PADDED) {
            true => self.payload.split_first().map(|(padding, rest)| (*padding, rest)).ok_or(too_short)?,
            false => (0, self.payload),
        };
        let start = if self.kind == HEADERS && self.has(PRIORITY) { 5 } else { 0 };
        rest.len().checked_sub(padding.into()).and_then(|end| rest.get(start..end)).ok_or(too_short)
    }

    /// Returns a payload of a fixed length.
    pub(super) fn fixed<const N: usize>(&self) -> Result<[u8; N], Violation> {
        self.payload.try_into().map_err(|_| Violation(Reason::FrameSize, "a frame has the wrong length"))
    }

    /// Appends the frame.
    pub(super) fn push(&self, out: &mut Unsent) {
        out.end().extend_from_slice(&head(self.kind, self.flags, self.stream, self.payload.len()));
        out.end().extend_from_slice(self.payload);
    }
}

/// Appends a frame of DATA, and moves its payload from `data`.
pub(super) fn push_data(out: &mut Unsent, stream: u32, data: &mut Unsent, length: usize) {
    out.end().extend_from_slice(&head(DATA, 0, stream, length));
    data.move_to(out, length);
}

fn head(kind: u8, flags: u8, stream: u32, length: usize) -> [u8; HEAD] {
    let [_, length @ ..] = (length as u32).to_be_bytes();
    let id = stream.to_be_bytes();
    [length[0], length[1], length[2], kind, flags, id[0], id[1], id[2], id[3]]
}

/// Reads a number whose top bit is reserved.
pub(super) fn without_top_bit(bytes: [u8; 4]) -> u32 {
    u32::from_be_bytes(bytes) & (u32::MAX >> 1)
}
