//! Parses and formats playground links: the URL fragment of the playground's page.

use std::fmt::Write as _;

use raft_core::kv::Key;
use raft_core::types::Time;

use crate::world::{InitialLog, ServerAction, UserAction};
use crate::{Fault, Options};

/// How long an interactive run lasts.
pub(super) const MAX_DURATION: Time = Time::from_micros(300_000_000);
/// The maximum number of user actions in a link.
const MAX_ACTIONS: usize = 200;
/// The maximum length of a key or value, in characters.
const MAX_TEXT_CHARS: usize = 12;
/// The maximum position of a dropped message among those in flight between two servers.
const MAX_MESSAGE_POSITION: u64 = 1000;
/// The maximum number of client operations that a link may request.
const MAX_OPERATIONS: u64 = 10_000;

const SERVER_ACTIONS: [(&str, ServerAction); 13] = [
    ("kill", ServerAction::Kill),
    ("unplug", ServerAction::Unplug),
    ("start", ServerAction::Start),
    ("pause", ServerAction::Pause),
    ("resume", ServerAction::Resume),
    ("isolate", ServerAction::Isolate),
    ("reconnect", ServerAction::Reconnect),
    ("delay", ServerAction::Delay),
    ("undelay", ServerAction::Undelay),
    ("fill", ServerAction::Fill),
    ("free", ServerAction::Free),
    ("wipe", ServerAction::Wipe),
    ("timeout", ServerAction::Timeout),
];

/// The servers of the paper's Figure 7: its leader, and its followers (a) to (f).
const FIGURE_7: [InitialLog; 7] = [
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
pub(super) enum LinkTarget {
    Play(InteractiveRun),
    Tour(String),
    /// A seed of `raft-sim`, perhaps with a planted bug.
    Run {
        seed: u64,
        options: Options,
        bug: Option<String>,
    },
    /// A recording or a saved timeline.
    File,
}

/// An interactive run with its user's actions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct InteractiveRun {
    pub(super) seed: u64,
    pub(super) cluster: InitialCluster,
    pub(super) acts: Vec<(Time, UserAction)>,
}

/// The servers with which an interactive run begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InitialCluster {
    New(usize),
    Figure7,
}

impl InitialCluster {
    pub(super) fn servers(self) -> usize {
        match self {
            InitialCluster::New(servers) => servers,
            InitialCluster::Figure7 => FIGURE_7.len(),
        }
    }

    pub(super) fn initial_logs(self) -> &'static [InitialLog] {
        if self == InitialCluster::Figure7 { &FIGURE_7 } else { &[] }
    }
}

