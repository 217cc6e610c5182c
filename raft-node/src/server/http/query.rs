//! Parses query parameters.

use std::borrow::Cow;
use std::time::Duration;

use raft_common::api::protocol::percent::{self, Plus};
use raft_common::api::protocol::{MAX_LONG_TIMEOUT_MS, MAX_TIMEOUT_MS, MAX_WAIT_MS};
use raft_common::api::value::BytesAs;
use raft_core::kv::MAX_TTL;
use raft_core::types::LogIndex;

use super::problem::Problem;
use crate::node::Consistency;

/// The longest TTL.
pub(crate) const MAX_TTL_MS: u64 = MAX_TTL.as_millis() as u64;

/// A query parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Param {
    /// The key, if the path does not contain it.
    Key,
    /// The member, if the path does not contain it.
    NodeId,
    Consistency,
    TimeoutMs,
    /// As `TimeoutMs`, but up to an hour.
    LongTimeoutMs,
    Prefix,
    Limit,
    After,
    /// As `After`, but a key that is not text, in base64.
    AfterBase64,
    /// As `After`, but a lease.
    AfterLease,
    /// As `Since`, but for the changes of an object.
    AfterRevision,
    Values,
    /// How many bytes of each binary value a listing returns.
    Truncate,
    BytesAs,
    Force,
    /// A key that is not text, in base64.
    KeyBase64,
    /// The first key of a range.
    From,
    /// The end of a range.
    To,
    /// Whether the last key comes first.
    Order,
    /// Whether only the number of keys is wanted.
    Count,
    /// The revision to show.
    Revision,
    /// The revision after which a watch begins.
    Since,
    /// Whether a watch returns what the keys held before.
    Previous,
    /// The object that a command or a query is for.
    On,
    /// As `Since`, but a change of the node's history.
    SinceSeq,
    /// A text that keys must contain.
    Contains,
    /// Whether keys are grouped by `/`.
    Folders,
    /// As `Key`, but the name of a job queue.
    Queue,
    JobState,
    /// The ID of a job.
    JobId,
    /// How long to wait for a job or a change.
    WaitMs,
    /// Whether a consumer would only prefetch a job.
    Busy,
    /// Whether to look for items that are no jobs.
    Check,
    /// After how long a key is deleted.
    TtlMs,
}

/// The state of a job in a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum JobState {
    Waiting,
    Running,
    Delayed,
    #[default]
    Failed,
    Done,
}

impl Param {
    /// Returns the name in the query.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Param::Key => "key",
            Param::NodeId => "node_id",
            Param::Consistency => "consistency",
            Param::TimeoutMs | Param::LongTimeoutMs => "timeout_ms",
            Param::Prefix => "prefix",
            Param::Limit => "limit",
            Param::After | Param::AfterLease | Param::AfterRevision => "after",
            Param::AfterBase64 => "after_base64",
            Param::Values => "values",
            Param::Truncate => "truncate",
            Param::BytesAs => "bytes",
            Param::Force => "force",
            Param::KeyBase64 => "key_base64",
            Param::From => "from",
            Param::To => "to",
            Param::Order => "order",
            Param::Count => "count",
            Param::Revision => "revision",
            Param::Since | Param::SinceSeq => "since",
            Param::Previous => "previous",
            Param::On => "on",
            Param::Contains => "contains",
            Param::Folders => "folders",
            Param::Queue => "queue",
            Param::JobState => "state",
            Param::JobId => "id",
            Param::WaitMs => "wait_ms",
            Param::Busy => "busy",
            Param::Check => "check",
            Param::TtlMs => "ttl_ms",
        }
    }
}

