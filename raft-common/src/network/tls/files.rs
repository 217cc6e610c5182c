//! Builds TLS configurations from certificate files, and reloads them when the files change. Open connections
//! are not affected.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use raft_core::types::NodeId;
use raft_fork::sync::Mutex;
use raft_platform::fs::{ChangeStamp, change_stamp};
use rustls::client::danger::ServerCertVerifier as _;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::{self, kx_group};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{ClientConfig, HandshakeKind, RootCertStore, ServerConfig, ServerConnection};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::diagnostics;
use super::expiry::Validity;
use super::identity::{MemberVerifier, covers_host, name_of_node, nodes_in};
use super::pem::{certificates, private_key};
use super::server_configs::ServerConfigs;
use super::settings::{ClientTls, IdentityRules, Tls};
use crate::system::secrets::shown_path;
use crate::system::setting_names::SettingNames;
use crate::system::setting_text::{trim_path, variable};
use crate::system::threads::spawn_inside;

const LOG_TARGET: &str = "raft_node::network::tls::files";

/// How often to check whether a file has changed.
pub(super) const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// How long a connection waits for a reload.
const RELOAD_WAIT: Duration = Duration::from_millis(200);
/// A reload that takes longer is reported as a hung file system.
const HUNG_RELOAD_THRESHOLD: Duration = Duration::from_secs(10);

/// Why TLS cannot be used. Each message names the file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {}: {reason}{}", shown_path(.file), origin(.file))]
    Unreadable {
        /// The file.
        file: PathBuf,
        /// The reason.
        reason: String,
    },
    /// A file lacks what it should contain.
    #[error("{} contains no {what} in PEM format{}", shown_path(.file), origin(.file))]
    Empty {
        /// The file.
        file: PathBuf,
        /// What is missing.
        what: &'static str,
    },
    /// A certificate and a key cannot be used together.
    #[error("cannot use the certificate {} with the key {}: {reason}", shown_path(.cert), shown_path(.key))]
    Unusable {
        /// The certificate.
        cert: PathBuf,
        /// The key.
        key: PathBuf,
        /// The reason.
        reason: String,
    },
    /// The certificate does not name the node that uses it.
    #[error(
        "the certificate {} does not name {node}: it needs the alternative name URI:{} (see raft-server \
         certs). To use certificates that name only hosts, such as etcd's, give {setting}",
        shown_path(.cert), name_of_node(node.as_str())
    )]
    #[non_exhaustive]
    Owner {
        /// The certificate.
        cert: PathBuf,
        /// The node.
        node: NodeId,
        /// The name of the setting `tls_members_by_host` in the node's program.
        setting: &'static str,
    },
    /// The CA's certificate cannot be used.
    #[error("cannot use {} as the certificate authority: {reason}", shown_path(.file))]
    Authority {
        /// The file.
        file: PathBuf,
        /// The reason.
        reason: String,
    },
}

/// Names the environment variable that has this path, if any. The program itself may not mention TLS.
fn origin(file: &Path) -> String {
    let has_it = |name: &&str| variable(name).is_some_and(|value| trim_path(&value) == file);
    let name = ["RAFT_TLS_CA", "RAFT_TLS_CERT", "RAFT_TLS_KEY"].into_iter().find(has_it);
    name.map(|name| format!(" (the path is in {name})")).unwrap_or_default()
}

/// Why others refuse a certificate.
pub(super) struct CertificateProblem {
    refused_by: RefusedBy,
    reason: String,
}

impl CertificateProblem {
    /// Describes an error of the certificate in `file`. `ca` is the file with the CAs.
    fn new(refused_by: RefusedBy, error: &rustls::Error, file: &Path, ca: &Path) -> CertificateProblem {
        let problem = diagnostics::describe_certificate_error(error, ca);
        CertificateProblem { refused_by, reason: format!("the certificate {} {problem}", file.display()) }
    }
}

/// Who refuses a certificate, in the order of severity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RefusedBy {
    ClientsOfAdvertisedHost,
    SomePeers,
    Everyone,
}

/// A configuration that is loaded from files.
pub(super) trait ReloadableConfig: Sized {
    /// Describes why others refuse the certificate in it now, if they do.
    fn certificate_problem(&self) -> Option<CertificateProblem>;

