//! Guided tours. A tour is a script that acts on a calm world and stops at the moments that it explains, and
//! a text with a section for each stop.
//!
//! A script does only what a user can do, and cannot choose which timer runs out first. It returns `None` if
//! chance goes another way than its text, and the next seed is tried. What Raft promises, it asserts.

mod director;
mod scripts;

use raft_core::types::Time;
use serde::Serialize;

use super::link::{Cluster, Play, wrong};
use director::Director;

/// How many seeds are tried for a tour.
const TRIES: u64 = 3000;

struct Tour {
    name: &'static str,
    cluster: Cluster,
    /// The seed to try first. If a change of the core makes it go another way, later ones are tried.
    seed: u64,
    script: fn(&mut Director) -> Option<()>,
    /// Sections that begin with `## NAME: TITLE`. The one named `question` ends the tour.
    text: &'static str,
}

const TOURS: [Tour; 7] = [
    Tour {
        name: "election",
        cluster: Cluster::New(3),
        seed: 5,
        script: scripts::election,
        text: include_str!("election.txt"),
    },
    Tour {
        name: "split-vote",
        cluster: Cluster::New(3),
        seed: 131,
        script: scripts::split_vote,
        text: include_str!("split-vote.txt"),
    },
    Tour {
        name: "cut-off",
        cluster: Cluster::New(3),
        seed: 7,
        script: scripts::cut_off,
        text: include_str!("cut-off.txt"),
    },
    Tour {
        name: "figure-7",
        cluster: Cluster::Figure7,
        seed: 7,
        script: scripts::figure_7,
        text: include_str!("figure-7.txt"),
    },
    Tour {
        name: "figure-8",
        cluster: Cluster::New(5),
        seed: 24,
        script: scripts::figure_8,
        text: include_str!("figure-8.txt"),
    },
    Tour {
        name: "figure-8-safe",
        cluster: Cluster::New(5),
        seed: 24,
        script: scripts::figure_8_safe,
        text: include_str!("figure-8-safe.txt"),
    },
    Tour {
        name: "lost-disk",
        cluster: Cluster::New(3),
        seed: 5,
        script: scripts::lost_disk,
        text: include_str!("lost-disk.txt"),
    },
];

/// What a tour says, and when.
#[derive(Debug, Serialize)]
pub(super) struct Told {
    name: &'static str,
    stops: Vec<Stop>,
    question: Section,
}

#[derive(Debug, Serialize)]
struct Stop {
    at: u64,
    #[serde(flatten)]
    section: Section,
}

#[derive(Debug, Serialize)]
struct Section {
    name: &'static str,
    title: &'static str,
    /// Paragraphs, with `**` around the words to stress.
    text: &'static str,
}

impl Told {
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
pub(super) fn find(name: &str) -> Result<(Play, Told), String> {
    let tour =
        TOURS.iter().find(|tour| tour.name == name).ok_or_else(|| wrong("the name of a tour", name))?;
    let rehearse = |seed| {
        let mut director = Director::new(seed, tour.cluster);
        (tour.script)(&mut director).map(|()| director)
    };
    let director = (tour.seed..tour.seed + TRIES).find_map(rehearse).expect("a seed goes as the tour says");
    let stop = |(at, name): &(Time, &str)| Stop { at: at.as_micros(), section: section(tour.text, name) };
    let stops = director.stops.iter().map(stop).collect();
    Ok((director.play, Told { name: tour.name, stops, question: section(tour.text, "question") }))
}

fn section(text: &'static str, wanted: &str) -> Section {
    let sections = text.split("## ").filter_map(|section| {
        let (name, rest) = section.split_once(": ")?;
        let (title, text) = rest.split_once('\n')?;
        Some(Section { name, title, text: text.trim() })
    });
    sections.into_iter().find(|section| section.name == wanted).expect("each stop has a text")
}
