//! Access tokens: which one a command sends, and `client tokens`.

use std::convert::Infallible;
use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use raft_node::client::{Client, Credentials, KnownToken, NewToken, Token, Tokens};
use serde_json::json;

use super::args::OutputFormat;
use super::execute::print;
use super::{args, escape, format};
use crate::failure::{EXIT_FAILURE, Failure, print_stderr};
use crate::path_expansion;

/// Where a command finds its access token.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct TokenArgs {
    /// The file with the access token, if the nodes require one [env: RAFT_TOKEN_FILE, or RAFT_TOKEN with the
    /// token itself]
    #[arg(long, global = true, value_name = "FILE", value_parser = path_expansion::value_parser())]
    token_file: Option<PathBuf>,
    /// Always rejected: other users of the host can read the arguments of a command.
    #[arg(long, global = true, hide = true, num_args = 0..=1, value_name = "TOKEN",
          value_parser = discard_token)]
    token: Option<Option<DiscardedToken>>,
}

/// Stands in for a secret that was discarded during parsing.
#[derive(Clone, Copy, Debug)]
struct DiscardedToken;

#[expect(clippy::unnecessary_wraps, reason = "clap wants it")]
fn discard_token(_: &str) -> Result<DiscardedToken, Infallible> {
    Ok(DiscardedToken)
}

impl TokenArgs {
    /// Returns the token from the file, or else from the environment.
    ///
    /// # Errors
    /// When there is no valid token where there should be one.
    pub(crate) fn credentials(&self) -> Result<Credentials, Failure> {
        if self.token.is_some() {
            return Err(Failure::usage(
                "other users of this host can read the arguments of a command: write the token into a file \
                 and give --token-file FILE, or set RAFT_TOKEN",
            ));
        }
        let token = match &self.token_file {
            Some(path) => Token::from_file(path).map(Some),
            None => Token::from_environment(),
        };
        Ok(Credentials { token: token.map_err(Failure::usage)?, tls: None })
    }
}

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
            print(&format::either(output, &created.token, json!(created)))?;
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
            if done.revoked || output == OutputFormat::Json {
                print(&format::either(output, format!("revoked, revision {}", done.revision), json!(done)))?;
            }
            if done.revoked {
                Ok(())
            } else {
                Err(Failure::new(EXIT_FAILURE, format!("token {name:?} not found")))
            }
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
    let mut rows = vec![["NAME", "ROLE", "REVISION", "PREFIXES"].map(str::to_owned)];
    rows.extend(tokens.tokens.iter().map(row));
    crate::text_table::align_columns(&rows).into_bytes()
}
