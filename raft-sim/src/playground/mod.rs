//! The playground: turns a link into a film of simulated servers, which its page plays.
//!
//! [`answer`] keeps no state. It runs the world of the link from its beginning each time, so a link always
//! shows the same, and the page steps back by itself. `raft-server playground` calls it natively, and the
//! static playground as WebAssembly.
//!
//! | link | shows |
//! | --- | --- |
//! | `seed=1&servers=3&do=500:kill:n1,900.5:set:n2:x:1` | a calm run, with acts at these milliseconds |
//! | `tour=figure-8` | a guided tour |
//! | `run=17&without=net.drop&operations=20` | a seed of `raft-sim`, at the step where a check fails |
//! | `file` | a node's recording, or a film that `raft-sim` has saved |
//!
//! `at=412.5` names the millisecond that the film must contain.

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

use crate::film::{Camera, Film};
use crate::world::World;
use crate::{Failure, Options, words_of};
pub use link::link_of_seed;
use link::{LONGEST, Play, Subject};
use tours::Told;

/// The port on which `raft-server playground` listens by default.
pub const PORT: u16 = 8081;

/// How a saved film begins.
const SAVED: &str = "{\"about\":";

/// What the page must know of a film.
#[derive(Debug, Default, Serialize)]
struct About {
    /// `play`, `tour`, `run` or `recording`.
    kind: &'static str,
    /// The link without a moment. For a tour, the link of the same run without its texts.
    link: String,
    /// The first and the last microsecond of the whole run.
    begin: u64,
    end: u64,
    /// The microsecond at which the page opens, unless the link names one.
    opens: u64,
    /// Whether no other part of the run can be had.
    saved: bool,
    tour: Option<Told>,
    broken: Option<Broken>,
}

/// Why a run has ended early.
#[derive(Debug, Serialize)]
struct Broken {
    property: String,
    /// What the property demands.
    rule: &'static str,
    /// The message of the check.
    message: String,
    /// The last event that a server got. `None` if the check looks at the whole run, after its end.
    event: Option<String>,
}

#[derive(Serialize)]
struct Answer<'a> {
    about: &'a About,
    film: &'a Film,
}

/// A film that is being made.
struct Take {
    about: About,
    camera: Camera,
}

thread_local! {
    /// The film of this thread. It is not on the stack, because WebAssembly does not unwind after a panic.
    static TAKE: RefCell<Option<Take>> = const { RefCell::new(None) };
}

/// Returns the film of a link as JSON, or `{"error": "…"}`. `file` is empty unless the user has chosen one.
#[must_use]
pub fn answer(link: &str, file: &[u8]) -> String {
    respond(|| {
        let (subject, at) = link::read(link)?;
        match subject {
            Subject::Play(play) => film_play(&play, at.unwrap_or_default()),
            Subject::Tour(name) => film_tour(&name)?,
            Subject::Run { seed, options, bug: None } => film_seed(seed, &options, None, at),
            Subject::Run { seed, options, bug: Some(bug) } => {
                let wanted = link_of_seed(seed, &options, Some(&bug));
                let is_wanted = |text: &String| text.contains(&format!("\"link\":\"{wanted}\""));
                return saved(file).filter(is_wanted).map(Some).ok_or_else(|| NO_BUGS.to_owned());
            }
            Subject::File if file.is_empty() => return Err(NO_FILE.to_owned()),
            Subject::File if file.starts_with(SAVED.as_bytes()) => {
                return saved(file).map(Some).ok_or_else(|| "This saved run is damaged.".to_owned());
            }
            Subject::File => recording::film(file, at)?,
        }
        Ok(None)
    })
}

const NO_FILE: &str = "A link cannot contain a file. Choose it with “Open a file”.";
const NO_BUGS: &str = "This program has no planted bugs. raft-sim has saved the run in a file: choose it \
                       with “Open a file”, or start raft-server playground with it.";

