//! `client watch`: prints changes, or runs a command for each.

use raft_node::changes_to_json;
use raft_node::store::{Changes, Keys, Revision, Store, Value, Watch, WatchRequest};
use raft_node::value::{BytesAs, to_json};
use tokio::process::Command;
use tokio::time::Instant;

use super::args::OutputFormat;
use super::execute::print;
use super::{escape, format};
use crate::failure::{Failure, one_line, print_stderr};

/// Watches keys until the process is stopped.
///
/// # Errors
/// When no node can serve the watch at first, the nodes have compacted the next changes, or the command
/// cannot be run.
pub(super) async fn run(
    store: &Store,
    keys: Keys,
    since: Option<u64>,
    command: &[String],
    output: OutputFormat,
) -> Result<(), Failure> {
    let mut watcher =
        store.watch_raw(WatchRequest { keys, since: since.map(Revision), previous: false }).await?;
    loop {
        let changes = next(&mut watcher, store).await?;
        match (command.split_first(), output) {
            (Some((program, arguments)), _) => {
                let run = Command::new(program)
                    .args(arguments)
                    .env("RAFT_CHANGE", changes_to_json(&changes))
                    .status();
                run.await.map_err(|error| Failure::usage(format!("cannot run {program}: {error}")))?;
            }
            (None, OutputFormat::Json) => print(&format::line(changes_to_json(&changes)))?,
            (None, OutputFormat::Text) => print(text(&changes).as_bytes())?,
        }
    }
}

/// Waits for the next changes, through outages of any length. Prints one warning per outage.
async fn next(watcher: &mut Watch, store: &Store) -> Result<Changes, raft_node::Failure> {
    let mut is_known = false;
    loop {
        let began = Instant::now();
        match watcher.next().await.expect("it ends only after the errors that return here") {
            Err(error) if error.code.is_outage() => {
                // Without a connection, the call would have ended sooner: so this is another outage.
                let is_new = began.elapsed() > store.timeout() * 2;
                if is_new || !is_known {
                    let reason = one_line(&error.to_string());
                    print_stderr(&format!("raft-server: the watch resumes when a node responds: {reason}"));
                }
                is_known = true;
            }
            result => return result,
        }
    }
}

/// One line for each key: its revision, and its new value as JSON. The key is a JSON string if it contains
/// whitespace, so that each line can be read in one way only.
fn text(changes: &Changes) -> String {
    let line = |changed: &raft_node::kv::Changed| {
        let key = match std::str::from_utf8(&changed.now.key) {
            Ok(key) => escape::word(key).into_owned(),
            Err(_) => to_json(&Value::Bytes(changed.now.key.clone()), BytesAs::Text),
        };
        match changed.now.value.as_ref().filter(|_| !changed.deleted) {
            Some(value) => {
                let value = escape::json(&to_json(value, BytesAs::Text));
                format!("{} set {key} {value}\n", changes.revision)
            }
            None => format!("{} delete {key}\n", changes.revision),
        }
    };
    changes.changes.iter().map(line).collect()
}
