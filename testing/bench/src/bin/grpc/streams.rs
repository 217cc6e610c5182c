//! Holds watches and leases, and counts what arrives for them.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use raft_bench::args::Args;
use raft_bench::values::key;
use serde_json::{Value, json};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{interval, sleep};

use crate::channel::{Channel, Stream};
use crate::proto;

/// The TTL of each lease, in seconds.
const TTL: u64 = 10;
/// Like etcd's Go client, this one renews a lease after a third of its TTL, and checks twice a second.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(TTL * 1000 / 3);
const KEEP_ALIVE_SLOTS: u32 = 7;
/// How long the watches may take to open.
const WATCH_OPEN_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Default)]
struct Counts {
    created: u64,
    changes: u64,
    kept: u64,
    /// Watches, leases and streams that have ended.
    ended: u64,
}

type SharedCounts = Rc<RefCell<Counts>>;
type Leases = Rc<RefCell<Vec<u64>>>;

/// Spreads the watches and leases over the connections. Says `ready` on stderr once all of them exist.
pub(crate) async fn run(args: &Args, channels: &[Channel]) -> Result<Value, String> {
    let counts = SharedCounts::default();
    let mut granting = JoinSet::new();
    for (n, channel) in channels.iter().enumerate() {
        let share = |total: u64| (n as u64..total).step_by(channels.len());
        let ranges = match args.watches {
            Some(watches) => share(watches).map(|n| (key(args.first_key + n % args.keys), "")).collect(),
            None => vec![("key-".to_owned(), "key.")],
        };
        spawn_local(watch(channel.clone(), ranges, Rc::clone(&counts)));
        granting.spawn_local(hold_leases(channel.clone(), share(args.leases).count(), Rc::clone(&counts)));
    }
    let held = granting.join_all().await.into_iter().collect::<Result<Vec<_>, String>>()?;
    let began = Instant::now();
    while counts.borrow().created < args.watches.unwrap_or(channels.len() as u64) {
        if began.elapsed() > WATCH_OPEN_TIMEOUT {
            return Err("the watches do not open".to_owned());
        }
        sleep(Duration::from_millis(10)).await;
    }
    eprintln!("ready");
    sleep(args.warmup).await;
    let before = *counts.borrow();
    let began = Instant::now();
    sleep(args.seconds).await;
    let after = *counts.borrow();
    let took = began.elapsed().as_secs_f64();
    let mut revoking = JoinSet::new();
    for (channel, leases) in held {
        revoking.spawn_local(revoke(channel, leases.take()));
    }
    revoking.join_all().await.into_iter().collect::<Result<(), String>>()?;
    Ok(json!({
        "target": args.target.name(),
        "operation": args.operation.name(),
        "connections": channels.len(),
        "seconds": took,
        "changes": after.changes - before.changes,
        "changes_per_second": ((after.changes - before.changes) as f64 / took).round(),
        "kept_per_second": ((after.kept - before.kept) as f64 / took).round(),
        "ended_early": after.ended,
    }))
}

/// Watches these keys or ranges on one stream.
async fn watch(channel: Channel, ranges: Vec<(String, &str)>, counts: SharedCounts) {
    let stream = channel.begin("/etcdserverpb.Watch/Watch");
    for (key, end) in ranges {
        let mut create = Vec::new();
        proto::push_bytes(&mut create, 1, key.as_bytes());
        proto::push_bytes(&mut create, 2, end.as_bytes());
        let mut request = Vec::new();
        proto::push_bytes(&mut request, 1, &create);
        stream.send(&request, false).await;
    }
    follow(&stream, &counts, |counts, response| {
        for (field, _) in proto::fields(response) {
            match field {
                3 => counts.created += 1,
                4 => counts.ended += 1,
                11 => counts.changes += 1,
                _ => {}
            }
        }
    })
    .await;
}

/// Counts the responses of a stream, and its end.
async fn follow(stream: &Stream, counts: &SharedCounts, count: impl Fn(&mut Counts, &[u8])) {
    while stream.receive(|response| count(&mut counts.borrow_mut(), response)).await {}
    counts.borrow_mut().ended += 1;
}

/// Creates leases with a key each, and renews them in the background. Returns once all exist.
async fn hold_leases(
    channel: Channel,
    count: usize,
    counts: SharedCounts,
) -> Result<(Channel, Leases), String> {
    let leases = Leases::default();
    if count == 0 {
        return Ok((channel, leases));
    }
    let stream = Rc::new(channel.begin("/etcdserverpb.Lease/LeaseKeepAlive"));
    spawn_local(keep(Rc::clone(&stream), Rc::clone(&leases)));
    spawn_local(async move {
        let count = |counts: &mut Counts, response: &[u8]| match proto::number(response, 3) {
            0 => counts.ended += 1,
            _ => counts.kept += 1,
        };
        follow(&stream, &counts, count).await;
    });
    for _ in 0..count {
        let mut request = Vec::new();
        proto::push_number(&mut request, 1, TTL);
        let lease = channel.call("/etcdserverpb.Lease/LeaseGrant", &request, |found| proto::number(found, 2));
        let lease = lease.await.map_err(|error| format!("cannot create a lease: {error}"))?;
        leases.borrow_mut().push(lease);
        request.clear();
        proto::push_bytes(&mut request, 1, format!("lease-{lease:x}").as_bytes());
        proto::push_number(&mut request, 3, lease);
        channel.call("/etcdserverpb.KV/Put", &request, |_| ()).await?;
    }
    Ok((channel, leases))
}

async fn revoke(channel: Channel, leases: Vec<u64>) -> Result<(), String> {
    for lease in leases {
        let mut request = Vec::new();
        proto::push_number(&mut request, 1, lease);
        let revoked = channel.call("/etcdserverpb.Lease/LeaseRevoke", &request, |_| ()).await;
        revoked.map_err(|error| format!("cannot revoke a lease: {error}"))?;
    }
    Ok(())
}

/// Renews a share of the leases at each tick.
async fn keep(stream: Rc<Stream>, leases: Leases) {
    let mut looks = interval(KEEP_ALIVE_INTERVAL / KEEP_ALIVE_SLOTS);
    for part in (0..KEEP_ALIVE_SLOTS as usize).cycle() {
        looks.tick().await;
        let due: Vec<u64> =
            leases.borrow().iter().skip(part).step_by(KEEP_ALIVE_SLOTS as usize).copied().collect();
        for lease in due {
            let mut request = Vec::new();
            proto::push_number(&mut request, 1, lease);
            stream.send(&request, false).await;
        }
    }
}
