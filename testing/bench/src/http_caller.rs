//! Sends requests to the JSON APIs, one at a time on a connection of its own.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;

use crate::args::{Args, Operation};
use crate::http::Connection;
use crate::load::Caller;
use crate::requests::RequestBuilder;
use crate::values::seed;

/// A connection that is kept. After an error, the next request opens a new one.
pub struct HttpCaller {
    args: Rc<Args>,
    writers: Rc<RequestBuilderPool>,
    endpoint: SocketAddr,
    connection: Option<Connection>,
}

/// A pool of request builders, shared by all callers. It has only as many as are in use at the same time:
/// thousands of buffers would not fit in the CPU caches.
struct RequestBuilderPool {
    operation: Operation,
    idle: RefCell<Vec<RequestBuilder>>,
    created: Cell<u64>,
}

impl RequestBuilderPool {
    fn new(operation: Operation) -> Rc<RequestBuilderPool> {
        Rc::new(RequestBuilderPool { operation, idle: RefCell::default(), created: Cell::new(0) })
    }

    fn take(&self, args: &Args) -> RequestBuilder {
        self.idle.borrow_mut().pop().unwrap_or_else(|| {
            let number = self.created.replace(self.created.get() + 1);
            RequestBuilder::new(args.target, self.operation, args.value_bytes)
                .with_values(args.values, seed(args, self.operation, number))
        })
    }
}

impl HttpCaller {
    /// Returns a factory of callers for an operation. They are spread over the endpoints by their numbers.
    pub fn sharing_writers(args: &Rc<Args>) -> impl Fn(Operation, u64) -> HttpCaller {
        let args = Rc::clone(args);
        let measured = RequestBuilderPool::new(args.operation);
        let before = RequestBuilderPool::new(Operation::Put);
        move |operation, n| HttpCaller {
            writers: Rc::clone(if operation == args.operation { &measured } else { &before }),
            endpoint: args.endpoints[n as usize % args.endpoints.len()],
            connection: None,
            args: Rc::clone(&args),
        }
    }
}

impl Caller for HttpCaller {
    async fn call(&mut self, key: u64) -> Result<(), String> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::open(self.endpoint, self.args.tls.as_ref())
                .await
                .map_err(|e| format!("connect: {e}"))?,
        };
        let mut requests = self.writers.take(&self.args);
        let least = requests.least_answer();
        let sent = connection.send(requests.about(key)).await;
        self.writers.idle.borrow_mut().push(requests);
        let answer = match sent {
            Ok(()) => connection.answer(|it| (it.status, it.body.len(), it.closing)).await,
            Err(error) => Err(error),
        };
        let (status, length, closing) = answer.map_err(|e| format!("connection: {e}"))?;
        if !closing {
            self.connection = Some(connection);
        }
        match status {
            200 if length >= least => Ok(()),
            200 => Err("an answer without the value".to_owned()),
            status => Err(status.to_string()),
        }
    }
}
