//! The calls of one connection, from their headers to their trailers.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use raft_etcd::{Code, Error};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::framing::{self, HEAD, Head, Reader};
use crate::server::etcd::call::Metadata;
use crate::server::etcd::codec::{RequestMessage, RunningStream};
use crate::server::etcd::methods::{Answered, MethodKind, ResolvedMethod};
use crate::server::etcd::service::Service;
use crate::server::http::memory_budget::{MemoryBudget, Reservation, SMALL_BODY_BYTES};
use crate::server::http::request_limits::RequestLimits;
use crate::server::http::timeouts::response_timeout;
use crate::server::http2::{Connection, Event, Frame, Reason, Unsent, Violation};

/// The most calls of a connection that the node works on, apart from streams and those that wait for a lock.
/// The others wait in the client's socket. A call counts until it is done, even if its client cancels it.
const AT_ONCE: usize = 1024;
/// The memory of a connection for messages that wait and are not in one of the node's budgets.
const MEMORY: usize = 64 << 20;

/// What a stream does.
#[derive(Default)]
enum Stage {
    /// The only request of a call has not ended yet.
    Incoming(ResolvedMethod, Metadata, Option<RequestMessage>),
    /// The node works on the call, or its answer is being sent.
    #[default]
    Working,
    /// The call takes any number of requests.
    Open(UnboundedSender<RequestMessage>),
}

/// The state of a stream.
#[derive(Default)]
pub(super) struct Exchange {
    stage: Stage,
    reader: Reader,
    /// When a request must have arrived, or the only answer must have left.
    due: Option<Instant>,
    /// Dropping this ends a call that has no time limit.
    cancel: Option<oneshot::Sender<()>>,
    /// A call that goes on once its last responses are sent.
    paused: Option<Box<Flow>>,
    /// The memory of the responses that wait for the client.
    reservation: Option<Reservation>,
}

/// A call with a stream of responses.
struct Flow {
    found: ResolvedMethod,
    running: RunningStream,
    canceled: oneshot::Receiver<()>,
}

/// What the work on a call has led to.
enum Step {
    /// The only response of a call that began at this time.
    Answered(ResolvedMethod, Instant, Answered),
    Responses(Unsent, Box<Flow>),
    Ended(ResolvedMethod, Option<Error>),
}

/// The work that leads to the next step of a stream.
type Stepping = Pin<Box<dyn Future<Output = (u32, Step)> + Send>>;

/// The calls of a connection.
pub(super) struct Calls {
    pub(super) connection: Connection<Exchange>,
    service: Arc<Service>,
    steps: FuturesUnordered<Stepping>,
    /// How many calls count for [`AT_ONCE`].
    unary: usize,
    memory: MemoryBudget,
    body_timeout: Duration,
}

impl Calls {
    pub(super) fn new(service: Arc<Service>, bounds: &RequestLimits) -> Calls {
        Calls {
            connection: Connection::new(bounds.head_bytes()),
            service,
            steps: FuturesUnordered::new(),
            unary: 0,
            memory: MemoryBudget::new(MEMORY),
            body_timeout: bounds.body_timeout(),
        }
    }

    /// Whether to handle further frames now. A client that does not read cannot begin anything else.
    pub(super) fn takes_more(&self) -> bool {
        self.unary < AT_ONCE && !self.connection.is_full()
    }

    /// Handles a frame that has arrived at `now`.
    pub(super) fn receive(&mut self, frame: Frame<'_>, now: Instant) -> Result<(), Violation> {
        let (stream, data, is_last) = match self.connection.receive(frame)? {
            Some(Event::Opened { stream, is_last }) => {
                self.open(stream, now);
                (stream, &[][..], is_last)
            }
            Some(Event::Data { stream, data, is_last }) => (stream, data, is_last),
            None => return Ok(()),
        };
        if (is_last || !data.is_empty())
            && let Err(error) = self.take_data(stream, data, is_last, now)
        {
            self.refuse(stream, &error);
        }
        Ok(())
    }