    /// Whether it is of less use than another one. Without a certificate, or with a good one, it never is.
    fn is_worse_than(&self, other: &Self) -> bool {
        let refused_by = |config: &Self| config.certificate_problem().map(|problem| problem.refused_by);
        refused_by(self) > refused_by(other)
    }

    /// Whether peers with the trust roots of an earlier configuration reject the certificate in this one.
    fn is_untrusted_by(&self, _earlier: &Self) -> bool {
        false
    }
}

/// The latest usable configuration from a set of files. Only [`ConfigReloader::reload`] reads them, because
/// their file system may hang.
pub(super) struct ConfigReloader<T> {
    files: Vec<PathBuf>,
    load: Box<dyn Fn() -> Result<T, TlsError> + Send + Sync>,
    state: Mutex<LoadedState<T>>,
    schedule: Mutex<ReloadSchedule>,
}

struct LoadedState<T> {
    config: Arc<T>,
    /// The files from which it was loaded.
    from: Vec<Option<ChangeStamp>>,
    /// The files that could not be used instead of them.
    unusable: Option<Vec<Option<ChangeStamp>>>,
    /// Why, once they have stayed the same for a while.
    problem: Option<String>,
}

/// The state of the periodic reload.
enum ReloadSchedule {
    /// A reload has been running since this time.
    RunningSince(Instant),
    /// The next reload is due at this time.
    DueAt(Instant),
}

impl<T> std::fmt::Debug for ConfigReloader<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reloading").field("files", &self.files).finish_non_exhaustive()
    }
}

impl<T: ReloadableConfig + Send + Sync + 'static> ConfigReloader<T> {
    fn new(
        files: Vec<PathBuf>,
        load: impl Fn() -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<ConfigReloader<T>, TlsError> {
        let from = stamps(&files);
        let state = LoadedState { config: Arc::new(load()?), from, unusable: None, problem: None };
        let schedule = Mutex::new(ReloadSchedule::DueAt(Instant::now() + RELOAD_INTERVAL));
        Ok(ConfigReloader { files, load: Box::new(load), state: Mutex::new(state), schedule })
    }

    /// Returns what the files contained at the last reload. If that could not be used, returns what they
    /// contained before.
    pub(super) fn current(&self) -> Arc<T> {
        Arc::clone(&self.state.lock().config)
    }

    /// As [`ConfigReloader::current`], but reloads first if that is due.
    pub(super) async fn latest(self: &Arc<Self>) -> Arc<T> {
        if self.is_due() {
            let files = Arc::clone(self);
            let (done, reloaded) = oneshot::channel::<()>();
            let reloading = spawn_inside("raft-certs", move || {
                files.reload();
                drop(done);
            });
            match reloading {
                // On a timeout, the current configuration stays in use.
                Ok(_) => drop(timeout(RELOAD_WAIT, reloaded).await),
                Err(error) => {
                    tracing::debug!(target: LOG_TARGET, %error, "cannot check for new certificates");
                    *self.schedule.lock() = ReloadSchedule::DueAt(Instant::now() + RELOAD_INTERVAL);
                }
            }
        }
        self.current()
    }

    /// Whether the caller should reload the files now. Only one does at a time.
    fn is_due(&self) -> bool {
        let mut schedule = self.schedule.lock();
        let now = Instant::now();
        let is_due = matches!(*schedule, ReloadSchedule::DueAt(due) if due <= now);
        if is_due {
            *schedule = ReloadSchedule::RunningSince(now);
        }
        is_due
    }

    /// Describes why the files cannot be used, or why others refuse what is in use.
    pub(super) fn problem(&self) -> Option<String> {
        let hangs = match *self.schedule.lock() {
            ReloadSchedule::RunningSince(began) => began.elapsed() >= HUNG_RELOAD_THRESHOLD,
            ReloadSchedule::DueAt(_) => false,
        };
        let state = self.state.lock();
        let problem = if hangs {
            Some(format!("{} cannot be read: its file system does not respond", self.files[0].display()))
        } else {
            state.problem.clone()
        };
        let earlier = |problem| format!("{problem}. The earlier files stay in use");
        problem.map(earlier).or_else(|| Some(state.config.certificate_problem()?.reason))
    }

    /// Reloads the files if they have changed.
    pub(super) fn reload(&self) {
        let from = stamps(&self.files);
        let is_new = from != self.state.lock().from;
        let loaded = is_new.then(|| (self.load)().map_err(|error| error.to_string()));
        let mut state = self.state.lock();
        match loaded {
            Some(loaded) => self.renew(&mut state, loaded, from),
            None => {
                state.unusable = None;
                state.problem = None;
            }
        }
        *self.schedule.lock() = ReloadSchedule::DueAt(Instant::now() + RELOAD_INTERVAL);
    }

    fn renew(&self, state: &mut LoadedState<T>, loaded: Result<T, String>, from: Vec<Option<ChangeStamp>>) {
        let problem = match loaded {
            Ok(config) => match config.certificate_problem() {
                Some(certificate_problem) if config.is_worse_than(&state.config) => {
                    certificate_problem.reason
                }
                certificate_problem => {
                    match certificate_problem {
                        None if config.is_untrusted_by(&state.config) => tracing::warn!(target: LOG_TARGET,
                            files = ?self.files,
                            "read the new certificates, which are of another authority than the earlier \
                             ones: members and clients that do not have it in their file refuse this node"
                        ),
                        None => {
                            tracing::info!(target: LOG_TARGET, files = ?self.files,
                                "read the new certificates")
                        }
                        Some(CertificateProblem { reason, .. }) => tracing::error!(target: LOG_TARGET,
                            reason,
                            "uses the new certificates, although others refuse them: the earlier ones are no \
                             better"
                        ),
                    }
                    *state = LoadedState { config: Arc::new(config), from, unusable: None, problem: None };
                    return;
                }
            },
            Err(problem) => problem,
        };
        // Files are replaced one after the other, so a new key may still wait for its certificate.
        let is_settled = state.unusable.as_ref() == Some(&from);
        state.unusable = Some(from);
        if is_settled && state.problem.as_ref() != Some(&problem) {
            tracing::error!(target: LOG_TARGET, problem,
                "cannot use the new certificates: the earlier ones stay in use");
            state.problem = Some(problem);
        }
    }
}

