//! Parses the command line.

use std::error::Error;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};

/// What `--help` prints after the name of the program.
pub const HELP: &str = "\
put|get|txn|watch --endpoints ADDRESS:PORT,… [options]

txn sets a key if it exists, and reads it otherwise. watch has each connection watch all keys that others
write meanwhile, and counts the changes that arrive.

  --target raft|etcd|python
                       which JSON API to speak (raft); python is the state machine of python_store.py
  --connections N      kept-alive connections, one request in flight on each (64)
  --in-flight N        instead: N requests in flight that share the connections of one client. For raft, this
                       is the client of raft-node
  --protocol client|http2
                       what carries these requests to raft: that client, or one HTTP/2 connection (client)
  --rate R             begin R requests a second at fixed times, however long the responses take; latencies
                       count from these times. Without it, each request begins when an earlier one completes
  --seconds S          how long to measure (10)
  --warmup S           how long to run unmeasured first (1)
  --value-bytes N      size of each value (256)
  --values same|drawn  one value for all, or a new one each time that hardly compresses (same)
  --keys K             how many different keys (1000)
  --route all|leader   spread connections over all endpoints, or send all to the leader (all)
  --timeout S          how long to wait for a response (10)
  --tls-ca FILE        use TLS, and trust this CA certificate
  --max-ops N          end after so many requests, whatever the time (100000000)
  --watches N          for watch of raft-bench-grpc: instead of all keys, open N watches of one key each
  --first-key K        … in turn on as many keys as --keys says, from this number on (0)
  --leases N           … and keep N leases of 10 s alive (0)

Prints one JSON object. Latencies are in microseconds; `errors` counts every response but 200 by its status.
`not_begun` counts the requests of --rate that were due but found no free connection.";

/// What `--help` prints after the name of a program that starts the nodes itself.
pub const HELP_WITH_NODES: &str = "\
put|get [options]

Starts three nodes in this process, and puts load on the leader.

  --in-flight N        N calls in flight (64)
  --record-mib N       this setting of our nodes (0)

--rate, --seconds, --warmup, --value-bytes, --values, --keys, --timeout and --max-ops are as in raft-bench.";

/// The API to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetApi {
    /// raft-server.
    Raft,
    /// etcd.
    Etcd,
    /// A raft-node with a state machine of its own, `testing/bench/python_store.py`.
    Python,
}

impl TargetApi {
    const ALL: [(&str, TargetApi); 3] =
        [("raft", TargetApi::Raft), ("etcd", TargetApi::Etcd), ("python", TargetApi::Python)];

    /// Its name on the command line and in the report.
    #[must_use]
    pub fn name(self) -> &'static str {
        TargetApi::ALL.iter().find(|(_, target)| *target == self).map_or("", |(name, _)| *name)
    }
}

/// The operation to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Sets a key.
    Put,
    /// Reads a key.
    Get,
    /// Sets a key if it exists, and reads it otherwise.
    Txn,
    /// Receives what others write.
    Watch,
}

impl Operation {
    const ALL: [(&str, Operation); 4] = [
        ("put", Operation::Put),
        ("get", Operation::Get),
        ("txn", Operation::Txn),
        ("watch", Operation::Watch),
    ];

    /// Its name on the command line and in the report.
    #[must_use]
    pub fn name(self) -> &'static str {
        Operation::ALL.iter().find(|(_, operation)| *operation == self).map_or("", |(name, _)| *name)
    }
}

/// The values to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueKind {
    /// One for all requests.
    Same,
    /// A random one for each request.
    Drawn,
}

/// The endpoints to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndpointChoice {
    /// All that are given.
    All,
    /// The leader.
    Leader,
}

/// What carries the requests that share a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The client of raft-node, with its multiplexed protocol.
    Client,
    /// One HTTP/2 connection to the leader.
    Http2,
}

impl Protocol {
    const ALL: [(&str, Protocol); 2] = [("client", Protocol::Client), ("http2", Protocol::Http2)];
}

