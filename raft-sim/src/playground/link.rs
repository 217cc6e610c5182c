//! Reads and writes the links of the playground: the text after `#` in the address of its page.

use std::fmt::Write as _;

use raft_core::kv::Key;
use raft_core::types::Time;

use crate::world::{Act, Deed, Past};
use crate::{Fault, Options};

/// How long a calm run lasts.
pub(super) const LONGEST: Time = Time::from_micros(300_000_000);
/// The most acts in a link.
const MOST_ACTS: usize = 200;
/// The longest key or value, in characters.
const LONGEST_WORD: usize = 12;
/// The most operations that the clients of a seed may be asked for.
const MOST_OPERATIONS: u64 = 10_000;

const DEEDS: [(&str, Deed); 12] = [
    ("kill", Deed::Kill),
    ("unplug", Deed::Unplug),
    ("start", Deed::Start),
    ("pause", Deed::Pause),
    ("resume", Deed::Resume),
    ("isolate", Deed::Isolate),
    ("reconnect", Deed::Reconnect),
    ("delay", Deed::Delay),
    ("undelay", Deed::Undelay),
    ("fill", Deed::Fill),
    ("free", Deed::Free),
    ("wipe", Deed::Wipe),
];

/// The servers of the paper's Figure 7: its leader, and its followers (a) to (f).
const FIGURE_7: [Past; 7] = [
    (7, &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6]),
    (7, &[1, 1, 1, 4, 4, 5, 5, 6, 6]),
    (7, &[1, 1, 1, 4]),
    (7, &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6]),
    (7, &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7]),
    (7, &[1, 1, 1, 4, 4, 4, 4]),
    (7, &[1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3]),
];

/// What a link shows.
#[derive(Debug)]
pub(super) enum Subject {
    Play(Play),
    Tour(String),
    /// A seed of `raft-sim`, perhaps with a planted bug.
    Run {
        seed: u64,
        options: Options,
        bug: Option<String>,
    },
    /// A recording or a saved film.
    File,
}

/// A calm run, and what its user does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Play {
    pub(super) seed: u64,
    pub(super) cluster: Cluster,
    pub(super) acts: Vec<(Time, Act)>,
}

/// The servers with which a calm run begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cluster {
    New(usize),
    Figure7,
}

impl Cluster {
    pub(super) fn servers(self) -> usize {
        match self {
            Cluster::New(servers) => servers,
            Cluster::Figure7 => FIGURE_7.len(),
        }
    }

    pub(super) fn pasts(self) -> &'static [Past] {
        if self == Cluster::Figure7 { &FIGURE_7 } else { &[] }
    }
}

/// Returns what a link shows, and the moment that it names.
pub(super) fn read(link: &str) -> Result<(Subject, Option<Time>), String> {
    let mut fields = Fields::of(link);
    let at = fields.take("at").map(time).transpose()?;
    let subject = if fields.take("file").is_some() {
        Subject::File
    } else if let Some(name) = fields.take("tour") {
        Subject::Tour(name.to_owned())
    } else if let Some(seed) = fields.take("run") {
        let fault = |name| Fault::named(name).ok_or_else(|| wrong("a fault of raft-sim", name));
        let without = fields.list("without").map(fault).collect::<Result<_, _>>()?;
        let operations =
            fields.take("operations").map(|text| number(text, 0, MOST_OPERATIONS)).transpose()?;
        let options = Options { without, operations, wants_story: false };
        Subject::Run { seed: number(seed, 0, u64::MAX)?, options, bug: fields.take("bug").map(str::to_owned) }
    } else {
        Subject::Play(Play::read(&mut fields)?)
    };
    match fields.0.first() {
        Some((name, _)) => Err(format!("The link has {}, which does not belong there.", quoted(name))),
        None => Ok((subject, at)),
    }
}

/// Returns the link of a seed of `raft-sim`, without the address of the page.
#[must_use]
pub fn link_of_seed(seed: u64, options: &Options, bug: Option<&str>) -> String {
    let mut link = format!("run={seed}");
    if !options.without.is_empty() {
        let names: Vec<&str> = options.without.iter().map(|fault| fault.name()).collect();
        let _ = write!(link, "&without={}", names.join(","));
    }
    if let Some(operations) = options.operations {
        let _ = write!(link, "&operations={operations}");
    }
    if let Some(bug) = bug {
        let _ = write!(link, "&bug={bug}");
    }
    link
}

impl Play {
    fn read(fields: &mut Fields<'_>) -> Result<Play, String> {
        let seed = fields.take("seed").map_or(Ok(1), |text| number(text, 0, u64::MAX))?;
        let cluster = match fields.take("servers").unwrap_or("3") {
            "figure-7" => Cluster::Figure7,
            count => Cluster::New(number(count, 3, 7)? as usize),
        };
        let mut acts: Vec<(Time, Act)> = Vec::new();
        for text in fields.list("do") {
            let (at, act) = read_act(text, cluster.servers())?;
            if acts.len() == MOST_ACTS {
                return Err(format!("A run has at most {MOST_ACTS} actions. Go back, or start a new one."));
            }
            if at > LONGEST || acts.last().is_some_and(|(before, _)| at < *before) {
                return Err(wrong("an action that follows the one before it, within five minutes", text));
            }
            acts.push((at, act));
        }
        Ok(Play { seed, cluster, acts })
    }

