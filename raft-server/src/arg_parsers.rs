//! Parses ports and timeouts, and shortens clap's errors, for all subcommands.

use std::time::Duration;

use raft_node::core::kv::MAX_TTL;

use crate::failure::one_line;

/// Parses a port from 1 to 65535.
pub(crate) fn port(text: &str) -> Result<u16, String> {
    let port = text.parse().ok().filter(|port| *port != 0);
    port.ok_or_else(|| "a port is a number from 1 to 65535".to_owned())
}

/// Parses a timeout, and returns it in milliseconds.
pub(crate) fn timeout_ms(text: &str) -> Result<u64, String> {
    let millis = u64::try_from(raft_common::system::setting_text::duration(text)?.as_millis()).ok();
    let millis = millis.filter(|millis| (1..=3_600_000).contains(millis));
    millis.ok_or_else(|| "a timeout is from 1ms to 1h".to_owned())
}

/// Parses a duration. A number without a unit is in seconds, as a TTL is for etcdctl.
pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    if text.starts_with('-') {
        return Err("a duration cannot be negative".to_owned());
    }
    if let Ok(seconds) = text.parse() {
        return Ok(Duration::from_secs(seconds));
    }
    let is_fraction = text.contains('.') && text.bytes().all(|byte| byte == b'.' || byte.is_ascii_digit());
    let unit = if is_fraction { "s" } else { "" };
    humantime::parse_duration(&format!("{text}{unit}")).map_err(|it| it.to_string())
}

/// Parses a TTL as [`seconds`] does, for a command that would otherwise learn too late that it is invalid.
pub(crate) fn ttl(text: &str) -> Result<Duration, String> {
    let ttl = seconds(text)?;
    let is_valid = (Duration::from_millis(1)..=MAX_TTL).contains(&ttl);
    if is_valid { Ok(ttl) } else { Err("it must be from 1ms to 10 years".to_owned()) }
}

/// Shortens an error of clap to its cause, without the usage and general tips. For a command that takes
/// arbitrary text, keeps the tip about texts that begin with a dash.
pub(crate) fn summarize_clap_error(text: &str, takes_free_text: bool) -> String {
    let dashes = if takes_free_text { None } else { Some("\n\n  tip: to pass") };
    let ends = ["\n\nUsage:", "\n\nFor more information"].into_iter().chain(dashes);
    let end = ends.filter_map(|mark| text.find(mark)).min().unwrap_or(text.len());
    let cause = one_line(&text[..end]).replace(" tip: ", "; ");
    let cause = cause.strip_prefix("error: ").unwrap_or(&cause);
    let is_word = cause.strip_prefix("unexpected argument '").is_some_and(|word| !word.starts_with('-'));
    match is_word && text[end..].contains("<KEY>") {
        true => format!("{cause}; quote a key or value with spaces"),
        false => cause.to_owned(),
    }
}
