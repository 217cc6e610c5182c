//! Sends gets and sets over one HTTP/2 connection, as the client could do instead of using its own protocol.
//!
//! It is a best case for the `h2` crate: the requests that are ready leave in one write, no window is ever
//! exhausted, and there are no retries, so a write needs no session.

use std::cell::RefCell;
use std::error::Error;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use h2::client::{Builder, SendRequest};
use hyper::Request;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use raft_bench::args::{Args, Operation};
use raft_bench::load::Caller;
use raft_bench::values::{ValueGenerator, key};
use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

const WINDOW: u32 = 1 << 30;
const MAX_FRAME_BYTES: u32 = 1 << 20;
const READ_BUFFER_BYTES: usize = 64 << 10;

/// One of the callers that share a connection.
pub(crate) struct Http2Caller {
    requests: SendRequest<Bytes>,
    operation: Operation,
    values: ValueGenerator,
}

impl Http2Caller {
    /// Connects, and returns a factory of the connection's callers.
    pub(crate) async fn sharing_a_connection(
        args: &Args,
        endpoint: SocketAddr,
    ) -> Result<impl Fn(Operation, u64) -> Http2Caller, String> {
        let requests = connect(endpoint).await.map_err(|error| format!("connect: {error}"))?;
        Ok(move |operation, n| {
            let values = ValueGenerator::of_caller(args, operation, n);
            Http2Caller { requests: requests.clone(), operation, values }
        })
    }

    /// Returns the response's status, and the length of its body.
    async fn exchange(&mut self, key: &str) -> Result<(u16, usize), Box<dyn Error>> {
        poll_fn(|cx| self.requests.poll_ready(cx)).await?;
        let response = if self.operation == Operation::Put {
            let request = Request::put(format!("http://bench/api/raw/{key}"));
            let request = request.header(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
            let (response, mut body) = self.requests.send_request(request.body(())?, false)?;
            self.values.renew();
            body.send_data(self.values.value().to_owned().into(), true)?;
            response
        } else {
            let request = Request::get(format!("http://bench/api/raw/{key}"));
            self.requests.send_request(request.body(())?, true)?.0
        };
        let (head, mut body) = response.await?.into_parts();
        let mut length = 0;
        while let Some(data) = body.data().await.transpose()? {
            body.flow_control().release_capacity(data.len())?;
            length += data.len();
        }
        Ok((head.status.as_u16(), length))
    }
}

impl Caller for Http2Caller {
    async fn call(&mut self, number: u64) -> Result<(), String> {
        match self.exchange(&key(number)).await.map_err(|error| format!("connection: {error}"))? {
            (200, length) if self.operation == Operation::Put || length == self.values.value().len() => {
                Ok(())
            }
            (200, _) => Err("an answer without the value".to_owned()),
            (status, _) => Err(status.to_string()),
        }
    }
}

/// Opens a connection, and starts the task that drives it.
async fn connect(endpoint: SocketAddr) -> Result<SendRequest<Bytes>, Box<dyn Error>> {
    let stream = TcpStream::connect(endpoint).await?;
    stream.set_nodelay(true)?;
    let (reader, mut writer) = stream.into_split();
    let output = Rc::new(RefCell::new(BytesMut::new()));
    let input = BufReader::with_capacity(READ_BUFFER_BYTES, reader);
    let (requests, connection) = Builder::new()
        .initial_window_size(WINDOW)
        .initial_connection_window_size(WINDOW)
        .max_frame_size(MAX_FRAME_BYTES)
        .data_frame_budget(usize::MAX)
        .handshake(BufferedSocket { input, output: Rc::clone(&output) })
        .await?;
    tokio::task::spawn_local(async move {
        let mut connection = pin!(connection);
        poll_fn(|cx| {
            let has_ended = connection.as_mut().poll(cx).is_ready();
            let sent = poll_send(&mut writer, &mut output.borrow_mut(), cx);
            // The callers then get an error.
            if has_ended || matches!(sent, Poll::Ready(Err(_))) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    });
    Ok(requests)
}

fn poll_send(
    writer: &mut OwnedWriteHalf,
    output: &mut BytesMut,
    cx: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    while !output.is_empty() {
        let count = ready!(Pin::new(&mut *writer).poll_write(cx, output))?;
        output.advance(count);
    }
    Poll::Ready(Ok(()))
}

/// The socket as `h2` uses it. Writes only fill a buffer, because `h2` flushes after each large frame.
struct BufferedSocket {
    input: BufReader<OwnedReadHalf>,
    output: Rc<RefCell<BytesMut>>,
}

impl AsyncRead for BufferedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.input).poll_read(cx, buf)
    }
}

impl AsyncWrite for BufferedSocket {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.output.borrow_mut().extend_from_slice(buf);
        Poll::Ready(Ok(buf.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