    fn open(&mut self, stream: u32, now: Instant) {
        let (found, metadata) = match Head::read(self.connection.fields(), &self.service.origins) {
            Head::Call(found, metadata) => (found, metadata),
            Head::Refused(found, error) => return self.end(stream, found, Some(&error)),
            Head::Other => {
                let head = framing::use_http1();
                return self.connection.send(stream, &head, Unsent::default(), Some(Bytes::new()));
            }
        };
        let Some(exchange) = self.connection.state(stream) else { return };
        match found.run() {
            MethodKind::Unary(_) | MethodKind::Waiting(_) => {
                exchange.stage = Stage::Incoming(found, metadata, None);
                exchange.due = Some(now + self.body_timeout);
            }
            MethodKind::Exchange(serve) | MethodKind::Endless(serve) => {
                let (requests, running) = found.begin(Arc::clone(&self.service), metadata, serve);
                let (cancel, canceled) = oneshot::channel();
                exchange.stage = Stage::Open(requests);
                exchange.cancel = Some(cancel);
                self.resume(stream, Box::new(Flow { found, running, canceled }));
            }
            MethodKind::Missing(advice) => {
                self.end(stream, found, Some(&Error::new(Code::Unimplemented, advice)))
            }
        }
    }

    fn take_data(&mut self, stream: u32, mut data: &[u8], is_last: bool, now: Instant) -> Result<(), Error> {
        let Some(exchange) = self.connection.state(stream) else { return Ok(()) };
        let reserve = |bytes| {
            let budget = if bytes > SMALL_BODY_BYTES { &self.service.budgets.requests } else { &self.memory };
            budget.try_reserve(bytes).or(Err(Error::TOO_MANY_REQUESTS))
        };
        while let Some(mut request) =
            exchange.reader.take(&mut data, self.service.max_message_bytes(), reserve)?
        {
            let begins_now = is_last && matches!(exchange.stage, Stage::Incoming(..));
            if request.reservation.is_none() && !begins_now {
                request.reservation = Some(reserve(request.data.len())?);
            }
            match &mut exchange.stage {
                Stage::Incoming(_, _, only @ None) => *only = Some(request),
                Stage::Open(requests) => {
                    exchange.due = None;
                    // Ignore the error: the call has ended, and the stream is about to.
                    let _ = requests.send(request);
                }
                _ => return Err(Error::new(Code::Internal, "this call takes only one request")),
            }
        }
        if exchange.reader.is_within_message() {
            exchange.due.get_or_insert(now + self.body_timeout);
        }
        if !is_last {
            return Ok(());
        }
        exchange.due = None;
        match std::mem::take(&mut exchange.stage) {
            Stage::Incoming(found, metadata, Some(request)) if !exchange.reader.is_within_message() => {
                self.begin(stream, (found, metadata), request, now);
                Ok(())
            }
            Stage::Open(_) if !exchange.reader.is_within_message() => Ok(()),
            _ => Err(Error::new(Code::Internal, "the request is incomplete")),
        }
    }

    /// Ends a call whose request cannot be read.
    fn refuse(&mut self, stream: u32, error: &Error) {
        let Some(exchange) = self.connection.state(stream) else { return };
        if let Stage::Incoming(found, ..) = exchange.stage {
            found.count(&self.service, Some(error), Duration::ZERO);
        }
        // The trailers cannot overtake responses that are half sent.
        if exchange.paused.is_some() {
            return self.connection.reset(stream, Reason::Internal);
        }
        self.send_status(stream, Some(error));
    }

    /// Begins to work on a call that has one response.
    fn begin(
        &mut self,
        stream: u32,
        (found, metadata): (ResolvedMethod, Metadata),
        request: RequestMessage,
        now: Instant,
    ) {
        let service = Arc::clone(&self.service);
        if let MethodKind::Unary(_) = found.run() {
            self.unary += 1;
            return self.steps.push(Box::pin(async move {
                let RequestMessage { data, reservation: _reservation } = request;
                (stream, Step::Answered(found, now, found.answer(service, metadata, data).await))
            }));
        }
        let Some(exchange) = self.connection.state(stream) else { return };
        let (cancel, canceled) = oneshot::channel();
        exchange.cancel = Some(cancel);
        self.steps.push(Box::pin(async move {
            let RequestMessage { data, reservation: _reservation } = request;
            let step = tokio::select! {
                biased;
                _ = canceled => Step::Ended(found, Some(Error::CANCELED)),
                answered = found.answer(service, metadata, data) => Step::Answered(found, now, answered),
            };
            (stream, step)
        }));
    }

