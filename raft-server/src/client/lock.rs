//! Locks and elections: whoever holds one may run a command, and stops it before anybody else can hold the
//! lock. If the machine sleeps meanwhile, the command is stopped when it wakes up.
//!
//! Whoever waits has a key `NAME/LEASE` with a lease of its own. The oldest key holds the lock, so the
//! order is fair. The revision that created the key is the fencing token.

use std::hash::{BuildHasher as _, RandomState};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use raft_node::blocking::leases::{Keep, Kept, now};
use raft_node::client::{Client, Request, WatchRequest, encoded};
use raft_node::core::types::LogIndex;
use raft_node::kv::Keys;
use rustix::process::{Signal, kill_process};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use super::args::Hold;
use super::call::print;
use crate::failure::{Failure, UNAVAILABLE, say};
use crate::program;
use crate::signals::Signals;

/// How long to try to end the lease early.
const GIVE_BACK: Duration = Duration::from_secs(1);
/// How long to wait after a watch has failed.
const PAUSE: Duration = Duration::from_millis(50);
/// The least time that a command gets to end by itself. It matters if the machine slept until the lease was
/// over.
const LAST_MOMENT: Duration = Duration::from_millis(500);

#[derive(Deserialize)]
struct Leased {
    lease: u64,
}

#[derive(Deserialize)]
struct Written {
    created: u64,
}

#[derive(Deserialize)]
struct Listed {
    items: Vec<Place>,
    revision: u64,
}

#[derive(Deserialize)]
struct Place {
    #[serde(default)]
    key: String,
    created: u64,
}

fn read<'a, T: Deserialize<'a>>(answer: &'a str) -> Result<T, Failure> {
    serde_json::from_str(answer)
        .map_err(|error| Failure::new(UNAVAILABLE, format!("an answer is unreadable: {error}")))
}

/// Waits for the lock, and holds it until the command ends, or a signal arrives if there is none. Others see
/// `value` meanwhile.
///
/// # Errors
/// The exit code of the command, or the loss of the lock.
pub(super) async fn hold(client: &Client, name: &str, value: Value, hold: Hold) -> Result<(), Failure> {
    let mut signals = Signals::take()?;
    let lease = tokio::select! {
        lease = keep_lease(client, hold.ttl) => lease?,
        () = signals.next() => return Err(interrupted()),
    };
    let held = async {
        let token = tokio::select! {
            token = wait_for_turn(client, &lease, name, &value) => token?,
            () = signals.next() => return Err(interrupted()),
        };
        match hold.command.split_first() {
            None => {
                print(format!("held, token {token}\n").as_bytes())?;
                tokio::select! {
                    () = signals.next() => Ok(()),
                    () = ends(&lease, Duration::ZERO) => Err(lost(name)),
                }
            }
            Some((program, arguments)) => {
                let child = Command::new(program)
                    .args(arguments)
                    .env("RAFT_TOKEN_OF_LOCK", token.to_string())
                    .spawn();
                let child =
                    child.map_err(|error| Failure::usage(format!("cannot run {program}: {error}")))?;
                let done = run(child, &lease, &mut signals).await?;
                if done { Ok(()) } else { Err(lost(name)) }
            }
        }
    };
    let done = held.await;
    lease.end();
    // If this fails, the lease ends by itself.
    let _ = Keep::revoke(client, lease.id(), GIVE_BACK).await;
    done
}

fn interrupted() -> Failure {
    Failure::silent(128 + 2)
}

fn lost(name: &str) -> Failure {
    Failure::new(
        UNAVAILABLE,
        format!("{name} may be held by somebody else now: the cluster did not answer in time"),
    )
}

/// Creates a lease, and keeps it alive in the background.
async fn keep_lease(client: &Client, ttl: Duration) -> Result<Arc<Kept>, Failure> {
    let began = now();
    // The cluster would choose a log index, which a new cluster at the same address gives to another lease.
    // Every reader of JSON can represent 53 bits.
    let id = (RandomState::new().hash_one(()) >> 12) | (1 << 52);
    let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
    let body = json!({ "lease": id, "ttl_ms": ttl_ms }).to_string();
    let Leased { lease } = read(&client.request(Request::Post { path: "/api/leases", json: &body }).await?)?;
    let lease = Arc::new(Kept::new(lease, ttl, now() - began));
    let kept = Arc::clone(&lease);
    let client = client.clone();
    // More often than other leases, because the command is stopped before the lease ends.
    tokio::spawn(async move { kept.keep(&client, ttl / 4).await });
    Ok(lease)
}

/// Returns once no more than `margin` is left of the lease. Looks often, because timers stand still while the
/// machine sleeps.
async fn ends(lease: &Kept, margin: Duration) {
    while let Some(left) = lease.left().checked_sub(margin).filter(|left| !left.is_zero()) {
        sleep(left.min(lease.ttl() / 20)).await;
    }
}