/// The arguments. [`HELP`] explains them.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the help has it")]
pub struct Args {
    pub operation: Operation,
    pub target: TargetApi,
    pub endpoints: Vec<SocketAddr>,
    pub connections: u32,
    /// How many requests share the connections of one client. `None` if each has a connection of its own.
    pub in_flight: Option<u32>,
    pub protocol: Protocol,
    /// Requests a second. `None` for a closed loop.
    pub rate: Option<f64>,
    pub seconds: Duration,
    pub warmup: Duration,
    pub value_bytes: usize,
    pub values: ValueKind,
    pub keys: u64,
    pub route: EndpointChoice,
    pub timeout: Duration,
    pub max_ops: u64,
    /// How many watches of a single key to open. `None` if each connection watches all keys.
    pub watches: Option<u64>,
    pub first_key: u64,
    pub leases: u64,
    pub record_mib: usize,
    /// The file with the CA certificate. `None` without TLS.
    pub authority: Option<PathBuf>,
    /// `None` without TLS.
    pub tls: Option<Arc<ClientConfig>>,
}

impl Args {
    /// How many requests are in flight at the same time.
    #[must_use]
    pub fn calls(&self) -> u32 {
        self.in_flight.unwrap_or(self.connections)
    }

    /// Parses the arguments. Returns `None` if the user asked for help.
    ///
    /// # Errors
    /// If one is missing or cannot be read.
    pub fn parse(given: impl Iterator<Item = String>) -> Result<Option<Args>, String> {
        let args = Args::read(given)?;
        if args.as_ref().is_some_and(|args| args.endpoints.is_empty()) {
            return Err("--endpoints is missing".to_owned());
        }
        Ok(args)
    }

    /// Parses the arguments of a program that starts the nodes itself. Returns `None` if the user asked for
    /// help.
    ///
    /// # Errors
    /// If one cannot be read, or needs servers elsewhere.
    pub fn parse_with_nodes(given: impl Iterator<Item = String>) -> Result<Option<Args>, String> {
        let Some(mut args) = Args::read(given)? else { return Ok(None) };
        if !matches!(args.operation, Operation::Put | Operation::Get) {
            return Err(format!("{} is not possible here: say put or get", args.operation.name()));
        }
        if !args.endpoints.is_empty() || args.tls.is_some() {
            return Err("the nodes are in this process: leave out --endpoints and --tls-ca".to_owned());
        }
        args.in_flight = Some(args.calls());
        args.route = EndpointChoice::Leader;
        Ok(Some(args))
    }

    fn read(mut given: impl Iterator<Item = String>) -> Result<Option<Args>, String> {
        let first = given.next().unwrap_or_default();
        if matches!(first.as_str(), "--help" | "-h") {
            return Ok(None);
        }
        let operation = Operation::ALL.iter().find(|(name, _)| *name == first);
        let operation = operation.ok_or_else(|| format!("say put, get, txn or watch first\n\n{HELP}"))?.1;
        let mut args = Args {
            operation,
            target: TargetApi::Raft,
            endpoints: Vec::new(),
            connections: 64,
            in_flight: None,
            protocol: Protocol::Client,
            rate: None,
            seconds: Duration::from_secs(10),
            warmup: Duration::from_secs(1),
            value_bytes: 256,
            values: ValueKind::Same,
            keys: 1000,
            route: EndpointChoice::All,
            timeout: Duration::from_secs(10),
            max_ops: 100_000_000,
            watches: None,
            first_key: 0,
            leases: 0,
            record_mib: 0,
            authority: None,
            tls: None,
        };
        while let Some(name) = given.next() {
            let value = given.next().ok_or_else(|| format!("{name} needs a value"))?;
            args.take(&name, &value)?;
        }
        Ok(Some(args))
    }

