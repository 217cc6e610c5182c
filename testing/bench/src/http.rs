//! A minimal HTTP/1.1 client. It sends one request at a time on a connection that it keeps open.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use httparse::{EMPTY_HEADER, Response, Status};
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const MAX_RESPONSE_BYTES: usize = 16 << 20;

const MAX_HEADERS: usize = 32;

thread_local! {
    /// Receives the data of all connections. Thousands of buffers would not fit in the processor's caches.
    static READ_BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; 64 << 10]);
}

/// A socket, with or without TLS.
trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// A connection, and the beginning of a response whose rest has not arrived.
pub(crate) struct Connection {
    stream: Box<dyn Stream>,
    buffer: Vec<u8>,
}

/// The response to a request.
pub(crate) struct HttpResponse<'a> {
    pub(crate) status: u16,
    pub(crate) body: &'a [u8],
    pub(crate) closing: bool,
}

enum Body {
    Sized(usize),
    Chunked,
}

impl Connection {
    pub(crate) async fn open(to: SocketAddr, tls: Option<&Arc<ClientConfig>>) -> io::Result<Connection> {
        let stream = TcpStream::connect(to).await?;
        stream.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match tls {
            Some(config) => {
                Box::new(TlsConnector::from(Arc::clone(config)).connect(to.ip().into(), stream).await?)
            }
            None => Box::new(stream),
        };
        Ok(Connection { stream, buffer: Vec::new() })
    }

    pub(crate) async fn send(&mut self, request: &[u8]) -> io::Result<()> {
        self.stream.write_all(request).await?;
        self.stream.flush().await
    }

    /// Waits for the whole response, and returns what `take` makes of it.
    pub(crate) async fn answer<T>(&mut self, take: impl Fn(HttpResponse<'_>) -> T) -> io::Result<T> {
        self.buffer.clear();
        poll_fn(|context| READ_BUFFER.with_borrow_mut(|arrived| self.poll_response(context, arrived, &take)))
            .await
    }

    fn poll_response<T>(
        &mut self,
        context: &mut Context<'_>,
        arrived: &mut [u8],
        take: impl Fn(HttpResponse<'_>) -> T,
    ) -> Poll<io::Result<T>> {
        loop {
            let mut space = ReadBuf::new(arrived);
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut space))?;
            let new = space.filled();
            if new.is_empty() {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            let is_first = self.buffer.is_empty();
            if !is_first {
                self.buffer.extend_from_slice(new);
            }
            if let Some(answer) = read_response(if is_first { new } else { &self.buffer })? {
                return Poll::Ready(Ok(take(answer)));
            }
            if is_first {
                self.buffer.extend_from_slice(new);
            }
            if self.buffer.len() > MAX_RESPONSE_BYTES {
                return Poll::Ready(Err(bad("an answer without end")));
            }
        }
    }

    /// Sends a request whose response never ends, and hands over what arrives. `take` returns how many of the
    /// last bytes it wants to see again.
    pub(crate) async fn read_on(&mut self, request: &[u8], take: impl Fn(&[u8]) -> usize) -> io::Result<()> {
        self.send(request).await?;
        self.buffer.clear();
        while self.stream.read_buf(&mut self.buffer).await? > 0 {
            let again = take(&self.buffer);
            self.buffer.drain(..self.buffer.len() - again);
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

fn bad(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_owned())
}

/// Parses a response. Returns `None` if it is incomplete.
fn read_response(data: &[u8]) -> io::Result<Option<HttpResponse<'_>>> {
    let mut headers = [EMPTY_HEADER; MAX_HEADERS];
    let mut head = Response::new(&mut headers);
    let Status::Complete(length) = head.parse(data).map_err(|error| bad(&error.to_string()))? else {
        return Ok(None);
    };
    let mut expected = Body::Sized(0);
    let mut closing = false;
    for header in head.headers.iter() {
        let is = |name: &str| header.name.eq_ignore_ascii_case(name);
        if is("content-length") {
            let size = std::str::from_utf8(header.value).ok().and_then(|text| text.parse().ok());
            expected = Body::Sized(size.ok_or_else(|| bad("no length"))?);
        } else if is("transfer-encoding") && header.value.eq_ignore_ascii_case(b"chunked") {
            expected = Body::Chunked;
        } else if is("connection") && header.value.eq_ignore_ascii_case(b"close") {
            closing = true;
        }
    }
    let rest = &data[length..];
    let body = match expected {
        Body::Sized(size) => rest.get(..size),
        Body::Chunked => rest.ends_with(b"\r\n0\r\n\r\n").then_some(rest),
    };
    Ok(body.map(|body| HttpResponse { status: head.code.unwrap_or_default(), body, closing }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_read_once_it_is_complete() {
        let whole = b"HTTP/1.1 429 Too Many\r\nContent-Length: 3\r\nConnection: close\r\n\r\nabc";
        for length in 0..whole.len() {
            assert!(read_response(&whole[..length]).unwrap().is_none());
        }
        let answer = read_response(whole).unwrap().unwrap();
        assert_eq!((answer.status, answer.body, answer.closing), (429, &b"abc"[..], true));
        assert!(read_response(b"nonsense\r\n\r\n").is_err());
    }

    #[test]
    fn a_chunked_response_ends_with_an_empty_chunk() {
        let whole = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n";
        assert!(read_response(&whole[..whole.len() - 1]).unwrap().is_none());
        assert!(read_response(whole).unwrap().unwrap().body.starts_with(b"2\r\n{}"));
    }

    #[tokio::test]
    async fn a_response_may_arrive_in_parts() {
        let (near, mut far) = tokio::io::duplex(64);
        let mut connection = Connection { stream: Box::new(near), buffer: Vec::new() };
        let parts = async {
            for part in ["HTTP/1.1 200 OK\r\nContent-", "Length: 4\r\n\r\nab", "cd"] {
                far.write_all(part.as_bytes()).await.unwrap();
                tokio::task::yield_now().await;
            }
        };
        let (_, body) = tokio::join!(parts, connection.answer(|answer| answer.body.to_vec()));
        assert_eq!(body.unwrap(), b"abcd");
    }
}
