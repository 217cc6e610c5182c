//! What gRPC adds to HTTP/2: the headers of a call, the prefix of each message, and the status at the end.

use std::fmt::Write as _;

use bytes::Bytes;
use raft_etcd::{Code, Error};

use crate::server::etcd::call::Metadata;
use crate::server::etcd::codec::{Format, PREFIX, RequestMessage};
use crate::server::etcd::methods::ResolvedMethod;
use crate::server::http::cors::OriginPolicy;
use crate::server::http::memory_budget::Reservation;
use crate::server::http2::{Fields, push_field};

/// The headers of an answer: `:status: 200`, and `content-type` by its index.
pub(super) const HEAD: &[u8] = b"\x88\x0f\x10\x10application/grpc";
/// The trailers of a call that has succeeded.
const SUCCESS: &[u8] = b"\x00\x0bgrpc-status\x010";
/// The most bytes of an error's text that are sent. Clients accept 8 KiB of trailers.
const LONGEST_TEXT: usize = 2000;

/// What the headers of a request say.
pub(super) enum Head {
    Call(ResolvedMethod, Metadata),
    Refused(ResolvedMethod, Error),
    /// The request is not one of gRPC.
    Other,
}

impl Head {
    pub(super) fn read(fields: &Fields, origins: &OriginPolicy) -> Head {
        let mut metadata = Metadata::default();
        let mut path = &[][..];
        let mut is_post = false;
        let mut is_grpc = false;
        let mut refusal = None;
        for (name, value) in fields.iter() {
            match name {
                b":path" => path = value,
                b":method" => is_post = value == b"POST",
                b"content-type" => is_grpc = matches!(value, b"application/grpc" | b"application/grpc+proto"),
                // The Go client of etcd 3.5.0 sends its list of endpoints here, which no browser can.
                b":authority" | b"host" if !value.starts_with(b"#") => {
                    let checked = origins.check_host(&String::from_utf8_lossy(value));
                    refusal = refusal.or(checked.err().map(|problem| problem.detail));
                }
                b"origin" => refusal = Some("web pages cannot use gRPC: use the JSON at /v3/".into()),
                _ => metadata.note(name, value),
            }
        }
        let found = ResolvedMethod::at(path, Format::Grpc);
        match refusal {
            _ if !(is_post && is_grpc) => Head::Other,
            Some(detail) => Head::Refused(found, Error::new(Code::PermissionDenied, detail)),
            None => Head::Call(found, metadata),
        }
    }
}

/// Returns the headers of the answer to a request that is not one of gRPC.
pub(super) fn use_http1() -> Vec<u8> {
    let mut head = Vec::new();
    push_field(&mut head, ":status", b"505");
    push_field(&mut head, "warning", b"299 - \"HTTP/2 is only for gRPC here: use HTTP/1.1\"");
    head
}

/// Returns the trailers that end a call.
pub(super) fn trailers(error: Option<&Error>) -> Bytes {
    let Some(error) = error else { return Bytes::from_static(SUCCESS) };
    let mut text = String::new();
    for byte in error.text[..error.text.floor_char_boundary(LONGEST_TEXT)].trim().bytes() {
        if matches!(byte, b' '..=b'~') && byte != b'%' {
            text.push(byte.into());
        } else {
            // Writing to a `String` cannot fail.
            let _ = write!(text, "%{byte:02X}");
        }
    }
    let mut trailers = Vec::new();
    push_field(&mut trailers, "grpc-status", (error.code as u8).to_string().as_bytes());
    push_field(&mut trailers, "grpc-message", text.as_bytes());
    trailers.into()
}

/// Finds the messages in the data of a stream.
#[derive(Debug, Default)]
pub(super) struct Reader {
    /// The beginning of a message, with its prefix.
    begun: Vec<u8>,
    reservation: Option<Reservation>,
}

impl Reader {
    /// Whether a message has begun and is not complete.
    pub(super) fn is_within_message(&self) -> bool {
        !self.begun.is_empty()
    }

    /// Takes the next message from `data`. If that has only a part, keeps it in memory from `reserve`.
    ///
    /// # Errors
    /// If the message is compressed or longer than `longest`, or if there is no memory for it.
    pub(super) fn take(
        &mut self,
        data: &mut &[u8],
        longest: usize,
        reserve: impl FnOnce(usize) -> Result<Reservation, Error>,
    ) -> Result<Option<RequestMessage>, Error> {
        if self.begun.is_empty()
            && let Some((prefix, rest)) = data.split_first_chunk()
            && let Some((message, rest)) = rest.split_at_checked(length(prefix, longest)?)
        {
            *data = rest;
            return Ok(Some(RequestMessage { data: Bytes::copy_from_slice(message), reservation: None }));
        }
        self.fill(data, PREFIX);
        let Some(prefix) = self.begun.first_chunk() else { return Ok(None) };
        let length = length(prefix, longest)?;
        if self.reservation.is_none() {
            self.reservation = Some(reserve(length)?);
            self.begun.reserve_exact(length);
        }
        self.fill(data, PREFIX + length);
        if self.begun.len() < PREFIX + length {
            return Ok(None);
        }
        let data = Bytes::from(std::mem::take(&mut self.begun)).slice(PREFIX..);
        Ok(Some(RequestMessage { data, reservation: self.reservation.take() }))
    }

    fn fill(&mut self, data: &mut &[u8], up_to: usize) {
        let (taken, rest) = data.split_at(up_to.saturating_sub(self.begun.len()).min(data.len()));
        self.begun.extend_from_slice(taken);
        *data = rest;
    }
}

fn length(&[is_compressed, length @ ..]: &[u8; PREFIX], longest: usize) -> Result<usize, Error> {
    if is_compressed != 0 {
        return Err(Error::new(
            Code::Unimplemented,
            "raft-server takes no compressed messages: turn that off",
        ));
    }
    Some(u32::from_be_bytes(length) as usize).filter(|length| *length <= longest).ok_or(Error::TOO_LARGE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::http::memory_budget::MemoryBudget;

    #[test]
    fn messages_are_found_however_the_data_is_cut() {
        let budget = MemoryBudget::new(1 << 20);
        let reserve = |bytes| budget.try_reserve(bytes).or(Err(Error::TOO_MANY_REQUESTS));
        let all = b"\0\0\0\0\x03abc\0\0\0\0\0\0\0\0\0\x02de";
        for size in 1..=all.len() {
            let mut reader = Reader::default();
            let mut found = Vec::new();
            for mut data in all.chunks(size) {
                while let Some(message) = reader.take(&mut data, 3, reserve).unwrap() {
                    found.push(message.data);
                }
            }
            assert_eq!(found, ["abc", "", "de"], "in pieces of {size}");
            assert!(!reader.is_within_message() && budget.used() == 0);
        }
        let take = |mut data: &[u8]| Reader::default().take(&mut data, 3, reserve).unwrap_err();
        assert_eq!(take(b"\0\0\0\0\x04"), Error::TOO_LARGE);
        assert_eq!(take(b"\x01\0\0\0\0").code, Code::Unimplemented);
    }

    #[test]
    fn the_text_of_an_error_is_percent_encoded() {
        let trailers = trailers(Some(&Error::new(Code::NotFound, "ä 5%\n!")));
        assert_eq!(trailers, b"\0\x0bgrpc-status\x015\0\x0cgrpc-message\x0f%C3%A4 5%25%0A!"[..]);
    }
}
