//! Advice for commands and flags that users know from other tools.

use clap::error::{ContextKind, ErrorKind};
use clap::{Command, Subcommand as _};

use super::args::ClientCommand;

/// Explains a usage error, if this client has another name for the rejected word.
pub(crate) fn usage_hint(error: &clap::Error) -> Option<String> {
    let context = match error.kind() {
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        _ => return None,
    };
    let word = error.get(context)?.to_string();
    let lowercase = word.to_lowercase();
    let is_command = context == ContextKind::InvalidSubcommand;
    let usage = error.get(ContextKind::Usage).map(ToString::to_string).unwrap_or_default();
    let in_snapshot = usage.contains("snapshot");
    if !is_command && !word.starts_with('-') && usage.contains("[-- ") {
        return Some(format!("unexpected argument '{word}'; put -- before the command to run"));
    }
    let commands = ClientCommand::augment_subcommands(Command::new(""));
    let instead = match lowercase.as_str() {
        "backup" | "save" if is_command || in_snapshot => "raft-server backup",
        "restore" if is_command || in_snapshot => "raft-server restore",
        "version" if is_command => "raft-server --version",
        "endpoint" | "ping" if is_command => "status",
        "alarm" if is_command => "why",
        "move-leader" if is_command => "transfer",
        "decr" if is_command => "incr KEY -1",
        "flushall" | "flushdb" if is_command => "delete --all",
        "expire" | "setex" if is_command => "set KEY VALUE --ttl",
        "--user" => "--token-file",
        "--cacert" => "--tls-ca",
        "--cert" => "--tls-cert",
        "--recurse" => "--prefix",
        "--keys-only" => "keys PREFIX",
        "--write-out" | "-w" => "--output",
        _ if is_command && lowercase != word && commands.find_subcommand(&lowercase).is_some() => &lowercase,
        _ => return None,
    };
    Some(format!(
        "unknown {} '{word}'; did you mean '{instead}'?",
        if is_command { "command" } else { "argument" }
    ))
}
