//! Access tokens: which one a command sends, and `client tokens`.

use std::convert::Infallible;
use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use raft_node::client::{Client, Credentials, KnownToken, NewToken, Token, Tokens};
use serde_json::json;

use super::args::Output;
use super::call::print;
use super::{args, show, written};
use crate::failure::{Failure, NO, say};
use crate::paths;

/// Where a command finds its access token.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct TokenArgs {
    /// The file with the access token, if the nodes require one [env: RAFT_TOKEN_FILE, or RAFT_TOKEN with the
    /// token itself]
    #[arg(long, global = true, value_name = "FILE", value_parser = paths::argument())]
    token_file: Option<PathBuf>,
    /// Refused: everybody on the machine can read the arguments of a command.
    #[arg(long, global = true, hide = true, num_args = 0..=1, value_name = "TOKEN", value_parser = forget)]
    token: Option<Option<Forgotten>>,
}

/// A secret that was not kept.
#[derive(Clone, Copy, Debug)]
struct Forgotten;

#[expect(clippy::unnecessary_wraps, reason = "clap wants it")]
fn forget(_: &str) -> Result<Forgotten, Infallible> {
    Ok(Forgotten)
}

impl TokenArgs {
    /// Returns the token from the file, or else from the environment.
    ///
    /// # Errors
    /// When there is no valid token where there should be one.
    pub(crate) fn credentials(&self) -> Result<Credentials, Failure> {
        if self.token.is_some() {
            return Err(Failure::usage(
                "everybody on this machine can read the arguments of a command: write the token into a file \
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

/// What can be done with tokens.
#[derive(Debug, Subcommand)]
pub(crate) enum TokensCommand {
    /// Create a token, and print it on stdout; nobody can see it again
    Add {
        /// Its name: 1 to 64 characters of A-Z a-z 0-9 _ . -
        name: String,
        /// What its owner may do
        #[arg(long, value_enum)]
        role: Role,
        /// Only keys that start with this; can be given several times [default: all keys]
        #[arg(long = "prefix", value_name = "PREFIX", value_parser = args::prefix)]
        prefixes: Vec<String>,
    },
    /// List all tokens by name, role and prefixes
    List,
    /// Revoke a token: the nodes refuse it from now on
    Revoke {
        /// Its name
        name: String,
    },
}

/// What the owner of a token may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Role {
    /// Read keys, and the state of the cluster
    Read,
    /// Also write keys
    Write,
    /// Also change the cluster and its tokens, and get backups
    Admin,
    /// Read, and get backups
    Backup,
}

/// Carries out a command on tokens.
///
/// # Errors
/// When the cluster refuses it or does not answer, or the token to revoke does not exist.
pub(super) async fn carry_out(
    client: &Client,
    command: TokensCommand,
    output: Output,
) -> Result<(), Failure> {
    match command {
        TokensCommand::Add { name, role, prefixes } => {
            let role = role.to_possible_value().map(|role| role.get_name().to_owned()).unwrap_or_default();
            let created = client.add_token(&NewToken { name, role, prefixes }).await?;
            print(&show::either(output, &created.token, json!(created)))?;
            say(&format!(
                "Created {}, which has the role {}{}. Store the token now: nobody can see it again.",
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
                say("The nodes accept requests without a token, too.");
            }
            Ok(())
        }
        TokensCommand::Revoke { name } => {
            let done = client.revoke_token(&name).await?;
            if done.revoked || output == Output::Json {
                print(&show::either(output, format!("revoked, revision {}", done.revision), json!(done)))?;
            }
            if done.revoked { Ok(()) } else { Err(Failure::new(NO, format!("token {name:?} not found"))) }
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

fn listed(tokens: &Tokens, output: Output) -> Vec<u8> {
    if output == Output::Json {
        return show::line(json!(tokens));
    }
    let row = |token: &KnownToken| {
        let is_for_all = token.prefixes.is_empty() || token.prefixes.iter().any(String::is_empty);
        let prefixes: Vec<_> = token.prefixes.iter().map(|prefix| written::word(prefix)).collect();
        let prefixes = if is_for_all { "all keys".to_owned() } else { prefixes.join(" ") };
        [token.name.clone(), token.role.clone(), token.revision.to_string(), prefixes]
    };
    let mut rows = vec![["NAME", "ROLE", "REVISION", "PREFIXES"].map(str::to_owned)];
    rows.extend(tokens.tokens.iter().map(row));
    crate::table::aligned(&rows).into_bytes()
}
