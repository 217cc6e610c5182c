//! A connection that many calls use at the same time. Calls that are made together are written at once, and
//! answers that arrive together are read at once. `http::short::calls` is the other side.

use std::collections::HashMap;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use bytes::{Buf as _, Bytes, BytesMut};
use hyper::header::AUTHORIZATION;
use tokio::io::{AsyncReadExt as _, AsyncWrite as _, AsyncWriteExt as _};
use tokio::sync::{mpsc, oneshot};

use super::connection::{Answer, Lost, MAX_ANSWER, media_type};
use crate::api::protocol::calls::{self, CALLS, Frame};
use crate::client::Token;
use crate::network::tls::Stream;

const LOG_TARGET: &str = "raft_node::client::line";

/// The most calls that are taken from the queue at once.
const BATCH: usize = 1024;
/// How much is read at once.
const ROOM: usize = 64 << 10;
/// How much room for reading is enough.
const ENOUGH: usize = 4 << 10;
/// How many answers are passed on at first, before their callers run. So the node can work on what these ask
/// next while the others get their answers. The number doubles until no answer waits, because other tasks of
/// the program may run in between.
const ANSWERS: usize = 8;
/// The most headers of the first answer, which opens the connection.
const HEADERS: usize = 32;

type Answered = Result<Answer, Lost>;

/// Sends calls. The connection ends once all clones are dropped and everything is answered.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct Line {
    /// The address at the other end.
    pub(super) peer: Option<SocketAddr>,
    jobs: mpsc::UnboundedSender<Job>,
}

#[derive(Debug)]
struct Job {
    /// The head and the body, encoded.
    call: Vec<u8>,
    waiting: oneshot::Sender<Answered>,
}

impl Line {
    /// Asks a node for a connection of this kind. Returns `None` if the node does not know them. The token
    /// is for all calls.
    pub async fn open(mut stream: Stream, endpoint: &str, token: Option<&Token>) -> io::Result<Option<Line>> {
        let mut ask =
            format!("GET /livez HTTP/1.1\r\nhost: {endpoint}\r\nconnection: upgrade\r\nupgrade: {CALLS}\r\n")
                .into_bytes();
        if let Some(token) = token {
            ask.extend(
                [AUTHORIZATION.as_str().as_bytes(), b": ", token.header().as_bytes(), b"\r\n"].concat(),
            );
        }
        ask.extend_from_slice(b"\r\n");
        stream.write_all(&ask).await?;
        stream.flush().await?;
        let mut read = BytesMut::with_capacity(ROOM);
        let (status, head) = loop {
            if let Some(head) = status(&read)? {
                break head;
            }
            if stream.read_buf(&mut read).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        };
        if status != 101 {
            return Ok(None);
        }
        read.advance(head);
        let peer = stream.socket().peer_addr().ok();
        let (jobs, arriving) = mpsc::unbounded_channel();
        let mut traffic = Traffic {
            stream,
            endpoint: endpoint.to_owned(),
            arriving,
            jobs: Vec::new(),
            out: Vec::new(),
            written: 0,
            is_flushed: true,
            read,
            at_once: ANSWERS,
            waiting: HashMap::new(),
            last: 0,
            has_waited: false,
        };
        tokio::spawn(async move {
            if let Err(error) = poll_fn(|cx| traffic.poll(cx)).await {
                tracing::trace!(target: LOG_TARGET, %error, "a connection of the client ended");
                // The answers that have arrived still count.
                let _ = traffic.pass_on(usize::MAX);
            }
        });
        Ok(Some(Line { peer, jobs }))
    }

    /// Whether the connection is still there, as far as this side can tell.
    pub fn is_open(&self) -> bool {
        !self.jobs.is_closed()
    }

    /// Sends a call, which is encoded, and returns its answer.
    pub async fn exchange(&self, call: Vec<u8>) -> Answered {
        let not_sent = || Lost::NotSent("the connection was closed".to_owned());
        let (waiting, answer) = oneshot::channel();
        self.jobs.send(Job { call, waiting }).map_err(|_| not_sent())?;
        answer.await.unwrap_or_else(|_| Err(not_sent()))
    }
}

/// A call that was written. If the connection ends, it may or may not have arrived.
struct Waiting(Option<oneshot::Sender<Answered>>);

impl Waiting {
    fn tell(mut self, answer: Answer) {
        if let Some(caller) = self.0.take() {
            // Ignore the error: the caller has given up.
            let _ = caller.send(Ok(answer));
        }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if let Some(caller) = self.0.take() {
            let _ =
                caller.send(Err(Lost::OnTheWay("the connection was closed before the answer".to_owned())));
        }
    }
}

