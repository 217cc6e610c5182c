//! Parses the arguments of a scenario's command.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_core::types::{LogIndex, NodeId, Term};

/// The arguments of a command: positional ones in order, and `name=value` pairs.
pub(crate) struct Arguments<'a> {
    pub(crate) plain: Vec<&'a str>,
    pub(crate) named: BTreeMap<&'a str, &'a str>,
}

impl<'a> Arguments<'a> {
    pub(crate) fn of(text: &'a str) -> Arguments<'a> {
        let (named, plain): (Vec<&str>, Vec<&str>) =
            text.split_whitespace().partition(|word| word.contains('='));
        Arguments { plain, named: named.into_iter().filter_map(|word| word.split_once('=')).collect() }
    }

    pub(crate) fn at(&self, at: usize) -> Result<&'a str, String> {
        self.plain.get(at).copied().ok_or_else(|| "a word is missing".to_owned())
    }

    pub(crate) fn node(&self, at: usize) -> Result<NodeId, String> {
        NodeId::new(self.at(at)?).map_err(|error| error.to_string())
    }

    pub(crate) fn number(&self, name: &str) -> Result<Option<u64>, String> {
        let parse = |text: &&str| match *text {
            "max" => Ok(Term::MAX.0),
            "max+1" => Ok(Term::MAX.0 + 1),
            "last" => Ok(u64::MAX),
            text => number(text),
        };
        self.named.get(name).map(parse).transpose()
    }

    /// Parses `name=INDEX/TERM`.
    pub(crate) fn position(&self, name: &str) -> Result<(LogIndex, Term), String> {
        let Some(text) = self.named.get(name) else { return Ok((LogIndex::ZERO, Term(0))) };
        let (index, term) = text.split_once('/').ok_or("index/term is wanted")?;
        let index = if index == "max" { u64::MAX } else { number(index)? };
        Ok((LogIndex(index), Term(number(term)?)))
    }
}

pub(crate) fn number(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| format!("{text:?} is no number"))
}

pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    match (text.strip_suffix("ms"), text.strip_suffix('s')) {
        (Some(ms), _) => Ok(Duration::from_millis(number(ms)?)),
        (None, Some(s)) => Ok(Duration::from_secs(number(s)?)),
        _ => Err(format!("{text:?} is no time")),
    }
}