    /// Lets a call work until it has further responses.
    fn resume(&mut self, stream: u32, mut flow: Box<Flow>) {
        self.steps.push(Box::pin(async move {
            let next = tokio::select! {
                biased;
                // Clients end their streams in this way.
                _ = &mut flow.canceled => Ok(None),
                next = flow.running.next() => next,
            };
            match next {
                Ok(Some(responses)) => (stream, Step::Responses(responses, flow)),
                ended => (stream, Step::Ended(flow.found, ended.err())),
            }
        }));
    }

    /// Works on all calls that can go on, and passes their responses to the connection.
    pub(super) fn work(&mut self, cx: &mut Context<'_>) {
        let mut now = None;
        self.connection.send_waiting();
        loop {
            // Streams always have more to send under load, so they wait while the socket is behind.
            while !self.connection.is_full()
                && let Some(stream) = self.connection.drained.pop()
            {
                if let Some(exchange) = self.connection.state(stream)
                    && let Some(flow) = exchange.paused.take()
                {
                    exchange.reservation = None;
                    self.resume(stream, flow);
                }
            }
            let Poll::Ready(Some((stream, step))) = self.steps.poll_next_unpin(cx) else { break };
            match step {
                Step::Answered(found, begun, answered) => {
                    let now = *now.get_or_insert_with(Instant::now);
                    found.count(&self.service, answered.as_ref().err(), now - begun);
                    self.answer(stream, found, answered, now);
                }
                Step::Responses(responses, flow) => {
                    if let Some(exchange) = self.send(stream, (responses, None), None) {
                        exchange.paused = Some(flow);
                    }
                }
                Step::Ended(found, error) => self.end(stream, found, error.as_ref()),
            }
            self.connection.send_waiting();
        }
    }

    fn answer(&mut self, stream: u32, found: ResolvedMethod, answered: Answered, now: Instant) {
        let is_unary = matches!(found.run(), MethodKind::Unary(_));
        self.unary -= usize::from(is_unary);
        match answered {
            Ok((response, reservation)) => {
                let length = response.len();
                let response = (response.into(), reservation);
                if let Some(exchange) = self.send(stream, response, Some(framing::trailers(None))) {
                    exchange.due = Some(now + response_timeout(length));
                }
            }
            // The call had no effect. gRPC sends it to another node by itself, even if it is a write.
            Err(error) if is_unary && self.is_for_another_node(&error) => {
                self.connection.reset(stream, Reason::RefusedStream);
            }
            Err(error) => self.send_status(stream, Some(&error)),
        }
    }

    fn is_for_another_node(&self, error: &Error) -> bool {
        *error == Error::STOPPED || (*error == Error::NO_LEADER && !self.service.node.is_serving())
    }

    /// Sends responses, and reserves memory for them while they wait. Returns the stream if it is still open.
    fn send(
        &mut self,
        stream: u32,
        (data, mut reservation): (Unsent, Option<Reservation>),
        trailers: Option<Bytes>,
    ) -> Option<&mut Exchange> {
        let length = data.remaining();
        self.connection.send(stream, HEAD, data, trailers);
        self.connection.state(stream)?;
        reservation = reservation.or_else(|| self.memory.try_reserve(length.min(MEMORY / 4)).ok());
        if reservation.is_none() {
            // The client reads far too little. Unlike a refusal, this says nothing about a write's outcome.
            self.connection.reset(stream, Reason::Internal);
        }
        let exchange = self.connection.state(stream)?;
        exchange.reservation = reservation;
        Some(exchange)
    }

    fn end(&mut self, stream: u32, found: ResolvedMethod, error: Option<&Error>) {
        found.count(&self.service, error, Duration::ZERO);
        self.send_status(stream, error);
    }

    fn send_status(&mut self, stream: u32, error: Option<&Error>) {
        self.connection.send(stream, HEAD, Unsent::default(), Some(framing::trailers(error)));
    }

    /// Ends the streams whose client takes too long to send a request, or to read the only answer.
    pub(super) fn sweep(&mut self) {
        let now = Instant::now();
        let late =
            self.connection.streams().filter(|(_, exchange)| exchange.due.is_some_and(|due| due <= now));
        for stream in late.map(|(stream, _)| stream).collect::<Vec<_>>() {
            self.connection.reset(stream, Reason::Internal);
        }
    }
}
