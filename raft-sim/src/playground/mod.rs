//! The playground: turns a link into a timeline of simulated servers, which its page plays.
//!
//! [`answer`] is stateless. It simulates the link's run from the start each time, so a link always shows the
//! same run, and the page can rewind by itself. `raft-server playground` calls it natively, and the static
//! playground as WebAssembly.
//!
//! | link | shows |
//! | --- | --- |
//! | `seed=1&servers=3&do=500:kill:n1,900.5:set:n2:x:1` | an interactive run, with actions at these ms |
//! | `tour=figure-8` | a guided tour |
//! | `run=17&without=net.drop&operations=20` | a seed of `raft-sim`, at the step where a check fails |
//! | `file` | a node's recording, or a timeline that `raft-sim` has saved |
//!
//! `at=412.5` names the millisecond that the timeline must contain.

mod link;
mod properties;
mod recording;
#[cfg(test)]
mod tests;
mod tours;

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use raft_core::types::Time;
use serde::Serialize;

use crate::timeline::{SharedTimeline, Timeline};
use crate::world::World;
use crate::{Failure, Options, panic_message};
pub use link::link_of_seed;
use link::{InteractiveRun, LinkTarget, MAX_DURATION};
use tours::Narration;

/// The port on which `raft-server playground` listens by default.
pub const PORT: u16 = 8081;

/// How a saved timeline begins.
const SAVED_PREFIX: &str = "{\"about\":";

/// The metadata that the page needs for a timeline.
#[derive(Debug, Default, Serialize)]
struct RunMetadata {
    /// `play`, `tour`, `run` or `recording`.
    kind: &'static str,
    /// The link without a moment. For a tour, the link of the same run without its texts.
    link: String,
    /// The first and the last microsecond of the whole run.
    begin: u64,
    end: u64,
    /// The microsecond at which the page opens, unless the link names one.
    opens: u64,
    /// Whether no other part of the run can be requested.
    saved: bool,
    tour: Option<Narration>,
    broken: Option<RunFailure>,
}

/// Why a run has ended early.
#[derive(Debug, Serialize)]
struct RunFailure {
    property: String,
    /// What the property demands.
    rule: &'static str,
    /// The message of the check.
    message: String,
    /// The last event that a server got. `None` if the check looks at the whole run, after its end.
    event: Option<String>,
}

#[derive(Serialize)]
struct PageResponse<'a> {
    about: &'a RunMetadata,
    #[serde(rename = "film")]
    timeline: &'a Timeline,
}

/// A run whose timeline is being captured.
struct RunInProgress {
    about: RunMetadata,
    shared_timeline: SharedTimeline,
}

thread_local! {
    /// The timeline of this thread. It is not on the stack, because WebAssembly does not unwind after a
    /// panic.
    static CURRENT_RUN: RefCell<Option<RunInProgress>> = const { RefCell::new(None) };
}

/// Returns the timeline of a link as JSON, or `{"error": "…"}`. `file` is empty unless the user has chosen
/// one.
#[must_use]
pub fn answer(link: &str, file: &[u8]) -> String {
    respond(|| {
        let (subject, at) = link::read(link)?;
        match subject {
            LinkTarget::Play(play) => capture_interactive(&play, at.unwrap_or_default()),
            LinkTarget::Tour(name) => capture_tour(&name)?,
            LinkTarget::Run { seed, options, bug: None } => capture_seed(seed, &options, None, at),
            LinkTarget::Run { seed, options, bug: Some(bug) } => {
                let wanted = link_of_seed(seed, &options, Some(&bug));
                let is_wanted = |text: &String| text.contains(&format!("\"link\":\"{wanted}\""));
                return saved(file).filter(is_wanted).map(Some).ok_or_else(|| NO_BUGS.to_owned());
            }
            LinkTarget::File if file.is_empty() => return Err(NO_FILE.to_owned()),
            LinkTarget::File if file.starts_with(SAVED_PREFIX.as_bytes()) => {
                return saved(file).map(Some).ok_or_else(|| "This saved run is corrupt.".to_owned());
            }
            LinkTarget::File => recording::capture(file, at)?,
        }
        Ok(None)
    })
}

const NO_FILE: &str = "A link cannot contain a file. Choose it with “Open a file”, or open the URL that \
                       raft-server playground FILE has printed.";
const NO_BUGS: &str = "This program has no injected bugs. raft-sim has saved the run in a file: choose it \
                       with “Open a file”, or start raft-server playground with it.";

