//! A connection of HTTP/2 without its socket and its calls.

use bytes::Bytes;

use crate::server::http2::{Connection, Event, Frame, Unsent, Violation};

/// The server's side of a connection.
#[derive(Debug)]
pub struct Http2(Connection<()>);

impl Http2 {
    /// Begins a connection, on which the headers of a request may have `head_bytes`.
    #[must_use]
    pub fn new(head_bytes: usize) -> Http2 {
        Http2(Connection::new(head_bytes))
    }

    /// Handles a frame. If it opens a stream, returns the length of the names and values in its headers.
    ///
    /// # Errors
    /// The rule that the client has broken.
    pub fn receive(&mut self, mut frame: &[u8]) -> Result<Option<usize>, &'static str> {
        let rule = |Violation(_, rule)| rule;
        let frame = Frame::take(&mut frame).map_err(rule)?.ok_or("the frame is incomplete")?;
        let is_opened = matches!(self.0.receive(frame).map_err(rule)?, Some(Event::Opened { .. }));
        Ok(is_opened.then(|| self.0.fields().iter().map(|(name, value)| name.len() + value.len()).sum()))
    }

    /// Answers a stream, and ends it.
    pub fn answer(&mut self, stream: u32, data: Bytes) {
        let mut unsent = Unsent::default();
        unsent.share(data);
        self.0.send(stream, b"head", unsent, Some(Bytes::from_static(b"trailers")));
    }

    /// Takes the bytes to send.
    pub fn sent(&mut self) -> Vec<u8> {
        self.0.send_waiting();
        self.0.out.take_all()
    }
}
