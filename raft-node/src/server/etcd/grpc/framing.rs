//! Reads the length-prefixed messages of a gRPC request.

use std::future::poll_fn;
use std::io::Read as _;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use flate2::bufread::GzDecoder;
use raft_etcd::{Code, Error};

use crate::server::etcd::codec::{PREFIX, RequestMessage};
use crate::server::etcd::errors::from_problem;
use crate::server::http::http2::Http2Body;
use crate::server::memory_budget::{MemoryBudget, Reservation};

/// Finds the messages in a body.
pub(crate) struct MessageReader {
    max_bytes: usize,
    budget: MemoryBudget,
    /// Whether the call takes exactly one request. A stream may be idle between its messages.
    is_unary: bool,
    /// What has arrived and is not parsed yet.
    unparsed: Bytes,
    parser: Parser,
}

impl MessageReader {
    pub(super) fn new(max_bytes: usize, budget: MemoryBudget, is_gzip: bool) -> MessageReader {
        let parser = Parser { is_gzip, ..Parser::default() };
        MessageReader { max_bytes, budget, is_unary: false, unparsed: Bytes::new(), parser }
    }

    /// Reads the request of a call that takes exactly one.
    pub(super) async fn only_message(mut self, body: &mut Http2Body) -> Result<RequestMessage, Error> {
        self.is_unary = true;
        let message = poll_fn(|cx| self.poll_message(cx, body)).await?.ok_or_else(incomplete)?;
        match poll_fn(|cx| self.poll_message(cx, body)).await? {
            Some(_) => Err(Error::new(Code::Internal, "this call takes only one request")),
            None => Ok(message),
        }
    }

    /// Returns the next request, or `None` after the last one.
    pub(crate) fn poll_message(
        &mut self,
        cx: &mut Context<'_>,
        body: &mut Http2Body,
    ) -> Poll<Result<Option<RequestMessage>, Error>> {
        loop {
            let reserve = |length| {
                if length > self.max_bytes {
                    body.bounds().body.refuse();
                    return Err(Error::TOO_LARGE);
                }
                body.bounds().body.observe(length);
                body.reserve(length, &self.budget).map_err(Error::from)
            };
            if let Some(message) = self.parser.take(&mut self.unparsed, reserve)? {
                body.end_message();
                return Poll::Ready(Ok(Some(message)));
            }
            // An empty slice would keep h2's read buffer allocated.
            self.unparsed = Bytes::new();
            let is_within_message = self.parser.prefix_length > 0;
            match ready!(body.poll_chunk(cx, self.is_unary || is_within_message)).map_err(from_problem)? {
                Some(data) => self.unparsed = data,
                None if is_within_message => return Poll::Ready(Err(incomplete())),
                None => return Poll::Ready(Ok(None)),
            }
        }
    }
}

fn incomplete() -> Error {
    Error::new(Code::Internal, "the request is incomplete")
}

/// The part of a message that has arrived.
#[derive(Default)]
struct Parser {
    /// Whether the call has declared that its compressed messages use gzip.
    is_gzip: bool,
    prefix: [u8; PREFIX],
    prefix_length: usize,
    /// A copy, so that a stored value does not keep a whole read buffer allocated.
    message: Vec<u8>,
    reservation: Option<Reservation>,
}

impl Parser {
    /// Takes bytes from `data`, and returns the message if it is complete. Calls `reserve` with its length
    /// before it allocates.
    fn take(
        &mut self,
        data: &mut Bytes,
        reserve: impl Fn(usize) -> Result<Reservation, Error>,
    ) -> Result<Option<RequestMessage>, Error> {
        let count = data.len().min(PREFIX - self.prefix_length);
        data.copy_to_slice(&mut self.prefix[self.prefix_length..][..count]);
        self.prefix_length += count;
        if self.prefix_length < PREFIX {
            return Ok(None);
        }
        let [is_compressed, length @ ..] = self.prefix;
        if is_compressed > u8::from(self.is_gzip) {
            let advice = "raft-server supports only gzip compression: use that, or none";
            return Err(Error::new(Code::Unimplemented, advice));
        }
        let length = u32::from_be_bytes(length) as usize;
        if self.reservation.is_none() {
            self.reservation = Some(reserve(length)?);
            self.message.reserve_exact(length);
        }
        let count = data.len().min(length - self.message.len());
        self.message.extend_from_slice(&data[..count]);
        data.advance(count);
        if self.message.len() < length {
            return Ok(None);
        }
        let next = Parser { is_gzip: self.is_gzip, ..Parser::default() };
        let Parser { message, reservation, .. } = std::mem::replace(self, next);
        if is_compressed == 1 {
            return decompress(&message, reserve).map(Some);
        }
        Ok(Some(RequestMessage { data: message.into(), reservation }))
    }
}

/// Decompresses a message, to no more than the length that its gzip trailer declares.
#[cold]
fn decompress(
    compressed: &[u8],
    reserve: impl Fn(usize) -> Result<Reservation, Error>,
) -> Result<RequestMessage, Error> {
    let invalid = || Error::new(Code::Internal, "the request is not valid gzip");
    let length = u32::from_le_bytes(*compressed.last_chunk().ok_or_else(invalid)?) as usize;
    let reservation = Some(reserve(length)?);
    let mut message = Vec::with_capacity(length);
    let read = GzDecoder::new(compressed).take(length as u64 + 1).read_to_end(&mut message);
    read.ok().filter(|read| *read == length).ok_or_else(invalid)?;
    Ok(RequestMessage { data: message.into(), reservation })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_found_however_the_data_is_split() {
        let budget = MemoryBudget::new(1 << 20);
        let reserve = |bytes| budget.try_reserve(bytes).map_err(Error::from);
        let all = b"\0\0\0\0\x03abc\0\0\0\0\0\0\0\0\0\x02de";
        for size in 1..=all.len() {
            let mut parser = Parser::default();
            let mut found = Vec::new();
            for mut data in all.chunks(size).map(Bytes::from_static) {
                while let Some(message) = parser.take(&mut data, reserve).unwrap() {
                    found.push(message.data);
                }
            }
            assert_eq!(found, ["abc", "", "de"], "in pieces of {size}");
            assert_eq!((parser.prefix_length, budget.used()), (0, 0));
        }
        let compressed = Parser::default().take(&mut Bytes::from_static(b"\x01\0\0\0\0"), reserve);
        assert_eq!(compressed.unwrap_err().code, Code::Unimplemented);
    }
}
