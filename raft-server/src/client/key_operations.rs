//! The commands that follow from the table of the store's operations, such as `incr`.

use clap::builder::{StringValueParser, TypedValueParser as _};
use clap::{Arg, ArgMatches, Command, FromArgMatches, Subcommand};
use raft_node::operations::{Argument, EndpointSpec, Kind, OPERATIONS, OperationSpec, ResultKind};
use serde_json::{Value, json};

/// An operation on one key, as a request of the HTTP API.
#[derive(Debug)]
pub(crate) struct KeyOperation {
    pub(super) path: String,
    pub(super) body: Value,
    pub(super) gives: ResultKind,
}

/// The operations that have a command.
fn offers() -> impl Iterator<Item = (&'static OperationSpec, &'static EndpointSpec)> {
    OPERATIONS.iter().filter_map(|described| Some((described, described.offer.as_ref()?)))
}

fn argument(described: &OperationSpec, argument: &Argument) -> Arg {
    let Argument { name, help, default } = *argument;
    let arg = Arg::new(name).help(help).required(default.is_none()).default_value(default);
    let field = described.shape.fields.iter().find(|field| field.name.eq_ignore_ascii_case(name));
    match field.expect("an argument names a field of its operation").kind {
        Kind::Signed | Kind::Count | Kind::UpTo(_) => {
            arg.value_parser(|text: &str| text.parse::<i64>().map(Value::from))
        }
        Kind::Flag => arg.value_parser(|text: &str| text.parse::<bool>().map(Value::from)),
        _ => arg.value_parser(StringValueParser::new().map(Value::String)),
    }
    .allow_negative_numbers(true)
}

impl Subcommand for KeyOperation {
    fn augment_subcommands(command: Command) -> Command {
        command.subcommands(offers().map(|(described, offer)| {
            Command::new(offer.command)
                .about(offer.help)
                .arg(Arg::new("key").value_name("KEY").help("The key").required(true))
                .args(offer.arguments.iter().map(|one| argument(described, one)))
        }))
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        offers().any(|(_, offer)| offer.command == name)
    }
}

impl FromArgMatches for KeyOperation {
    fn from_arg_matches(matches: &ArgMatches) -> Result<KeyOperation, clap::Error> {
        let (described, offer, given) = offers()
            .find_map(|(described, offer)| {
                Some((described, offer, matches.subcommand_matches(offer.command)?))
            })
            .ok_or_else(|| clap::Error::new(clap::error::ErrorKind::InvalidSubcommand))?;
        let mut body = json!({ "key": given.get_one::<String>("key") });
        for Argument { name, .. } in offer.arguments {
            body[name.to_lowercase()] = json!(given.get_one::<Value>(name));
        }
        Ok(KeyOperation { path: format!("/api/{}", described.shape.name), body, gives: offer.gives })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|update| *self = update)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<KeyOperation, clap::Error> {
        let command = KeyOperation::augment_subcommands(Command::new("").no_binary_name(true));
        KeyOperation::from_arg_matches(&command.try_get_matches_from(line.split(' '))?)
    }

    #[test]
    fn arguments_become_the_fields_of_a_request() {
        for (line, by) in [("incr n", 1), ("incr n -3", -3), ("incr n 9223372036854775807", i64::MAX)] {
            let update = parse(line).unwrap();
            assert_eq!(update.path, "/api/increment");
            assert_eq!(update.body, json!({ "key": "n", "by": by }));
        }
        for (line, cause) in [("incr", "<KEY>"), ("incr n 1.5", "'1.5' for '[BY]'")] {
            let error = parse(line).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
