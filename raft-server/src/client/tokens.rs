//! `client tokens`: creates, lists and revokes access tokens.

use clap::{Subcommand, ValueEnum};
use raft_node::client::{Client, KnownToken, NewToken, Tokens};
use serde_json::json;

use super::args::OutputFormat;
use super::stdio::{fail_with_json, print};
use super::{args, escape, format};
use crate::failure::{Failure, print_stderr};
use crate::text_table::format_table;

/// The subcommands of `client tokens`.
#[derive(Debug, Subcommand)]
pub(crate) enum TokensCommand {
    /// Create a token, and print it on stdout; it cannot be retrieved later
    Add {
        /// Its name: 1 to 64 characters of A-Z a-z 0-9 _ . -
        name: String,
        /// What its owner may do
        #[arg(long, value_enum)]
        role: TokenRoleArg,
        /// Only keys that start with this; can be given several times [default: all keys]
        #[arg(long = "prefix", value_name = "PREFIX", value_parser = args::prefix)]
        prefixes: Vec<String>,
    },
    /// List all tokens by name, role and prefixes
    List,
    /// Revoke a token: the nodes reject it from now on
    Revoke {
        /// Its name
        name: String,
    },
}

/// What the owner of a token may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum TokenRoleArg {
    /// Read keys, and the state of the cluster
    Read,
    /// Also write keys
    Write,
    /// Also change the cluster and its tokens, and get backups
    Admin,
    /// Read, and get backups
    Backup,
}

/// Executes a command on tokens.
///
/// # Errors
/// When the cluster refuses it or does not respond, or the token to revoke does not exist.
pub(super) async fn execute(
    client: &Client,
    command: TokensCommand,
    output: OutputFormat,
) -> Result<(), Failure> {
    match command {
        TokensCommand::Add { name, role, prefixes } => {
            let role = role.to_possible_value().map(|role| role.get_name().to_owned()).unwrap_or_default();
            let created = client.add_token(&NewToken { name, role, prefixes }).await?;
            print(&format::either(output, &created.token, json!(created))).map_err(|_| {
                let name = &created.name;
                Failure::general(format!("cannot write the token to stdout: revoke {name}, and add it again"))
            })?;
            print_stderr(&format!(
                "Created {}, which has the role {}{}. Store the token now: it cannot be retrieved later.",
                created.name,
                created.role,
                only(&created.prefixes)
            ));
            Ok(())
        }
        TokensCommand::List => {
            let tokens = client.tokens().await?;
            print(&listed(&tokens, output))?;
            if !tokens.required {
                print_stderr("The nodes accept requests without a token, too.");
            }
            Ok(())
        }
        TokensCommand::Revoke { name } => {
            let done = client.revoke_token(&name).await?;
            if !done.revoked {
                let failure = Failure::general(format!("token {name:?} not found"));
                return fail_with_json(output, json!(done), failure);
            }
            print(&format::either(output, format!("revoked, revision {}", done.revision), json!(done)))
        }
    }
}

fn only(prefixes: &[String]) -> String {
    let prefixes: Vec<String> = prefixes.iter().map(|prefix| format!("{prefix:?}")).collect();
    if prefixes.is_empty() {
        return String::new();
    }
    format!(" for keys that start with {}", prefixes.join(" or "))
}

fn listed(tokens: &Tokens, output: OutputFormat) -> Vec<u8> {
    if output == OutputFormat::Json {
        return format::line(json!(tokens));
    }
    let row = |token: &KnownToken| {
        let is_for_all = token.prefixes.is_empty() || token.prefixes.iter().any(String::is_empty);
        let prefixes: Vec<_> = token.prefixes.iter().map(|prefix| escape::word(prefix)).collect();
        let prefixes = if is_for_all { "all keys".to_owned() } else { prefixes.join(" ") };
        [token.name.clone(), token.role.clone(), token.revision.to_string(), prefixes]
    };
    format_table(["NAME", "ROLE", "REVISION", "PREFIXES"], tokens.tokens.iter().map(row)).into_bytes()
}
