//! Reads `raft.toml`, and converts its values to the form of the flags.

use std::path::Path;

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
        let line = before.matches('\n').count() + 1;
        // The whole error would quote the line, which may contain a token.
        let cause = error.message();
        format!(
            "{file} line {line} is not valid TOML: {cause}. Write key = \"text\", or single quotes around a \
             path with backslashes"
        )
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