/// Returns the end of a seed's run as a file for [`answer`]. `bug` names the bug that the caller has planted.
#[must_use]
pub fn save(seed: u64, options: &Options, bug: &str) -> String {
    respond(|| {
        film_seed(seed, options, Some(bug), None);
        Ok(None)
    })
}

/// Returns the result of [`answer`] after it has panicked with this message, where panics do not unwind. Call
/// it in the panic hook.
#[must_use]
pub fn answer_after_panic(message: &str) -> String {
    finish(Some(Failure::from_words(message)))
}

/// Calls `make`, and returns the film that it has made, or the text that it returns.
fn respond(make: impl FnOnce() -> Result<Option<String>, String>) -> String {
    match catch_unwind(AssertUnwindSafe(make)) {
        Ok(Ok(None)) => finish(None),
        Ok(Ok(Some(text))) => text,
        Ok(Err(why)) => {
            TAKE.take();
            error(&why)
        }
        Err(panic) => answer_after_panic(&words_of(panic.as_ref())),
    }
}

fn error(why: &str) -> String {
    serde_json::json!({ "error": why }).to_string()
}

fn saved(file: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(file).ok().filter(|text| text.starts_with(SAVED))?;
    serde_json::from_str::<serde::de::IgnoredAny>(text).ok().map(|_| text.to_owned())
}

/// Begins this thread's film of the time around `target`.
fn begin(about: About, target: Option<Time>) -> Camera {
    let camera = Rc::new(RefCell::new(Film::new(target)));
    TAKE.set(Some(Take { about, camera: camera.clone() }));
    camera
}

fn describe(change: impl FnOnce(&mut About)) {
    TAKE.with_borrow_mut(|take| take.as_mut().map(|take| change(&mut take.about)));
}

/// Ends this thread's film, and returns it as JSON.
fn finish(failure: Option<Failure>) -> String {
    let cannot = |failure: Option<Failure>| {
        error(&format!("The playground has failed: {}", failure.map(|it| it.message).unwrap_or_default()))
    };
    let Some(Take { mut about, camera }) = TAKE.take() else { return cannot(failure) };
    let Ok(mut film) = camera.try_borrow_mut() else { return cannot(failure) };
    film.finish();
    if about.end == 0 || failure.is_some() {
        about.end = film.now().as_micros();
    }
    if let Some(Failure { check, message }) = failure {
        about.opens = about.end;
        film.tell(None, format!("The check “{check}” fails."));
        let rule = properties::rule(&check);
        about.broken = Some(Broken { property: check, rule, message, event: film.latest_event() });
    }
    serde_json::to_string(&Answer { about: &about, film: &film })
        .unwrap_or_else(|why| error(&why.to_string()))
}

fn film_play(play: &Play, at: Time) {
    let about = About { kind: "play", link: play.link(), end: LONGEST.as_micros(), ..About::default() };
    perform(play, &begin(about, Some(at.min(LONGEST))), LONGEST);
}

fn film_tour(name: &str) -> Result<(), String> {
    let (play, told) = tours::find(name)?;
    let end = told.end();
    let about = About { kind: "tour", link: play.link(), tour: Some(told), ..About::default() };
    perform(&play, &begin(about, Some(Time::ZERO)), end);
    Ok(())
}

/// Runs a calm world until `end`, or until the film is complete.
fn perform(play: &Play, camera: &Camera, end: Time) -> World {
    let end = end.min(camera.borrow().until());
    let mut world = World::calm(play.seed, play.cluster.servers());
    world.film_with(camera.clone());
    world.switch_on(play.cluster.pasts());
    for (at, act) in play.acts.iter().take_while(|(at, _)| *at <= end) {
        world.advance_to(*at);
        world.act(act);
    }
    world.advance_to(end);
    world
}

fn film_seed(seed: u64, options: &Options, bug: Option<&str>, at: Option<Time>) {
    let link = link_of_seed(seed, options, bug);
    let mut world = World::of_seed(seed, options);
    world.film_with(begin(About { kind: "run", link, saved: bug.is_some(), ..About::default() }, at));
    world.run();
}
