//! `raft-server dashboard`: serves the dashboard without a node.

use std::time::Duration;

use clap::Args;
use raft_node::client::{ClientConfig, Consistency, Credentials};
use raft_node::dashboard::{DashboardError, StandaloneDashboard};
use tokio::sync::watch;

use crate::arg_parsers::port;
use crate::client::{CredentialArgs, endpoints, endpoints_error_message};
use crate::failure::{Failure, print_stdout};
use crate::signals::Signals;

/// The default port.
pub(crate) const PORT: u16 = 8080;
/// The default timeout for requests of the page.
const TIMEOUT: Duration = Duration::from_secs(5);

/// `raft-server dashboard`.
#[derive(Debug, Args)]
#[command(after_help = "\
The dashboard listens on 127.0.0.1 only, and works while any node runs. Every node
serves the same page too, for example on http://localhost:12000

With an access token or a client certificate, open the printed URL. It contains a
secret, which keeps the other users of this host out.")]
pub(crate) struct DashboardArgs {
    /// The port to listen on
    #[arg(long, value_name = "PORT", default_value_t = PORT, value_parser = port)]
    port: u16,
    /// The nodes to show [env: RAFT_ENDPOINTS] [default: 127.0.0.1:12000,127.0.0.1:12001,127.0.0.1:12002]
    #[arg(long, value_name = "HOST:PORT,…")]
    endpoints: Option<String>,
    #[command(flatten)]
    credentials: CredentialArgs,
}

/// Serves the dashboard until a signal arrives.
///
/// # Errors
/// When the port is not available, or an endpoint or the token is invalid.
pub(crate) fn run(args: &DashboardArgs) -> Result<(), Failure> {
    let nodes = endpoints(args.endpoints.as_deref());
    let credentials = args.credentials.load()?;
    let alone =
        bind(args.port, nodes, credentials.clone()).map_err(|error| match (&error, &args.endpoints) {
            (DashboardError::Listen(_), _) => Failure::usage(format!("{error} with --port")),
            (_, Some(_)) => Failure::usage(endpoints_error_message(&error, credentials)),
            (_, None) => Failure::usage(error),
        })?;
    crate::runtime()?.block_on(serve(alone))
}

/// Listens on the port, for a dashboard of these nodes.
///
/// # Errors
/// When the port is not available, or an endpoint is invalid.
pub(crate) fn bind(
    port: u16,
    endpoints: Vec<String>,
    credentials: Credentials,
) -> Result<StandaloneDashboard, DashboardError> {
    let config = ClientConfig { endpoints, timeout: TIMEOUT, consistency: Consistency::Linearizable };
    StandaloneDashboard::bind_with(port, config, credentials)
}

async fn serve(alone: StandaloneDashboard) -> Result<(), Failure> {
    let mut signals = Signals::install_for_server().map_err(Failure::usage)?;
    print_stdout(&format!("The dashboard is at {}. Ctrl-C stops it.", alone.url()));
    let (_stop, stopped) = watch::channel(false);
    tokio::select! {
        served = alone.serve(stopped) => served.map_err(Failure::general),
        // Open pages notice the end of the stream.
        () = signals.next() => Ok(()),
    }
}
