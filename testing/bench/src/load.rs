//! Sends requests, many at the same time, and measures how long each takes.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::args::{Args, Operation};
use crate::pacing::Pacer;
use crate::report::Report;
use crate::values::Random;

/// The pause after an error, for example when a server is overloaded or not reachable.
const BACKOFF: Duration = Duration::from_millis(10);

/// How long a failed write is retried during the preload. A node may be down meanwhile.
const PRELOAD_TIMEOUT: Duration = Duration::from_mins(1);

/// The maximum number of concurrent writes during the preload.
const MAX_PRELOADERS: u32 = 16;

/// Sends one request at a time.
pub trait Caller {
    /// Sends a request about a key, and waits for the response. Errors with the same text are counted
    /// together.
    fn call(&mut self, key: u64) -> impl Future<Output = Result<(), String>>;
}

/// Measures the operation that `args` names. `caller` creates what sends the requests, for an operation and
/// the caller's number.
///
/// # Errors
/// If the keys to read cannot be written.
pub async fn run<C: Caller + 'static>(
    args: &Args,
    caller: impl Fn(Operation, u64) -> C,
) -> Result<Value, String> {
    if args.operation != Operation::Put {
        preload(args, &caller).await?;
    }
    let report = Rc::new(RefCell::new(Report::default()));
    let mut workers = Vec::new();
    for n in 0..u64::from(args.calls()) {
        let caller = caller(args.operation, n);
        let random = Random::new(n);
        let report = Rc::clone(&report);
        workers.push(Worker { caller, keys: args.keys, random, timeout: args.timeout, report });
    }
    let pacer = Pacer::new(args.rate, args.warmup, u64::MAX);
    let workers = together(workers, pacer).await?;
    report.take();
    let pacer = Pacer::new(args.rate, args.seconds, args.max_ops);
    let began = Instant::now();
    together(workers, Rc::clone(&pacer)).await?;
    Ok(report.take().finish(args, began.elapsed(), pacer.not_begun()))
}

/// Writes each key once.
async fn preload<C: Caller + 'static>(
    args: &Args,
    caller: &impl Fn(Operation, u64) -> C,
) -> Result<(), String> {
    let callers = u64::from(args.calls().min(MAX_PRELOADERS));
    let tasks = (0..callers).map(|n| {
        let keys = (n..args.keys).step_by(callers as usize);
        tokio::task::spawn_local(write_all(caller(Operation::Put, n), keys, args.timeout))
    });
    for task in tasks.collect::<Vec<_>>() {
        task.await.map_err(|error| error.to_string())??;
    }
    Ok(())
}

/// Sends a request for each key, and retries it until it succeeds.
async fn write_all(
    mut caller: impl Caller,
    keys: impl Iterator<Item = u64>,
    limit: Duration,
) -> Result<(), String> {
    for key in keys {
        let began = Instant::now();
        while let Err(error) = once(&mut caller, key, limit).await {
            if began.elapsed() > PRELOAD_TIMEOUT {
                return Err(format!("cannot write the keys to read: {error}"));
            }
            sleep(BACKOFF).await;
        }
    }
    Ok(())
}

async fn once(caller: &mut impl Caller, key: u64, limit: Duration) -> Result<(), String> {
    timeout(limit, caller.call(key)).await.unwrap_or_else(|_| Err("timeout".to_owned()))
}

/// Lets all workers send requests at the same time. They keep their connections.
async fn together<C: Caller + 'static>(
    workers: Vec<Worker<C>>,
    pacer: Rc<Pacer>,
) -> Result<Vec<Worker<C>>, String> {
    let tasks = workers.into_iter().map(|mut worker| {
        let pacer = Rc::clone(&pacer);
        tokio::task::spawn_local(async move {
            worker.run(&pacer).await;
            worker
        })
    });
    let mut workers = Vec::new();
    for task in tasks.collect::<Vec<_>>() {
        workers.push(task.await.map_err(|error| error.to_string())?);
    }
    Ok(workers)
}

struct Worker<C> {
    caller: C,
    keys: u64,
    random: Random,
    timeout: Duration,
    report: Rc<RefCell<Report>>,
}

impl<C: Caller> Worker<C> {
    /// Sends requests for random keys until it is time to stop.
    async fn run(&mut self, pacer: &Pacer) {
        while let Some(due) = pacer.next().await {
            let key = self.random.next() % self.keys;
            let outcome = once(&mut self.caller, key, self.timeout).await;
            match outcome {
                Ok(()) => self.report.borrow_mut().done(due.elapsed()),
                Err(error) => {
                    self.report.borrow_mut().error(&error);
                    sleep(BACKOFF).await;
                }
            }
        }
    }
}
