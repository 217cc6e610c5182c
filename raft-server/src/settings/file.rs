//! Reads `raft.toml`, and converts its values to the form of the flags.

use std::path::Path;

use raft_common::system::text::{may_be_secret, trim_setting};
use raft_node::core::types::NodeId;

use super::etcd_flags::etcd_setting;
use super::layers::{RawValues, SettingsError};
use super::{CONFIG, SETTINGS, Setting};

/// Parses the text of a file.
///
/// # Errors
/// When it is not TOML, or contains an unknown key or an invalid value.
pub(super) fn read_file(path: &Path, text: &str) -> Result<RawValues, SettingsError> {
    let file = path.display();
    let table: toml::Table = text.parse().map_err(|error: toml::de::Error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        let number = before.matches('\n').count();
        let line = text.lines().nth(number).unwrap_or_default();
        let explained = explain_duplicate_key(line, &error)
            .or_else(|| explain_missing_quotes(line))
            .or_else(|| explain_unicode_space(line))
            .or_else(|| explain_backslash(line))
            .or_else(|| explain_yaml(line));
        let reason = explained.unwrap_or_else(|| error.message().to_owned());
        format!("{file} line {}: {reason}", number + 1)
    })?;
    let mut texts = RawValues::new();
    for (key, value) in table {
        let setting = find(&key).ok_or_else(|| format!("{file}: {}", explain_unknown_key(&key)))?;
        let text =
            as_text(setting, &value).map_err(|reason| format!("{file}: {}: {reason}", setting.key()))?;
        if texts.insert(setting.name, text).is_some() {
            return Err(format!("{file}: {} occurs twice, once with _ and once with -", setting.key()));
        }
    }
    Ok(texts)
}

/// Explains a line whose key, or whose table, is a duplicate.
fn explain_duplicate_key(line: &str, error: &toml::de::Error) -> Option<String> {
    let name = line.split_once('=').map_or(line, |(key, _)| key).trim();
    error.message().starts_with("duplicate key").then(|| format!("{name} occurs twice: keep one of them"))
}

/// Explains a line whose value is not valid TOML. Most other formats do not need quotes around text.
fn explain_missing_quotes(line: &str) -> Option<String> {
    let (key, value) = line.split_once('=')?;
    let key = key.trim();
    let value = value.split(" #").next()?.trim();
    let is_address = value.starts_with("[:") || value.contains("]:");
    let is_text = is_address || !value.starts_with(['"', '\'', '[', '{']);
    let is_key = find(key).is_some() || NodeId::new(key).is_ok();
    let value = trim_setting(value);
    (is_key && is_text && !value.is_empty()).then(|| match find(key).map(|setting| setting.value) {
        Some(Some("MS")) => {
            format!("{key} is a whole number of milliseconds, or a duration in quotes, such as \"5s\"")
        }
        Some(Some("N")) => {
            format!("{key} is a whole number, with digits only and no leading zero; # begins a comment")
        }
        Some(None) => format!("{key} is true or false, in lower case"),
        // It may be a token.
        _ if may_be_secret(value) || find(key).is_none() && !value.contains(':') => {
            format!("a string needs quotes: {key} = \"…\"")
        }
        _ => format!("a string needs quotes: {key} = {value:?}"),
    })
}

/// Explains a line with an unusual space character, which can come from copied text.
fn explain_unicode_space(line: &str) -> Option<String> {
    let odd = line.chars().find(|c| c.is_whitespace() && !c.is_ascii())?;
    Some(format!("the line has a non-ASCII space ({}): replace it with a space", odd.escape_unicode()))
}

/// Explains a Windows path in double quotes.
fn explain_backslash(line: &str) -> Option<String> {
    let (_, value) = line.split_once('=')?;
    (value.trim_start().starts_with('"') && value.contains('\\'))
        .then(|| "a backslash in double quotes begins an escape: put the path in single quotes".to_owned())
}

/// Explains a line in YAML, which is the format of etcd's configuration file.
fn explain_yaml(line: &str) -> Option<String> {
    let (key, _) = line.split_once(':')?;
    let is_key = !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
    is_key.then(|| format!("the file must be TOML, not YAML: write {key} = \"…\""))
}

fn explain_unknown_key(key: &str) -> String {
    // As the setting is called in the environment or on the command line.
    let bare = key.trim_start_matches("--").to_lowercase();
    if let Some(setting) = find(bare.strip_prefix("raft_").unwrap_or(&bare)) {
        return format!("{key} is called {} in this file", setting.key());
    }
    if let Some(advice) = etcd_setting(&bare.strip_prefix("etcd_").unwrap_or(&bare).replace('_', "-")) {
        return format!("{key}: this is an option of etcd: {advice}");
    }
    let known = settings().map(Setting::key).collect::<Vec<_>>().join(", ");
    format!("unknown key {key:?}; the keys are {known}")
}

fn find(key: &str) -> Option<&'static Setting> {
    settings().find(|setting| setting.name == key || setting.key() == key)
}

/// Returns the settings that a file may contain.
fn settings() -> impl Iterator<Item = &'static Setting> {
    SETTINGS.iter().filter(|setting| setting.name != CONFIG)
}

/// Converts a value to the form of a flag. Peers may also be a table of addresses by id.
fn as_text(setting: &Setting, value: &toml::Value) -> Result<String, String> {
    match value {
        toml::Value::String(text) => Ok(text.clone()),
        toml::Value::Integer(number) => Ok(number.to_string()),
        toml::Value::Boolean(yes) => Ok(yes.to_string()),
        toml::Value::Array(items) if setting.value.is_some_and(|value| value.ends_with(",…")) => {
            let not_text = |item: &toml::Value| format!("the list has a value of type {}", item.type_str());
            let texts = items.iter().map(|item| item.as_str().ok_or_else(|| not_text(item)));
            Ok(texts.collect::<Result<Vec<_>, _>>()?.join(","))
        }
        toml::Value::Table(peers) if setting.name == "peers" && peers.is_empty() => {
            Err("no members are listed below [peers]: write the same list on every machine".to_owned())
        }
        toml::Value::Table(peers) if setting.name == "peers" => {
            let members = peers.iter().map(|(id, address)| member(id, address));
            Ok(members.collect::<Result<Vec<_>, _>>()?.join(","))
        }
        other => Err(format!("a value of type {} is not expected here", other.type_str())),
    }
}

/// Converts an entry of the table of peers. In TOML, everything after `[peers]` belongs to that table, even
/// settings that were added at the end of the file.
fn member(id: &str, address: &toml::Value) -> Result<String, String> {
    match address {
        _ if find(id).is_some() => Err(format!(
            "{id} is below [peers], where every key is a member: move it above [peers] (for a node of that \
             name, write peers = \"{id}=HOST:PORT,…\")"
        )),
        toml::Value::String(address) => Ok(format!("{id}={address}")),
        _ => Err(format!("the address of {id} must be a string such as \"127.0.0.1:12000\"")),
    }
}