/// The parameters of listings with all properties.
pub(crate) const KEYS: &[Param] = &[
    Param::Key,
    Param::KeyBase64,
    Param::Prefix,
    Param::From,
    Param::To,
    Param::After,
    Param::AfterBase64,
    Param::Limit,
    Param::Order,
    Param::Values,
    Param::Truncate,
    Param::Count,
    Param::Revision,
    Param::Consistency,
    Param::TimeoutMs,
];
/// The parameters of watches.
pub(crate) const WATCH: &[Param] = &[
    Param::Key,
    Param::KeyBase64,
    Param::Prefix,
    Param::From,
    Param::To,
    Param::Since,
    Param::Previous,
    Param::BytesAs,
];

/// The values of all parameters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Query {
    pub(crate) key: Option<String>,
    pub(crate) node_id: Option<String>,
    pub(crate) consistency: Consistency,
    pub(crate) timeout: Option<Duration>,
    pub(crate) prefix: String,
    pub(crate) limit: Option<u32>,
    pub(crate) after: Option<String>,
    pub(crate) after_base64: Option<String>,
    pub(crate) after_lease: u64,
    /// `values=false`.
    pub(crate) keys_only: bool,
    pub(crate) truncate: Option<u32>,
    pub(crate) bytes_as: BytesAs,
    pub(crate) force: bool,
    pub(crate) key_base64: Option<String>,
    pub(crate) from: Option<String>,
    pub(crate) to: Option<String>,
    pub(crate) descending: bool,
    pub(crate) count: bool,
    pub(crate) revision: Option<LogIndex>,
    pub(crate) since: Option<LogIndex>,
    pub(crate) previous: bool,
    pub(crate) on: Option<Box<str>>,
    pub(crate) contains: Option<Box<str>>,
    pub(crate) folders: bool,
    pub(crate) job_state: JobState,
    pub(crate) job_id: Option<Box<str>>,
    pub(crate) wait_ms: u16,
    pub(crate) busy: bool,
    pub(crate) check: bool,
    pub(crate) ttl_ms: Option<u64>,
}