/// Returns what a link shows, and the moment that it names.
pub(super) fn read(link: &str) -> Result<(LinkTarget, Option<Time>), String> {
    let mut fields = LinkFields::of(link);
    let at = fields.take("at").map(time).transpose()?;
    let subject = if fields.take("file").is_some() {
        LinkTarget::File
    } else if let Some(name) = fields.take("tour") {
        LinkTarget::Tour(name.to_owned())
    } else if let Some(seed) = fields.take("run") {
        let fault = |name| Fault::named(name).ok_or_else(|| invalid_value("a fault of raft-sim", name));
        let without = fields.list("without").map(fault).collect::<Result<_, _>>()?;
        let operations = fields.take("operations").map(|text| number(text, 0, MAX_OPERATIONS)).transpose()?;
        let options = Options { without, operations, wants_story: false };
        LinkTarget::Run {
            seed: number(seed, 0, u64::MAX)?,
            options,
            bug: fields.take("bug").map(str::to_owned),
        }
    } else {
        LinkTarget::Play(InteractiveRun::read(&mut fields)?)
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

impl InteractiveRun {
    fn read(fields: &mut LinkFields<'_>) -> Result<InteractiveRun, String> {
        let seed = fields.take("seed").map_or(Ok(1), |text| number(text, 0, u64::MAX))?;
        let cluster = match fields.take("servers").unwrap_or("3") {
            "figure-7" => InitialCluster::Figure7,
            count => InitialCluster::New(number(count, 3, 7)? as usize),
        };
        let mut acts: Vec<(Time, UserAction)> = Vec::new();
        for text in fields.list("do") {
            let (at, act) = parse_action(text, cluster.servers())?;
            if acts.len() == MAX_ACTIONS {
                return Err(format!("A run has at most {MAX_ACTIONS} actions. Go back, or start a new one."));
            }
            if at > MAX_DURATION || acts.last().is_some_and(|(before, _)| at < *before) {
                return Err(invalid_value(
                    "an action that follows the one before it, within five minutes",
                    text,
                ));
            }
            acts.push((at, act));
        }
        Ok(InteractiveRun { seed, cluster, acts })
    }

    /// Returns the link that [`read`] turns into this run.
    pub(super) fn link(&self) -> String {
        let servers = match self.cluster {
            InitialCluster::New(count) => count.to_string(),
            InitialCluster::Figure7 => "figure-7".to_owned(),
        };
        let acts: Vec<String> = self.acts.iter().map(|(at, act)| format_action(*at, act)).collect();
        let acts = if acts.is_empty() { String::new() } else { format!("&do={}", acts.join(",")) };
        format!("seed={}&servers={servers}{acts}", self.seed)
    }
}

fn parse_action(text: &str, servers: usize) -> Result<(Time, UserAction), String> {
    let server = |name: &str| {
        let known = (0..servers).find(|at| name == format!("n{}", at + 1));
        known.ok_or_else(|| invalid_value(&format!("a server from n1 to n{servers}"), name))
    };
    let key = |text| Key::new(parse_text(text)?).map_err(|error| error.to_string());
    let unknown = || invalid_value("an action such as 500:kill:n1", text);
    let parts: Vec<&str> = text.split(':').collect();
    let act = match parts[1..] {
        ["heal"] => UserAction::Heal,
        ["cut", from, to] if from != to => UserAction::Cut(server(from)?, server(to)?),
        ["mend", from, to] if from != to => UserAction::HealLink(server(from)?, server(to)?),
        ["drop", from, to, position] if from != to => {
            let position = number(position, 1, MAX_MESSAGE_POSITION)? as usize;
            UserAction::Drop(server(from)?, server(to)?, position - 1)
        }
        ["set", at, name, value] => UserAction::Set(server(at)?, key(name)?, parse_text(value)?.to_owned()),
        ["get", at, name] => UserAction::Get(server(at)?, key(name)?),
        [verb, at] => {
            let (_, server_action) =
                SERVER_ACTIONS.iter().find(|(name, _)| *name == verb).ok_or_else(unknown)?;
            UserAction::On(server(at)?, *server_action)
        }
        _ => return Err(unknown()),
    };
    Ok((time(parts[0])?, act))
}

fn format_action(at: Time, act: &UserAction) -> String {
    let act = match act {
        UserAction::On(server, server_action) => {
            let verb =
                SERVER_ACTIONS.iter().find(|(_, known)| known == server_action).map_or("", |(name, _)| name);
            format!("{verb}:n{}", server + 1)
        }
        UserAction::Cut(from, to) => format!("cut:n{}:n{}", from + 1, to + 1),
        UserAction::HealLink(from, to) => format!("mend:n{}:n{}", from + 1, to + 1),
        UserAction::Drop(from, to, position) => format!("drop:n{}:n{}:{}", from + 1, to + 1, position + 1),
        UserAction::Heal => "heal".to_owned(),
        UserAction::Set(server, key, value) => format!("set:n{}:{}:{value}", server + 1, key.as_str()),
        UserAction::Get(server, key) => format!("get:n{}:{}", server + 1, key.as_str()),
    };
    format!("{}.{:03}:{act}", at.as_micros() / 1000, at.as_micros() % 1000)
}

/// The fields of a link that have not been consumed yet.
struct LinkFields<'a>(Vec<(&'a str, &'a str)>);

impl<'a> LinkFields<'a> {
    fn of(link: &'a str) -> LinkFields<'a> {
        let fields = link.split('&').filter(|field| !field.is_empty());
        LinkFields(fields.map(|field| field.split_once('=').unwrap_or((field, ""))).collect())
    }

    fn take(&mut self, name: &str) -> Option<&'a str> {
        let position = self.0.iter().position(|(known, _)| *known == name)?;
        Some(self.0.remove(position).1)
    }

    fn list(&mut self, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.take(name).unwrap_or("").split(',').filter(|item| !item.is_empty())
    }
}

fn number(text: &str, min: u64, max: u64) -> Result<u64, String> {
    let number = text.parse().ok().filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| invalid_value(&format!("a whole number from {min} to {max}"), text))
}

/// Reads milliseconds with up to three decimals.
fn time(text: &str) -> Result<Time, String> {
    let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
    let fits = (1..=12).contains(&whole.len()) && decimals.len() <= 3;
    let micros = format!("{whole}{decimals:0<3}").parse().ok().filter(|_| fits);
    micros.map(Time::from_micros).ok_or_else(|| invalid_value("a time in milliseconds such as 412.5", text))
}

fn parse_text(text: &str) -> Result<&str, String> {
    let is_plain = text.chars().all(|char| char.is_ascii_alphanumeric() || matches!(char, '_' | '-'));
    if is_plain && (1..=MAX_TEXT_CHARS).contains(&text.len()) {
        return Ok(text);
    }
    Err(invalid_value(&format!("a word of 1 to {MAX_TEXT_CHARS} letters, digits, _ or -"), text))
}

/// Returns the error message for an invalid part of a link.
pub(super) fn invalid_value(expected: &str, found: &str) -> String {
    format!("The link has {} in place of {expected}.", quoted(found))
}

fn quoted(text: &str) -> String {
    format!("“{}”", text.chars().take(40).collect::<String>())
}
