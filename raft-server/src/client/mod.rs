//! `raft-server client`: executes one command, or runs a shell that reads many.

pub(crate) mod args;
mod coordination;
mod credentials;
mod delete;
mod demo;
mod du;
mod escape;
mod execute;
mod export;
pub(crate) mod format;
mod hints;
mod history;
mod import;
mod inspection;
mod job;
mod leased_job;
mod leases;
mod lock;
mod members;
mod queue_jobs;
mod queue_worker;
mod queues;
mod read;
mod recording;
mod replica_diff;
mod selection;
mod set;
mod shell;
mod status;
pub(crate) mod stdio;
mod tokens;
mod value_type;
mod watch;

pub(crate) use args::{ClientArgs, ConnectionArgs};
pub(crate) use credentials::CredentialArgs;
pub(crate) use hints::usage_hint;

use std::fmt::Display;
use std::time::Duration;

use raft_node::client::{
    Client, ClientConfig, ClientError, Consistency, Credentials, Value, split_endpoints,
};
use raft_node::config::documented_cluster;

use args::{ClientCommand, ExportArgs};

use crate::failure::{EXIT_UNAVAILABLE, EXIT_USAGE, Failure};

/// Executes one command, or runs the shell.
///
/// # Errors
/// When the key does not exist, the command is invalid, or the cluster does not respond.
pub(crate) fn run(args: ClientArgs) -> Result<(), Failure> {
    // This needs no client, so invalid credentials in the environment must not fail it.
    if let Some(ClientCommand::Export(ExportArgs { keys, from_backup: Some(backup), .. })) = &args.command {
        return export::from_backup(backup, keys.prefix());
    }
    let client = args.target.client(args.options.timeout(), args.options.consistency())?;
    let Some(command) = args.command else { return shell::run(crate::runtime()?, client, args.options) };
    let work = execute::execute(&client, command, args.options, stdio::StdoutKind::Plain);
    crate::run_to_completion(work).map_err(|failure| {
        failure.exit_if_signal();
        let is_default =
            endpoints(args.target.endpoints.as_deref()).into_iter().eq(documented_cluster().into_values());
        if is_default && failure.is_unreachable() {
            return failure
                .with_note("for other nodes than these defaults, give --endpoints or set RAFT_ENDPOINTS");
        }
        failure
    })
}

impl ConnectionArgs {
    /// Creates the client that the arguments and the environment describe.
    ///
    /// # Errors
    /// When an endpoint or the token is invalid.
    pub(crate) fn client(&self, timeout: Duration, consistency: Consistency) -> Result<Client, Failure> {
        let config = ClientConfig { endpoints: endpoints(self.endpoints.as_deref()), timeout, consistency };
        let credentials = self.credentials.load()?;
        let client = Client::with_credentials(config, credentials.clone());
        client.map_err(|error| match self.endpoints {
            Some(_) => Failure::usage(endpoints_error_message(&error, credentials)),
            None => Failure::from(error),
        })
    }
}

/// Formats the error of creating a client, and names `--endpoints` unless the credentials are at fault.
///
/// Both faults are `InvalidInput`. Creating a client opens no connection, so valid endpoints isolate them.
pub(crate) fn endpoints_error_message(error: &impl Display, credentials: Credentials) -> String {
    let valid =
        ClientConfig { endpoints: documented_cluster().into_values().collect(), ..ClientConfig::default() };
    match Client::with_credentials(valid, credentials) {
        Ok(_) => format!("--endpoints: {error}"),
        Err(_) => error.to_string(),
    }
}

/// Returns the endpoints: those after `--endpoints`, or else the client's defaults.
pub(crate) fn endpoints(flag: Option<&str>) -> Vec<String> {
    flag.map_or_else(|| ClientConfig::default().endpoints, split_endpoints)
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        let code = match &error {
            ClientError::InvalidInput(_) => EXIT_USAGE,
            // The request itself is invalid. 429 only means that the node is busy.
            ClientError::Problem { status, .. } if *status < 500 && *status != 429 => EXIT_USAGE,
            _ => EXIT_UNAVAILABLE,
        };
        Failure::of_call(code, &error.into())
    }
}

impl From<raft_node::Failure> for Failure {
    fn from(failure: raft_node::Failure) -> Failure {
        if let Some(current) = &failure.current {
            let state = failure.current_entry().map_or("not set".to_owned(), |entry| match entry.value {
                // Base64 would hide the value to compare with.
                Some(Value::Bytes(_)) => format!("{} (bytes)", format::row_as_text(&entry)),
                _ => current.clone(),
            });
            let message = format!("the condition does not hold: the key is {state}");
            return Failure::general(message).caused_by(failure.code, failure.reason);
        }
        Failure::of_call(if failure.code.is_transient() { EXIT_UNAVAILABLE } else { EXIT_USAGE }, &failure)
    }
}

#[cfg(test)]
mod tests {
    use raft_node::client::ClientTls;

    use super::*;

    #[test]
    fn a_bad_certificate_is_not_blamed_on_the_endpoints() {
        let tls = Some(ClientTls { ca: "/missing/endpoint-ca.crt".into(), identity: None });
        let error = "cannot read /missing/endpoint-ca.crt";
        assert_eq!(endpoints_error_message(&error, Credentials { token: None, tls }), error);
    }

    #[test]
    fn each_error_has_the_exit_code_of_the_contract() {
        let problem = |status| ClientError::problem(status, "", None, "no".to_owned());
        let no_leader = ClientError::problem(503, "no_leader", None, "no".to_owned());
        for (error, code) in [
            (ClientError::InvalidInput("no".to_owned()), EXIT_USAGE),
            (problem(413), EXIT_USAGE),
            (problem(429), EXIT_UNAVAILABLE),
            (problem(503), EXIT_UNAVAILABLE),
            (no_leader, EXIT_UNAVAILABLE),
        ] {
            let failure = Failure::from(error.clone());
            assert_eq!((failure.code(), failure.message()), (code, Some("no")), "{error:?}");
        }
    }
}