    /// Returns the link that [`read`] turns into this run.
    pub(super) fn link(&self) -> String {
        let servers = match self.cluster {
            Cluster::New(count) => count.to_string(),
            Cluster::Figure7 => "figure-7".to_owned(),
        };
        let acts: Vec<String> = self.acts.iter().map(|(at, act)| write_act(*at, act)).collect();
        let acts = if acts.is_empty() { String::new() } else { format!("&do={}", acts.join(",")) };
        format!("seed={}&servers={servers}{acts}", self.seed)
    }
}

fn read_act(text: &str, servers: usize) -> Result<(Time, Act), String> {
    let server = |name: &str| {
        let known = (0..servers).find(|at| name == format!("n{}", at + 1));
        known.ok_or_else(|| wrong(&format!("a server from n1 to n{servers}"), name))
    };
    let key = |text| Key::new(word(text)?).map_err(|error| error.to_string());
    let unknown = || wrong("an action such as 500:kill:n1", text);
    let parts: Vec<&str> = text.split(':').collect();
    let act = match parts[1..] {
        ["heal"] => Act::Heal,
        ["cut", from, to] if from != to => Act::Cut(server(from)?, server(to)?),
        ["mend", from, to] if from != to => Act::Mend(server(from)?, server(to)?),
        ["set", at, name, value] => Act::Set(server(at)?, key(name)?, word(value)?.to_owned()),
        ["get", at, name] => Act::Get(server(at)?, key(name)?),
        [verb, at] => {
            let (_, deed) = DEEDS.iter().find(|(name, _)| *name == verb).ok_or_else(unknown)?;
            Act::On(server(at)?, *deed)
        }
        _ => return Err(unknown()),
    };
    Ok((time(parts[0])?, act))
}

fn write_act(at: Time, act: &Act) -> String {
    let act = match act {
        Act::On(server, deed) => {
            let verb = DEEDS.iter().find(|(_, known)| known == deed).map_or("", |(name, _)| name);
            format!("{verb}:n{}", server + 1)
        }
        Act::Cut(from, to) => format!("cut:n{}:n{}", from + 1, to + 1),
        Act::Mend(from, to) => format!("mend:n{}:n{}", from + 1, to + 1),
        Act::Heal => "heal".to_owned(),
        Act::Set(server, key, value) => format!("set:n{}:{}:{value}", server + 1, key.as_str()),
        Act::Get(server, key) => format!("get:n{}:{}", server + 1, key.as_str()),
    };
    format!("{}.{:03}:{act}", at.as_micros() / 1000, at.as_micros() % 1000)
}

/// The names and values of a link that were not taken yet.
struct Fields<'a>(Vec<(&'a str, &'a str)>);

impl<'a> Fields<'a> {
    fn of(link: &'a str) -> Fields<'a> {
        let fields = link.split('&').filter(|field| !field.is_empty());
        Fields(fields.map(|field| field.split_once('=').unwrap_or((field, ""))).collect())
    }

    fn take(&mut self, name: &str) -> Option<&'a str> {
        let position = self.0.iter().position(|(known, _)| *known == name)?;
        Some(self.0.remove(position).1)
    }

    fn list(&mut self, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.take(name).unwrap_or("").split(',').filter(|item| !item.is_empty())
    }
}

fn number(text: &str, least: u64, most: u64) -> Result<u64, String> {
    let number = text.parse().ok().filter(|number| (least..=most).contains(number));
    number.ok_or_else(|| wrong(&format!("a whole number from {least} to {most}"), text))
}

/// Reads milliseconds with up to three decimals.
fn time(text: &str) -> Result<Time, String> {
    let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
    let fits = (1..=12).contains(&whole.len()) && decimals.len() <= 3;
    let micros = format!("{whole}{decimals:0<3}").parse().ok().filter(|_| fits);
    micros.map(Time::from_micros).ok_or_else(|| wrong("a time in milliseconds such as 412.5", text))
}

fn word(text: &str) -> Result<&str, String> {
    let is_plain = text.chars().all(|char| char.is_ascii_alphanumeric() || matches!(char, '_' | '-'));
    if is_plain && (1..=LONGEST_WORD).contains(&text.len()) {
        return Ok(text);
    }
    Err(wrong(&format!("a word of 1 to {LONGEST_WORD} letters, digits, _ or -"), text))
}

/// Says that a part of a link is not what it should be.
pub(super) fn wrong(expected: &str, found: &str) -> String {
    format!("The link has {} in place of {expected}.", quoted(found))
}

fn quoted(text: &str) -> String {
    format!("“{}”", text.chars().take(40).collect::<String>())
}