impl Query {
    /// Parses a query. `known` are the parameters of the endpoint.
    ///
    /// # Errors
    /// 400, naming a parameter that is unknown, repeated or invalid.
    pub(crate) fn parse(text: Option<&str>, known: &[Param]) -> Result<Query, Problem> {
        let mut query = Query::default();
        let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(query) };
        let mut seen = Vec::new();
        for part in text.split('&').filter(|part| !part.is_empty()) {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            let given = decode(name, name)?;
            let value = decode(value, name)?;
            let Some(param) = known.iter().copied().find(|param| param.name() == given) else {
                return Err(unknown(&given, known));
            };
            if seen.contains(&param) {
                return Err(Problem::bad_request(format!(
                    "the request has the query parameter {given} more than once"
                )));
            }
            seen.push(param);
            query.take(param, value)?;
        }
        Ok(query)
    }

    fn take(&mut self, param: Param, value: Cow<'_, str>) -> Result<(), Problem> {
        match param {
            Param::Key | Param::Queue => self.key = Some(value.into_owned()),
            Param::JobState => {
                self.job_state = match &*value {
                    "waiting" => JobState::Waiting,
                    "running" => JobState::Running,
                    "delayed" => JobState::Delayed,
                    "failed" => JobState::Failed,
                    "done" => JobState::Done,
                    _ => return Err(bad(param, &value, "waiting, running, delayed, failed or done")),
                };
            }
            Param::JobId => self.job_id = Some(value.into()),
            Param::WaitMs => {
                let millis =
                    number(&value).and_then(|ms| u16::try_from(ms).ok()).filter(|ms| *ms <= MAX_WAIT_MS);
                let expected = || bad(param, &value, &format!("a whole number from 0 to {MAX_WAIT_MS}"));
                self.wait_ms = millis.ok_or_else(expected)?;
            }
            Param::TtlMs => self.ttl_ms = Some(millis(param, &value, MAX_TTL_MS)?),
            Param::Busy => self.busy = switch(param, &value)?,
            Param::Check => self.check = switch(param, &value)?,
            Param::NodeId => self.node_id = Some(value.into_owned()),
            Param::Consistency => {
                let is_stale = is_second(param, &value, ["linearizable", "stale"])?;
                self.consistency = if is_stale { Consistency::Stale } else { Consistency::Linearizable };
            }
            Param::TimeoutMs => self.timeout = Some(timeout(param, &value, MAX_TIMEOUT_MS)?),
            Param::LongTimeoutMs => self.timeout = Some(timeout(param, &value, MAX_LONG_TIMEOUT_MS)?),
            Param::Limit | Param::Truncate => {
                let limit = number(&value).and_then(|n| u32::try_from(n).ok()).filter(|n| *n > 0);
                let slot = if param == Param::Limit { &mut self.limit } else { &mut self.truncate };
                *slot = Some(limit.ok_or_else(|| bad(param, &value, "a whole number from 1 to 4294967295"))?);
            }
            Param::Prefix => self.prefix = value.into_owned(),
            Param::After => self.after = Some(value.into_owned()),
            Param::AfterBase64 => self.after_base64 = Some(value.into_owned()),
            Param::AfterLease => {
                // The negative ids of etcd's clients come after `MAX_LEASE`.
                self.after_lease = number(&value)
                    .ok_or_else(|| bad(param, &value, "the id of a lease, or 0 for the first"))?;
            }
            Param::Values => self.keys_only = !switch(param, &value)?,
            Param::Force => self.force = switch(param, &value)?,
            Param::KeyBase64 => self.key_base64 = Some(value.into_owned()),
            Param::From => self.from = Some(value.into_owned()),
            Param::To => self.to = Some(value.into_owned()),
            Param::Order => self.descending = is_second(param, &value, ["ascending", "descending"])?,
            Param::Count => self.count = switch(param, &value)?,
            Param::Revision | Param::Since | Param::SinceSeq | Param::AfterRevision => {
                let revision = number(&value).ok_or_else(|| bad(param, &value, "a whole number"))?;
                let slot = if param == Param::Revision { &mut self.revision } else { &mut self.since };
                *slot = Some(LogIndex(revision));
            }
            Param::On => self.on = Some(value.into()),
            Param::Contains => self.contains = Some(value.into()),
            Param::Folders => self.folders = switch(param, &value)?,
            Param::Previous => self.previous = switch(param, &value)?,
            Param::BytesAs => {
                let is_base64 = is_second(param, &value, ["text", "base64"])?;
                self.bytes_as = if is_base64 { BytesAs::Base64 } else { BytesAs::Text };
            }
        }
        Ok(())
    }
}

fn timeout(param: Param, value: &str, max: u64) -> Result<Duration, Problem> {
    millis(param, value, max).map(Duration::from_millis)
}

fn millis(param: Param, value: &str, max: u64) -> Result<u64, Problem> {
    let millis = number(value).filter(|ms| (1..=max).contains(ms));
    millis.ok_or_else(|| bad(param, value, &format!("a whole number from 1 to {max}")))
}

fn switch(param: Param, value: &str) -> Result<bool, Problem> {
    is_second(param, value, ["true", "false"]).map(|is_false| !is_false)
}

/// Reads a parameter that is one of two words.
fn is_second(param: Param, value: &str, words: [&str; 2]) -> Result<bool, Problem> {
    if words.contains(&value) { Ok(value == words[1]) } else { Err(bad(param, value, &words.join(" or "))) }
}

fn number(text: &str) -> Option<u64> {
    text.parse().ok().filter(|_| text.bytes().all(|b| b.is_ascii_digit()))
}

fn decode<'a>(text: &'a str, name: &str) -> Result<Cow<'a, str>, Problem> {
    percent::decode(text, Plus::Space).map_err(|error| {
        Problem::bad_request(format!("the query parameter {} {error}", quote_truncated(name)))
    })
}

fn bad(param: Param, value: &str, expected: &str) -> Problem {
    let name = param.name();
    Problem::bad_request(format!(
        "the query parameter {name} is {}: it must be {expected}",
        quote_truncated(value)
    ))
}

