//! Watches the keys that others write, and counts the changes that arrive.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Instant;

use memchr::memmem::Finder;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::args::{Args, TargetApi};
use crate::http::Connection;
use crate::requests::RequestBuilder;

/// Runs all watchers, and returns how many changes they received together.
pub async fn run(args: &Rc<Args>) -> Result<Value, String> {
    if args.target == TargetApi::Python {
        return Err("the state machine in Python has nothing to watch".to_owned());
    }
    let seen = Rc::new(Cell::new(0_u64));
    let mut watchers = Vec::new();
    for n in 0..args.connections as usize {
        let endpoint = args.endpoints[n % args.endpoints.len()];
        let connection = Connection::open(endpoint, args.tls.as_ref())
            .await
            .map_err(|error| format!("connect: {error}"))?;
        watchers.push(tokio::task::spawn_local(follow(connection, Rc::clone(args), Rc::clone(&seen))));
    }
    sleep(args.warmup).await;
    let before = seen.get();
    let began = Instant::now();
    sleep(args.seconds).await;
    let changes = seen.get() - before;
    let took = began.elapsed().as_secs_f64();
    let ended = watchers.iter().filter(|watcher| watcher.is_finished()).count();
    watchers.iter().for_each(|watcher| watcher.abort());
    Ok(json!({
        "target": args.target.name(),
        "operation": args.operation.name(),
        "connections": args.connections,
        "seconds": took,
        "changes": changes,
        "changes_per_second": (changes as f64 / took).round(),
        "ended_early": ended,
    }))
}

async fn follow(mut connection: Connection, args: Rc<Args>, seen: Rc<Cell<u64>>) {
    let mut requests = RequestBuilder::new(args.target, args.operation, args.value_bytes);
    let mark = requests.mark_of_a_change();
    let finder = Finder::new(mark);
    let request = requests.about(0).to_vec();
    let count = |data: &[u8]| {
        seen.set(seen.get() + finder.find_iter(data).count() as u64);
        // The end may be the beginning of a mark.
        data.len().min(mark.len() - 1)
    };
    // A watch ends only with its connection, and that is counted.
    let _ = connection.read_on(&request, count).await;
}