fn stamps(files: &[PathBuf]) -> Vec<Option<ChangeStamp>> {
    files.iter().map(|file| change_stamp(file).ok()).collect()
}

/// A node's TLS configurations: as a server, and as a client of other members.
pub(super) struct NodeTlsConfig {
    pub(super) servers: ServerConfigs,
    pub(super) client: Arc<ClientConfig>,
    /// What expires first: the node's certificate or that of its CA. The path is that of its file.
    pub(super) first_expiry: Option<(Validity, PathBuf)>,
    chain: Vec<CertificateDer<'static>>,
    callers: Arc<dyn ClientCertVerifier>,
    members: Arc<MemberVerifier>,
    files: Tls,
    pub(super) rules: IdentityRules,
}

impl NodeTlsConfig {
    fn read(tls: &Tls, node: &NodeId, rules: &IdentityRules) -> Result<NodeTlsConfig, TlsError> {
        let provider = provider();
        let authorities = certificates(&tls.ca)?;
        let roots = Arc::new(trusted(&authorities, &tls.ca)?);
        let callers = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        let callers = match (tls.client_auth, rules.without_peers) {
            (true, _) => callers.build(),
            (false, false) => callers.allow_unauthenticated().build(),
            (false, true) => Ok(WebPkiClientVerifier::no_client_auth()),
        };
        let callers = callers
            .map_err(|error| TlsError::Authority { file: tls.ca.clone(), reason: error.to_string() })?;
        let algorithms = provider.signature_verification_algorithms;
        let by_host = rules.by_host;
        let members = Arc::new(MemberVerifier { roots, algorithms, by_host });
        let chain = certificates(&tls.cert)?;
        let key = private_key(&tls.key)?;
        check_owner(&chain[0], tls, node, rules)?;
        let unusable = |error| unusable(&tls.cert, &tls.key, &error);
        let servers = ServerConfigs::new(&provider, |provider| {
            ServerConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()?
                .with_client_cert_verifier(Arc::clone(&callers))
                .with_single_cert(chain.clone(), key.clone_key())
        })
        .map_err(unusable)?;
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|config| {
                let verifier = Arc::clone(&members);
                let config = config.dangerous().with_custom_certificate_verifier(verifier);
                config.with_client_auth_cert(chain.clone(), key)
            })
            .map_err(unusable)?;
        let signer = authorities.iter().map(std::slice::from_ref).find(|authority| {
            let alone = trusted(authority, &tls.ca).ok();
            let verifier = alone.map(|roots| MemberVerifier { roots: Arc::new(roots), algorithms, by_host });
            verifier.is_some_and(|verifier| verify(&verifier, &chain).is_ok())
        });
        let first_expiry = [(Some(&chain[..]), &tls.cert), (signer, &tls.ca)].into_iter();
        let first_expiry =
            first_expiry.filter_map(|(chain, file)| Some((Validity::of_chain(chain?)?, file.clone())));
        let first_expiry = first_expiry.min_by_key(|(validity, _)| validity.end);
        Ok(NodeTlsConfig {
            servers,
            client: Arc::new(client),
            first_expiry,
            chain,
            callers,
            members,
            files: tls.clone(),
            rules: rules.clone(),
        })
    }

    /// Whether a caller's certificate would also be accepted from a server. That of a client is not.
    pub(super) fn is_server_certificate(&self, chain: &[CertificateDer<'_>]) -> bool {
        verify(&self.members, chain).is_ok()
    }

    /// The file with the CAs.
    pub(super) fn ca(&self) -> &Path {
        &self.files.ca
    }

    /// Checks the certificate of a caller that resumes a session. rustls only remembers it, and it may have
    /// expired since.
    pub(super) fn check_resumed(&self, connection: &ServerConnection) -> Result<(), rustls::Error> {
        match connection.peer_certificates() {
            Some([first, others @ ..]) if connection.handshake_kind() == Some(HandshakeKind::Resumed) => {
                self.callers.verify_client_cert(first, others, UnixTime::now()).map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Members check the node's ID in a certificate, but clients check the host.
    fn host_problem(&self) -> Option<CertificateProblem> {
        let host = self.rules.own_host.as_ref().filter(|host| !covers_host(&self.chain[0], host))?;
        let reason = format!(
            "the certificate {} does not cover the advertised host {host}, so clients that connect there \
             refuse it. If that host is wrong, correct this node's address in the peer list. Otherwise add \
             that alternative name, as in raft-server certs NODE_ID={host}",
            self.files.cert.display()
        );
        Some(CertificateProblem { refused_by: RefusedBy::ClientsOfAdvertisedHost, reason })
    }

    fn chain_problem(&self) -> Option<CertificateProblem> {
        let Tls { cert, ca, .. } = &self.files;
        let now = UnixTime::now();
        let as_caller = || self.callers.verify_client_cert(&self.chain[0], &self.chain[1..], now);
        let has_peers = !self.rules.without_peers;
        let (refused_by, error, file) = if has_peers && let Err(error) = verify(&self.members, &self.chain) {
            (RefusedBy::Everyone, error, cert)
        } else if has_peers && let Err(error) = as_caller() {
            (RefusedBy::SomePeers, error, cert)
        } else {
            // rustls does not check when a CA expires. Other clients do.
            let (validity, file) =
                self.first_expiry.as_ref().filter(|(first, _)| first.end < now.as_secs())?;
            (RefusedBy::SomePeers, validity.error_at(now)?.into(), file)
        };
        Some(CertificateProblem::new(refused_by, &error, file, ca))
    }
}

impl ReloadableConfig for NodeTlsConfig {
    fn certificate_problem(&self) -> Option<CertificateProblem> {
        self.chain_problem().or_else(|| self.host_problem())
    }

    fn is_untrusted_by(&self, earlier: &NodeTlsConfig) -> bool {
        !self.rules.without_peers && verify(&earlier.members, &self.chain).is_err()
    }
}

/// Checks that a certificate belongs to this node.
fn check_owner(
    certificate: &CertificateDer<'_>,
    tls: &Tls,
    node: &NodeId,
    rules: &IdentityRules,
) -> Result<(), TlsError> {
    let nodes = nodes_in(certificate);
    let SettingNames { peers, advertise, tls_members_by_host, .. } = rules.setting_names;
    match rules.own_host.as_ref().filter(|_| rules.by_host && nodes.is_empty()) {
        _ if rules.without_peers => Ok(()),
        Some(host) if covers_host(certificate, host) => Ok(()),
        Some(host) => Err(TlsError::Unusable {
            cert: tls.cert.clone(),
            key: tls.key.clone(),
            reason: format!(
                "it does not cover {host}, at which the others reach {node}: add that alternative name, or \
                 use one of its names in {peers} or {advertise}"
            ),
        }),
        None if nodes.iter().any(|name| name == node.as_str()) => Ok(()),
        None => {
            Err(TlsError::Owner { cert: tls.cert.clone(), node: node.clone(), setting: tls_members_by_host })
        }
    }
}

/// Checks a node's certificate as other members do.
fn verify(verifier: &MemberVerifier, chain: &[CertificateDer<'_>]) -> Result<(), rustls::Error> {
    let name = ServerName::try_from("member").map_err(|error| rustls::Error::General(error.to_string()))?;
    verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], UnixTime::now()).map(drop)
}

/// Loads a node's TLS configuration.
pub(super) fn load_node_config(
    tls: &Tls,
    node: &NodeId,
    rules: &IdentityRules,
) -> Result<ConfigReloader<NodeTlsConfig>, TlsError> {
    let files = vec![tls.cert.clone(), tls.key.clone(), tls.ca.clone()];
    let tls = tls.clone();
    let node = node.clone();
    let rules = rules.clone();
    ConfigReloader::new(files, move || NodeTlsConfig::read(&tls, &node, &rules))
}

/// A client's TLS configuration.
pub(super) struct ClientTlsConfig {
    pub(super) config: Arc<ClientConfig>,
    /// The validity of the client's certificate, if it has one, and its file.
    certificate: Option<(Validity, PathBuf)>,
    /// The file with the CAs.
    pub(super) ca: PathBuf,
}

impl ClientTlsConfig {
    fn read(tls: &ClientTls) -> Result<ClientTlsConfig, TlsError> {
        let ca = tls.ca.clone();
        let roots = trusted(&certificates(&ca)?, &ca)?;
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| TlsError::Authority { file: ca.clone(), reason: error.to_string() })?
            .with_root_certificates(roots);
        let (config, certificate) = match &tls.identity {
            None => (config.with_no_client_auth(), None),
            Some((cert, key)) => {
                let chain = certificates(cert)?;
                let certificate = Validity::of(&chain[0]).map(|validity| (validity, cert.clone()));
                let config = config.with_client_auth_cert(chain, private_key(key)?);
                (config.map_err(|error| unusable(cert, key, &error))?, certificate)
            }
        };
        Ok(ClientTlsConfig { config: Arc::new(config), certificate, ca })
    }
}

impl ReloadableConfig for ClientTlsConfig {
    /// Only the nodes know which CA they trust.
    fn certificate_problem(&self) -> Option<CertificateProblem> {
        let (validity, file) = self.certificate.as_ref()?;
        let error = validity.error_at(UnixTime::now())?.into();
        Some(CertificateProblem::new(RefusedBy::Everyone, &error, file, &self.ca))
    }
}

/// Loads a client's TLS configuration.
pub(super) fn load_client_config(tls: &ClientTls) -> Result<ConfigReloader<ClientTlsConfig>, TlsError> {
    let mut files = vec![tls.ca.clone()];
    files.extend(tls.identity.iter().flat_map(|(cert, key)| [cert.clone(), key.clone()]));
    let tls = tls.clone();
    ConfigReloader::new(files, move || ClientTlsConfig::read(&tls))
}

/// Returns the crypto provider of nodes and clients. They agree on the first key exchange group that the
/// caller names. The default order begins with one that takes milliseconds.
#[expect(deprecated, reason = "the other provider takes minutes to compile")]
fn provider() -> Arc<CryptoProvider> {
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    Arc::new(CryptoProvider { kx_groups, ..ring::default_provider() })
}

fn unusable(cert: &Path, key: &Path, error: &rustls::Error) -> TlsError {
    let reason = diagnostics::describe_key_pair_error(error);
    TlsError::Unusable { cert: cert.to_owned(), key: key.to_owned(), reason }
}

/// Returns a root store with these CAs.
fn trusted(authorities: &[CertificateDer<'static>], file: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in authorities {
        let added = roots.add(certificate.clone());
        added.map_err(|error| TlsError::Authority { file: file.to_owned(), reason: error.to_string() })?;
    }
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_prefer_the_fastest_key_exchange_group() {
        assert_eq!(provider().kx_groups[0].name(), rustls::NamedGroup::X25519);
    }
}