/// What goes over the connection.
struct Traffic {
    stream: Stream,
    endpoint: String,
    arriving: mpsc::UnboundedReceiver<Job>,
    /// Jobs that were taken from the queue but not written.
    jobs: Vec<Job>,
    out: Vec<u8>,
    written: usize,
    is_flushed: bool,
    read: BytesMut,
    /// How many answers to pass on next. More than `ANSWERS` if some may wait in `read`.
    at_once: usize,
    waiting: HashMap<u64, Waiting>,
    /// The number of the last call.
    last: u64,
    /// Whether the other tasks that could run have had their turn, so that their calls leave together.
    has_waited: bool,
}

impl Traffic {
    /// Ready when the connection has ended.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            // Read first: if the connection has ended, nothing more is sent on it.
            let has_read = self.poll_receive(cx)?;
            self.poll_send(cx)?;
            if self.out.is_empty() {
                let arrived = self.arriving.poll_recv_many(cx, &mut self.jobs, BATCH);
                if !self.jobs.is_empty() {
                    if !std::mem::replace(&mut self.has_waited, true) {
                        cx.waker().wake_by_ref();
                        return Poll::Pending;
                    }
                    self.has_waited = false;
                    self.encode_jobs();
                    continue;
                }
                if arrived.is_ready() && self.waiting.is_empty() {
                    return Poll::Ready(Ok(()));
                }
            }
            if !has_read {
                return Poll::Pending;
            }
        }
    }

    fn encode_jobs(&mut self) {
        for Job { call, waiting } in self.jobs.drain(..) {
            if waiting.is_closed() {
                continue;
            }
            self.last += 1;
            calls::push(&mut self.out, self.last, &call);
            self.waiting.insert(self.last, Waiting(Some(waiting)));
        }
    }

    /// Writes as much as the connection takes now.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while !self.out.is_empty() {
            match Pin::new(&mut self.stream).poll_write(cx, &self.out[self.written..])? {
                Poll::Pending => return Ok(()),
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(count) => self.written += count,
            }
            if self.written == self.out.len() {
                self.out.clear();
                self.written = 0;
                self.is_flushed = false;
            }
        }
        if !self.is_flushed {
            self.is_flushed = Pin::new(&mut self.stream).poll_flush(cx)?.is_ready();
        }
        Ok(())
    }

    /// Reads what has arrived, and passes answers on. Returns whether to go on at once.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let is_full = self.at_once > ANSWERS && self.read.len() >= ROOM;
        let has_read = !is_full && self.poll_read(cx)?;
        if self.pass_on(self.at_once)? == self.at_once {
            self.at_once *= 2;
            cx.waker().wake_by_ref();
            return Ok(false);
        }
        self.at_once = ANSWERS;
        Ok(has_read || is_full)
    }

    /// Reads what has arrived. Returns whether there was anything.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        if self.read.capacity() - self.read.len() < ENOUGH {
            self.read.reserve(ROOM);
        }
        match pin!(self.stream.read_buf(&mut self.read)).poll(cx)? {
            Poll::Pending => Ok(false),
            Poll::Ready(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Poll::Ready(_) => Ok(true),
        }
    }

    /// Passes on the next answers, at most `most`. Returns how many there were.
    fn pass_on(&mut self, most: usize) -> io::Result<usize> {
        let mut count = 0;
        while count < most
            && let Some((number, answer)) = self.take_answer()?
        {
            if let Some(waiting) = self.waiting.remove(&number) {
                waiting.tell(answer);
            }
            count += 1;
        }
        Ok(count)
    }
}

impl Traffic {
    /// Takes the next answer from what has arrived, with the number of its call.
    fn take_answer(&mut self) -> io::Result<Option<(u64, Answer)>> {
        let Some(frame) = Frame::next(&self.read, MAX_ANSWER)? else { return Ok(None) };
        let number = frame.number;
        let length = frame.length();
        let (calls::AnswerHead { status, content_type, revision }, body) = frame.split()?;
        let endpoint = self.endpoint.clone();
        let content_type = media_type(content_type);
        let body_length = body.len();
        // Copy a short body. Otherwise it would keep the whole read buffer alive.
        let short = (body_length < ENOUGH).then(|| Bytes::copy_from_slice(body));
        let body = match short {
            Some(body) => {
                self.read.advance(length);
                body
            }
            None => self.read.split_to(length).freeze().split_off(length - body_length),
        };
        Ok(Some((number, Answer { endpoint, status, content_type, revision, body })))
    }
}

/// Returns the status of an answer and the length of its head. `None` if it is incomplete.
fn status(data: &[u8]) -> io::Result<Option<(u16, usize)>> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS];
    let mut answer = httparse::Response::new(&mut headers);
    match answer.parse(data) {
        Ok(httparse::Status::Complete(length)) => Ok(Some((answer.code.unwrap_or_default(), length))),
        Ok(httparse::Status::Partial) => Ok(None),
        Err(error) => Err(calls::invalid(error.to_string())),
    }
}
