//! Sends requests to the JSON APIs, one at a time on a connection of its own.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;

use crate::args::{Args, Operation};
use crate::http::Connection;
use crate::load::Caller;
use crate::requests::Requests;
use crate::values::seed;

/// A connection that is kept. After an error, the next request opens a new one.
pub struct HttpCaller {
    args: Rc<Args>,
    writers: Rc<Writers>,
    endpoint: SocketAddr,
    connection: Option<Connection>,
}

/// What writes the requests of an operation, for all callers. There are as many as write at the same time:
/// thousands of buffers would not fit in the processor's caches.
struct Writers {
    operation: Operation,
    idle: RefCell<Vec<Requests>>,
    created: Cell<u64>,
}

impl Writers {
    fn new(operation: Operation) -> Rc<Writers> {
        Rc::new(Writers { operation, idle: RefCell::default(), created: Cell::new(0) })
    }

    fn take(&self, args: &Args) -> Requests {
        self.idle.borrow_mut().pop().unwrap_or_else(|| {
            let number = self.created.replace(self.created.get() + 1);
            Requests::new(args.target, self.operation, args.value_bytes)
                .with_values(args.values, seed(args, self.operation, number))
        })
    }
}

impl HttpCaller {
    /// Returns what creates the callers for an operation. They spread over the endpoints by their numbers.
    pub fn sharing_writers(args: &Rc<Args>) -> impl Fn(Operation, u64) -> HttpCaller {
        let args = Rc::clone(args);
        let measured = Writers::new(args.operation);
        let before = Writers::new(Operation::Put);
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