    fn take(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "--target" => self.target = choice(name, value, &TargetApi::ALL)?,
            "--protocol" => self.protocol = choice(name, value, &Protocol::ALL)?,
            "--route" => {
                self.route =
                    choice(name, value, &[("all", EndpointChoice::All), ("leader", EndpointChoice::Leader)])?
            }
            "--values" => {
                self.values = choice(name, value, &[("same", ValueKind::Same), ("drawn", ValueKind::Drawn)])?
            }
            "--endpoints" => {
                self.endpoints = value.split(',').map(|one| read(name, one)).collect::<Result<_, _>>()?;
            }
            "--connections" => self.connections = within(name, read(name, value)?, 1, 10_000)?,
            "--in-flight" => self.in_flight = Some(within(name, read(name, value)?, 1, 10_000)?),
            "--rate" => self.rate = Some(within(name, read(name, value)?, 0.1, 1e6)?),
            "--value-bytes" => self.value_bytes = within(name, read(name, value)?, 1, 1 << 20)?,
            "--keys" => self.keys = within(name, read(name, value)?, 1, 10_000_000)?,
            "--max-ops" => self.max_ops = within(name, read(name, value)?, 1, u64::MAX)?,
            "--watches" => self.watches = Some(within(name, read(name, value)?, 0, 1_000_000)?),
            "--first-key" => self.first_key = within(name, read(name, value)?, 0, 10_000_000)?,
            "--leases" => self.leases = within(name, read(name, value)?, 0, 1_000_000)?,
            "--record-mib" => self.record_mib = read(name, value)?,
            "--tls-ca" => {
                self.authority = Some(value.into());
                self.tls = Some(trust(value).map_err(|error| format!("{name} {value}: {error}"))?);
            }
            "--seconds" => self.seconds = seconds(name, value)?,
            "--warmup" => self.warmup = seconds(name, value)?,
            "--timeout" => self.timeout = seconds(name, value)?,
            _ => return Err(format!("{name} is not an option\n\n{HELP}")),
        }
        Ok(())
    }
}

/// Returns what a client needs that trusts a certificate authority.
#[expect(deprecated, reason = "the other provider takes minutes to compile")]
fn trust(authority: &str) -> Result<Arc<ClientConfig>, Box<dyn Error>> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(authority)? {
        roots.add(certificate?)?;
    }
    let provider = CryptoProvider { kx_groups: vec![ring::kx_group::X25519], ..ring::default_provider() };
    let config =
        ClientConfig::builder_with_provider(Arc::new(provider)).with_safe_default_protocol_versions()?;
    Ok(Arc::new(config.with_root_certificates(roots).with_no_client_auth()))
}

fn read<T: FromStr>(name: &str, value: &str) -> Result<T, String> {
    value.trim().parse().map_err(|_| format!("{name}: cannot read {value:?}"))
}

fn seconds(name: &str, value: &str) -> Result<Duration, String> {
    Ok(Duration::from_secs_f64(within(name, read(name, value)?, 0.0, 3600.0)?))
}

fn within<T: PartialOrd + std::fmt::Display>(name: &str, value: T, min: T, max: T) -> Result<T, String> {
    if value >= min && value <= max { Ok(value) } else { Err(format!("{name}: from {min} to {max}")) }
}

fn choice<T: Copy>(name: &str, value: &str, choices: &[(&str, T)]) -> Result<T, String> {
    let found = choices.iter().find(|(word, _)| *word == value);
    let known = || choices.iter().map(|(word, _)| *word).collect::<Vec<_>>().join(" or ");
    found.map(|(_, choice)| *choice).ok_or_else(|| format!("{name}: {}", known()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Option<Args>, String> {
        Args::parse(line.split(' ').map(ToOwned::to_owned))
    }

    #[test]
    fn given_options_are_parsed() {
        let args =
            parse("get --endpoints 127.0.0.1:1,127.0.0.1:2 --target etcd --seconds 0.5").unwrap().unwrap();
        assert_eq!((args.operation, args.target, args.endpoints.len()), (Operation::Get, TargetApi::Etcd, 2));
        assert_eq!(args.seconds, Duration::from_millis(500));
    }

    #[test]
    fn invalid_options_are_refused() {
        for bad in [
            "",
            "put",
            "put --endpoints x",
            "put --endpoints 127.0.0.1:1 --keys 0",
            "put --what 1",
            "put --endpoints 127.0.0.1:1 --rate 0",
        ] {
            assert!(parse(bad).is_err(), "{bad:?} was taken");
        }
    }

    #[test]
    fn a_program_with_nodes_takes_no_endpoints() {
        let parse = |line: &str| Args::parse_with_nodes(line.split(' ').map(ToOwned::to_owned));
        assert_eq!(parse("put --in-flight 9").unwrap().unwrap().in_flight, Some(9));
        for bad in ["txn", "watch", "put --endpoints 127.0.0.1:1"] {
            assert!(parse(bad).is_err(), "{bad:?} was taken");
        }
    }
}
