//! Guided tours. A tour is a script that drives an interactive run and stops at the moments that it explains,
//! and a text with a section for each stop.
//!
//! A script does only what a user can do, and cannot choose which timer expires first. It returns `None` if
//! the run deviates from its text, and the next seed is tried. It asserts Raft's guarantees.

mod script_runner;
mod scripts;

use raft_core::types::Time;
use serde::Serialize;

use super::link::{InitialCluster, InteractiveRun, invalid_value};
use script_runner::ScriptRunner;

/// How many seeds are tried for a tour.
const MAX_SEEDS: u64 = 3000;

struct Tour {
    name: &'static str,
    cluster: InitialCluster,
    /// The seed to try first. If a change of the core makes its run deviate, later ones are tried.
    seed: u64,
    script: fn(&mut ScriptRunner) -> Option<()>,
    /// Sections that begin with `## NAME: TITLE`. The one named `question` ends the tour.
    text: &'static str,
}

const TOURS: [Tour; 7] = [
    Tour {
        name: "election",
        cluster: InitialCluster::New(3),
        seed: 5,
        script: scripts::election,
        text: include_str!("election.txt"),
    },
    Tour {
        name: "split-vote",
        cluster: InitialCluster::New(3),
        seed: 131,
        script: scripts::split_vote,
        text: include_str!("split-vote.txt"),
    },
    Tour {
        name: "cut-off",
        cluster: InitialCluster::New(3),
        seed: 7,
        script: scripts::cut_off,
        text: include_str!("cut-off.txt"),
    },
    Tour {
        name: "figure-7",
        cluster: InitialCluster::Figure7,
        seed: 7,
        script: scripts::figure_7,
        text: include_str!("figure-7.txt"),
    },
    Tour {
        name: "figure-8",
        cluster: InitialCluster::New(5),
        seed: 24,
        script: scripts::figure_8,
        text: include_str!("figure-8.txt"),
    },
    Tour {
        name: "figure-8-safe",
        cluster: InitialCluster::New(5),
        seed: 24,
        script: scripts::figure_8_safe,
        text: include_str!("figure-8-safe.txt"),
    },
    Tour {
        name: "lost-disk",
        cluster: InitialCluster::New(3),
        seed: 5,
        script: scripts::lost_disk,
        text: include_str!("lost-disk.txt"),
    },
];

/// What a tour says, and when.
#[derive(Debug, Serialize)]
pub(super) struct Narration {
    name: &'static str,
    stops: Vec<TourStop>,
    question: TextSection,
}

#[derive(Debug, Serialize)]
struct TourStop {
    at: u64,
    #[serde(flatten)]
    section: TextSection,
}

#[derive(Debug, Serialize)]
struct TextSection {
    name: &'static str,
    title: &'static str,
    /// Paragraphs, with `**` around the words to stress.
    text: &'static str,
}

impl Narration {
    /// The time of the last stop.
    pub(super) fn end(&self) -> Time {
        Time::from_micros(self.stops.last().map_or(0, |stop| stop.at))
    }
}

/// The names of all tours.
#[cfg(test)]
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    TOURS.iter().map(|tour| tour.name)
}

/// Returns the run of a tour, and its texts.
pub(super) fn find(name: &str) -> Result<(InteractiveRun, Narration), String> {
    let tour = TOURS
        .iter()
        .find(|tour| tour.name == name)
        .ok_or_else(|| invalid_value("the name of a tour", name))?;
    let rehearse = |seed| {
        let mut runner = ScriptRunner::new(seed, tour.cluster);
        (tour.script)(&mut runner).map(|()| runner)
    };
    let runner = (tour.seed..tour.seed + MAX_SEEDS).find_map(rehearse).expect("a seed goes as the tour says");
    let stop = |(at, name): &(Time, &str)| TourStop { at: at.as_micros(), section: section(tour.text, name) };
    let stops = runner.stops.iter().map(stop).collect();
    Ok((runner.play, Narration { name: tour.name, stops, question: section(tour.text, "question") }))
}

fn section(text: &'static str, wanted: &str) -> TextSection {
    let sections = text.split("## ").filter_map(|section| {
        let (name, rest) = section.split_once(": ")?;
        let (title, text) = rest.split_once('\n')?;
        Some(TextSection { name, title, text: text.trim() })
    });
    sections.into_iter().find(|section| section.name == wanted).expect("each stop has a text")
}