fn unknown(name: &str, known: &[Param]) -> Problem {
    let known = known.iter().map(|param| param.name()).collect::<Vec<_>>().join(", ");
    let advice = if known.is_empty() { "none is known here".into() } else { format!("known here: {known}") };
    Problem::bad_request(format!("the query parameter {} is not known ({advice})", quote_truncated(name)))
}

/// Quotes a client's text for an error message, in at most 80 characters.
fn quote_truncated(text: &str) -> String {
    let short: String = text.chars().take(80).collect();
    format!("{short:?}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: &[Param] = &[
        Param::Key,
        Param::NodeId,
        Param::Consistency,
        Param::TimeoutMs,
        Param::Prefix,
        Param::Limit,
        Param::After,
        Param::Values,
        Param::BytesAs,
        Param::Force,
        Param::Since,
        Param::Previous,
    ];

    #[test]
    fn everything_has_a_default() {
        for text in [None, Some(""), Some("&")] {
            assert_eq!(Query::parse(text, &[]), Ok(Query::default()));
        }
    }

    #[test]
    fn given_options_are_parsed() {
        let text = "consistency=stale&timeout_ms=60000&prefix=a%2Fb+c&limit=10\
                    &after=%C3%A9&values=false&bytes=base64&force=true\
                    &key=a/../%2B&node_id=..&since=7&previous=true";
        let expected = Query {
            key: Some("a/../+".into()),
            node_id: Some("..".into()),
            consistency: Consistency::Stale,
            timeout: Some(Duration::from_mins(1)),
            prefix: "a/b c".into(),
            limit: Some(10),
            after: Some("é".into()),
            keys_only: true,
            bytes_as: BytesAs::Base64,
            force: true,
            since: Some(LogIndex(7)),
            previous: true,
            ..Query::default()
        };
        assert_eq!(Query::parse(Some(text), ALL), Ok(expected));
    }

    #[test]
    fn invalid_parameters_are_named() {
        for (text, name) in [
            ("consistency=eventual", "consistency"),
            ("consistency", "consistency"),
            ("timeout_ms=0", "timeout_ms"),
            ("timeout_ms=60001", "timeout_ms"),
            ("timeout_ms=+5", "timeout_ms"),
            ("timeout_ms=1e3", "timeout_ms"),
            ("limit=0", "limit"),
            ("limit=-1", "limit"),
            ("limit=4294967296", "limit"),
            ("values=yes", "values"),
            ("bytes=hex", "bytes"),
            ("prefix=%zz", "prefix"),
            ("prefix=a&prefix=b", "prefix"),
            ("limmit=1", "limmit"),
            ("since=-1", "since"),
            ("previous=1", "previous"),
            ("Limit=1", "Limit"),
        ] {
            let problem = Query::parse(Some(text), ALL).unwrap_err();
            assert!(problem.detail.contains(name), "{text}: {}", problem.detail);
        }
        for (text, lease) in [("after=0", 0), ("after=18446744073709551615", u64::MAX)] {
            assert_eq!(Query::parse(Some(text), &[Param::AfterLease]).unwrap().after_lease, lease);
        }
        for text in ["after=", "after=a", "after=-1", "after=18446744073709551616"] {
            let problem = Query::parse(Some(text), &[Param::AfterLease]).unwrap_err();
            assert!(problem.detail.starts_with("the query parameter after is "), "{}", problem.detail);
        }
        let long = Query::parse(Some("timeout_ms=3600000"), &[Param::LongTimeoutMs]).unwrap();
        assert_eq!(long.timeout, Some(Duration::from_hours(1)));
        assert!(Query::parse(Some("timeout_ms=3600001"), &[Param::LongTimeoutMs]).is_err());
        let problem = Query::parse(Some("prefix=a"), &[Param::TimeoutMs]).unwrap_err();
        assert!(problem.detail.contains("prefix") && problem.detail.contains("timeout_ms"));
    }
}