/// Returns the end of a seed's run as a file for [`answer`]. `bug` names the bug that the caller has planted.
#[must_use]
pub fn save(seed: u64, options: &Options, bug: &str) -> String {
    respond(|| {
        capture_seed(seed, options, Some(bug), None);
        Ok(None)
    })
}

/// Returns the result of [`answer`] after it has panicked with this message, where panics do not unwind. Call
/// it in the panic hook.
#[must_use]
pub fn answer_after_panic(message: &str) -> String {
    finish(Some(Failure::from_message(message)))
}

/// Calls `make`, and returns the timeline that it has made, or the text that it returns.
fn respond(make: impl FnOnce() -> Result<Option<String>, String>) -> String {
    match catch_unwind(AssertUnwindSafe(make)) {
        Ok(Ok(None)) => finish(None),
        Ok(Ok(Some(text))) => text,
        Ok(Err(why)) => {
            CURRENT_RUN.take();
            error(&why)
        }
        Err(panic) => answer_after_panic(&panic_message(panic.as_ref())),
    }
}

fn error(why: &str) -> String {
    serde_json::json!({ "error": why }).to_string()
}

fn saved(file: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(file).ok().filter(|text| text.starts_with(SAVED_PREFIX))?;
    serde_json::from_str::<serde::de::IgnoredAny>(text).ok().map(|_| text.to_owned())
}

/// Starts this thread's timeline around the time `target`.
fn begin(about: RunMetadata, target: Option<Time>) -> SharedTimeline {
    let shared_timeline = Rc::new(RefCell::new(Timeline::new(target)));
    CURRENT_RUN.set(Some(RunInProgress { about, shared_timeline: shared_timeline.clone() }));
    shared_timeline
}

fn describe(change: impl FnOnce(&mut RunMetadata)) {
    CURRENT_RUN.with_borrow_mut(|take| take.as_mut().map(|take| change(&mut take.about)));
}

/// Ends this thread's timeline, and returns it as JSON.
fn finish(failure: Option<Failure>) -> String {
    let cannot = |failure: Option<Failure>| {
        error(&format!("The playground has failed: {}", failure.map(|it| it.message).unwrap_or_default()))
    };
    let Some(RunInProgress { mut about, shared_timeline }) = CURRENT_RUN.take() else {
        return cannot(failure);
    };
    let Ok(mut timeline) = shared_timeline.try_borrow_mut() else { return cannot(failure) };
    timeline.finish();
    if about.end == 0 || failure.is_some() {
        about.end = timeline.now().as_micros();
    }
    if let Some(Failure { check, message }) = failure {
        about.opens = about.end;
        timeline.add_caption(None, format!("The check “{check}” fails."));
        let rule = properties::rule(&check);
        about.broken = Some(RunFailure { property: check, rule, message, event: timeline.latest_event() });
    }
    serde_json::to_string(&PageResponse { about: &about, timeline: &timeline })
        .unwrap_or_else(|why| error(&why.to_string()))
}

fn capture_interactive(play: &InteractiveRun, at: Time) {
    let about = RunMetadata {
        kind: "play",
        link: play.link(),
        end: MAX_DURATION.as_micros(),
        ..RunMetadata::default()
    };
    run_actions(play, &begin(about, Some(at.min(MAX_DURATION))), MAX_DURATION);
}

fn capture_tour(name: &str) -> Result<(), String> {
    let (play, reported) = tours::find(name)?;
    let end = reported.end();
    let about =
        RunMetadata { kind: "tour", link: play.link(), tour: Some(reported), ..RunMetadata::default() };
    run_actions(&play, &begin(about, Some(Time::ZERO)), end);
    Ok(())
}

/// Runs an interactive run until `end`, or until the timeline is complete.
fn run_actions(play: &InteractiveRun, shared_timeline: &SharedTimeline, end: Time) -> World {
    let end = end.min(shared_timeline.borrow().until());
    let mut world = World::calm(play.seed, play.cluster.servers());
    world.attach_timeline(shared_timeline.clone());
    world.start_servers(play.cluster.initial_logs());
    for (at, act) in play.acts.iter().take_while(|(at, _)| *at <= end) {
        world.advance_to(*at);
        world.act(act);
    }
    world.advance_to(end);
    world
}

fn capture_seed(seed: u64, options: &Options, bug: Option<&str>, at: Option<Time>) {
    let link = link_of_seed(seed, options, bug);
    let mut world = World::of_seed(seed, options);
    world.attach_timeline(begin(
        RunMetadata { kind: "run", link, saved: bug.is_some(), ..RunMetadata::default() },
        at,
    ));
    world.run();
}