/// Takes a place, and waits until all who came before are gone. Returns the token. Keeps the place through an
/// outage: only a leader ends leases, and a new one starts their time anew.
async fn wait_for_turn(client: &Client, lease: &Kept, name: &str, value: &Value) -> Result<u64, Failure> {
    let prefix = format!("{name}/");
    let key = format!("{prefix}{}", lease.id());
    let place = json!({
        "key": key,
        "value": value,
        "lease": lease.id(),
        "if": { "absent": true },
    });
    let request = Request::Post { path: "/api/set", json: &place.to_string() };
    let Written { created: token } = read(&client.request(request).await?)?;
    let mut is_away = false;
    loop {
        let (items, revision) = match places(client, &prefix).await {
            Err(failure) if failure.code() == UNAVAILABLE => {
                if !std::mem::replace(&mut is_away, true) {
                    say(&format!("raft-server: still waiting: {}", failure.message().unwrap_or_default()));
                }
                sleep(PAUSE).await;
                continue;
            }
            found => found?,
        };
        is_away = false;
        if items.iter().all(|place| place.key != key) {
            return Err(lost(name));
        }
        let before =
            items.into_iter().filter(|place| place.created < token).max_by_key(|place| place.created);
        let Some(before) = before else {
            if lease.rely() {
                return Ok(token);
            }
            sleep(PAUSE).await; // after an outage, the lease has to be kept first
            continue;
        };
        let keys = Keys::One(before.key.into());
        let request = WatchRequest { keys, since: Some(revision), previous: false };
        // Look again as often as the lease is kept: the node that is watched may hang.
        let look = lease.ttl() / 3;
        let changed = async { client.with_timeout(look).watch(request).await?.next().await };
        if let Ok(Err(_)) = timeout(look, changed).await {
            // If this lasts, listing the places fails, too.
            sleep(PAUSE).await;
        }
    }
}

/// Returns all places: the keys that end with a lease.
async fn places(client: &Client, prefix: &str) -> Result<(Vec<Place>, LogIndex), Failure> {
    let path = format!("/api/keys?values=false&prefix={}", encoded(prefix));
    let Listed { items, revision } = read(&client.request(Request::Get { path: &path }).await?)?;
    let is_place =
        |place: &Place| place.key.strip_prefix(prefix).is_some_and(|lease| lease.parse::<u64>().is_ok());
    Ok((items.into_iter().filter(is_place).collect(), LogIndex(revision)))
}

/// Waits for the command, and stops it before the lease ends. Returns whether the lease lasted.
async fn run(mut child: Child, lease: &Kept, signals: &mut Signals) -> Result<bool, Failure> {
    // The command gets the last fifth of the time to end by itself.
    let status = loop {
        tokio::select! {
            status = child.wait() => break status?,
            () = signals.next() => tell(&child, Signal::TERM),
            () = ends(lease, lease.ttl() / 5) => {
                tell(&child, Signal::TERM);
                // The command ends even if the lease is kept again meanwhile.
                let over = timeout(lease.left(), ends(lease, Duration::ZERO));
                let last_moment = sleep(LAST_MOMENT.min(lease.ttl() / 10));
                tokio::select! {
                    status = child.wait() => drop(status?),
                    _ = async { tokio::join!(over, last_moment) } => tell(&child, Signal::KILL),
                }
                child.wait().await?;
                return Ok(false);
            }
        }
    };
    match code(status) {
        0 => Ok(true),
        code => Err(Failure::silent(code)),
    }
}

fn tell(child: &Child, signal: Signal) {
    if let Some(pid) = program::pid(child) {
        // Ignore an error: the command has just ended.
        let _ = kill_process(pid, signal);
    }
}

/// The exit code as a shell reports it.
fn code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| Some(128 + status.signal()?));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use raft_node::blocking;
    use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};

    use super::*;

    /// How long a test waits for anything.
    const PATIENCE: Duration = Duration::from_secs(20);

    /// A cluster that keeps every lease.
    struct Keeps;

    impl Keep for Keeps {
        async fn keep(&self, _: u64, _: Duration) -> Result<(), blocking::Failure> {
            Ok(())
        }

        async fn revoke(&self, _: u64, _: Duration) -> Result<(), blocking::Failure> {
            unreachable!("the tests only run the command")
        }
    }

    /// Runs a script that prints `ready`, with a lease of which so much is left. Soon after, `meanwhile` does
    /// something to the lease. Returns whether the lease lasted, and what else the script printed.
    fn run_script(
        script: &str,
        ttl: Duration,
        left: Duration,
        meanwhile: impl AsyncFnOnce(&Kept),
    ) -> (bool, String) {
        let work = async {
            let mut signals = Signals::take().expect("signals");
            let mut shell = Command::new("sh");
            shell.args(["-c", script]).stdout(Stdio::piped()).kill_on_drop(true);
            let mut child = shell.spawn().expect("a shell");
            let mut said = BufReader::new(child.stdout.take().expect("its output"));
            let mut text = String::new();
            said.read_line(&mut text).await.expect("it is ready");
            let lease = Kept::new(1, ttl, ttl - left);
            assert!(lease.rely());
            let later = async {
                sleep(Duration::from_millis(100)).await;
                meanwhile(&lease).await;
                std::future::pending().await
            };
            let lasted = tokio::select! {
                lasted = run(child, &lease, &mut signals) => lasted.expect("no failure"),
                never = later => never,
            };
            text.clear();
            said.read_to_string(&mut text).await.expect("it has ended");
            (lasted, text)
        };
        let runtime = crate::runtime().expect("a runtime");
        runtime.block_on(async { timeout(PATIENCE, work).await }).expect("it ends in time")
    }

    /// The lease is kept again while the command gets its last moments.
    #[test]
    fn a_lease_that_is_kept_late_does_not_stop_the_command_from_being_stopped() {
        let ttl = Duration::from_secs(2);
        let script = "trap '' TERM; echo ready; exec sleep 30";
        let keep = async |lease: &Kept| lease.keep(&Keeps, ttl / 100).await;
        assert_eq!(run_script(script, ttl, ttl / 5, keep), (false, String::new()));
    }

    /// When the machine wakes up, the time has jumped, and the timers have not.
    #[test]
    fn a_command_is_stopped_after_the_machine_slept_and_can_clean_up() {
        let script = "trap 'kill $!; echo clean; exit' TERM; sleep 30 >/dev/null & echo ready; wait";
        let ttl = Duration::from_secs(30);
        let (lasted, said) = run_script(script, ttl, ttl, async |lease| assert!(lease.lose()));
        assert_eq!((lasted, said.as_str()), (false, "clean\n"));
    }
}
