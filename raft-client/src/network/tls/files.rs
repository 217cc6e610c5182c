//! Makes what TLS needs from the files that users give, and makes it again when they change. Open connections
//! stay.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use raft_core::types::NodeId;
use raft_fork::sync::Mutex;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::{self, kx_group};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, ClientConfig, HandshakeKind, RootCertStore, ServerConfig, ServerConnection};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::expiry::{self, Validity};
use super::fault;
use super::identity::{MemberVerifier, name_of_node, nodes_in};
use super::pem::{certificates, private_key};
use super::settings::{ClientTls, Tls};
use crate::system::text::shown_path;
use crate::system::threads::spawn_inside;

const LOG_TARGET: &str = "raft_node::network::tls::files";

/// How often to look whether a file has changed.
pub(super) const LOOK: Duration = Duration::from_secs(1);
/// How long a connection waits for that.
const PATIENCE: Duration = Duration::from_millis(200);
/// A file system that needs longer has a problem.
const HANGS: Duration = Duration::from_secs(10);

/// Why TLS cannot be used. Each message names the file.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {}: {reason}", shown_path(.file))]
    Unreadable {
        /// The file.
        file: PathBuf,
        /// The reason.
        reason: String,
    },
    /// A file lacks what it should contain.
    #[error("{} contains no {what} in PEM format", shown_path(.file))]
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
         certs)",
        shown_path(.cert), name_of_node(node.as_str())
    )]
    Owner {
        /// The certificate.
        cert: PathBuf,
        /// The node.
        node: NodeId,
    },
    /// The authority's certificate cannot be used.
    #[error("cannot use {} as the authority: {reason}", shown_path(.file))]
    Authority {
        /// The file.
        file: PathBuf,
        /// The reason.
        reason: String,
    },
}

/// Why others refuse a certificate.
pub(super) struct Fault {
    /// Whether nobody accepts it. Otherwise some do.
    is_total: bool,
    reason: String,
}

/// Something that is made from files.
pub(super) trait Made: Sized {
    /// Says why others refuse the certificate in it now, if they do.
    fn fault(&self) -> Option<Fault>;

    /// Whether it is of less use than another one. Without a certificate, or with a good one, it never is.
    fn is_worse_than(&self, other: &Self) -> bool {
        let weight = |fault: Option<Fault>| fault.map_or(0, |fault| 1 + u8::from(fault.is_total));
        weight(self.fault()) > weight(other.fault())
    }

    /// Whether those who trust what an earlier one does refuse the certificate in this one.
    fn is_strange_to(&self, _earlier: &Self) -> bool {
        false
    }
}

/// The latest usable thing that was made from files. Only [`Reloading::look`] reads them, because their file
/// system may hang.
pub(super) struct Reloading<T> {
    files: Vec<PathBuf>,
    make: Box<dyn Fn() -> Result<T, TlsError> + Send + Sync>,
    state: Mutex<State<T>>,
    looks: Mutex<Looks>,
}

struct State<T> {
    thing: Arc<T>,
    /// The files from which it was made.
    from: Vec<Option<Stamp>>,
    /// The files that could not be used instead of them.
    unusable: Option<Vec<Option<Stamp>>>,
    /// Why, once they have stayed the same for a while.
    problem: Option<String>,
}

/// When somebody looks at the files.
enum Looks {
    /// Since then.
    Since(Instant),
    /// Again from then on.
    From(Instant),
}

impl<T> std::fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reloading").field("files", &self.files).finish_non_exhaustive()
    }
}

impl<T: Made + Send + Sync + 'static> Reloading<T> {
    fn new(
        files: Vec<PathBuf>,
        make: impl Fn() -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Reloading<T>, TlsError> {
        let from = stamps(&files);
        let state = State { thing: Arc::new(make()?), from, unusable: None, problem: None };
        let looks = Mutex::new(Looks::From(Instant::now() + LOOK));
        Ok(Reloading { files, make: Box::new(make), state: Mutex::new(state), looks })
    }

    /// Returns what the files contained when somebody last looked. If that could not be used, returns what
    /// they contained before.
    pub(super) fn current(&self) -> Arc<T> {
        Arc::clone(&self.state.lock().thing)
    }

    /// As [`Reloading::current`], but looks first if the last time was a while ago.
    pub(super) async fn latest(self: &Arc<Self>) -> Arc<T> {
        if self.is_due() {
            let files = Arc::clone(self);
            let (looks, looked) = oneshot::channel::<()>();
            let looking = spawn_inside("raft-certs", move || {
                files.look();
                drop(looks);
            });
            match looking {
                // What is in use stays in use if there is no answer.
                Ok(_) => drop(timeout(PATIENCE, looked).await),
                Err(error) => {
                    tracing::debug!(target: LOG_TARGET, %error, "cannot look for new certificates");
                    *self.looks.lock() = Looks::From(Instant::now() + LOOK);
                }
            }
        }
        self.current()
    }

    /// Whether the caller is to look at the files now. Only one does at a time.
    fn is_due(&self) -> bool {
        let mut looks = self.looks.lock();
        let now = Instant::now();
        let is_due = matches!(*looks, Looks::From(due) if due <= now);
        if is_due {
            *looks = Looks::Since(now);
        }
        is_due
    }

    /// Says why the files cannot be used, or why others refuse what is in use.
    pub(super) fn problem(&self) -> Option<String> {
        let hangs = matches!(*self.looks.lock(), Looks::Since(began) if began.elapsed() >= HANGS);
        let state = self.state.lock();
        let problem = if hangs {
            Some(format!("{} cannot be read: its file system does not answer", self.files[0].display()))
        } else {
            state.problem.clone()
        };
        let earlier = |problem| format!("{problem}. The earlier files stay in use");
        problem.map(earlier).or_else(|| Some(state.thing.fault()?.reason))
    }

    /// Looks at the files now.
    pub(super) fn look(&self) {
        let from = stamps(&self.files);
        let is_new = from != self.state.lock().from;
        let made = is_new.then(|| (self.make)().map_err(|error| error.to_string()));
        let mut state = self.state.lock();
        match made {
            Some(made) => self.renew(&mut state, made, from),
            None => (state.unusable, state.problem) = (None, None),
        }
        *self.looks.lock() = Looks::From(Instant::now() + LOOK);
    }

    fn renew(&self, state: &mut State<T>, made: Result<T, String>, from: Vec<Option<Stamp>>) {
        let problem = match made {
            Ok(thing) => match thing.fault() {
                Some(fault) if thing.is_worse_than(&state.thing) => fault.reason,
                fault => {
                    match fault {
                        None if thing.is_strange_to(&state.thing) => tracing::warn!(target: LOG_TARGET,
                            files = ?self.files,
                            "read the new certificates, which are of another authority than the earlier \
                             ones: members and clients that do not have it in their file refuse this node"
                        ),
                        None => {
                            tracing::info!(target: LOG_TARGET, files = ?self.files, "read the new certificates")
                        }
                        Some(Fault { reason, .. }) => tracing::error!(target: LOG_TARGET,
                            reason,
                            "uses the new certificates, although others refuse them: the earlier ones are no \
                             better"
                        ),
                    }
                    *state = State { thing: Arc::new(thing), from, unusable: None, problem: None };
                    return;
                }
            },
            Err(problem) => problem,
        };
        // Files are replaced one after the other, so a new key may still wait for its certificate.
        let is_settled = state.unusable.as_ref() == Some(&from);
        state.unusable = Some(from);
        if is_settled && state.problem.as_ref() != Some(&problem) {
            tracing::error!(target: LOG_TARGET, problem, "cannot use the new certificates: the earlier ones stay in use");
            state.problem = Some(problem);
        }
    }
}

/// What shows that a file has changed: which file it is, its length, and when it last changed.
type Stamp = ([u64; 3], [i64; 4]);

fn stamps(files: &[PathBuf]) -> Vec<Option<Stamp>> {
    let stamp = |file: &PathBuf| {
        let found = std::fs::metadata(file).ok()?;
        let times = [found.mtime(), found.mtime_nsec(), found.ctime(), found.ctime_nsec()];
        Some(([found.dev(), found.ino(), found.len()], times))
    };
    files.iter().map(stamp).collect()
}

/// How a node speaks with callers and, as a caller, with other members.
pub(super) struct OfNode {
    pub(super) server: Arc<ServerConfig>,
    /// As `server`, but prefers HTTP/1.1 in ALPN.
    pub(super) http1_server: Arc<ServerConfig>,
    pub(super) client: Arc<ClientConfig>,
    /// What expires first: the node's certificate or that of its authority. The path is that of its file.
    pub(super) ends: Option<(Validity, PathBuf)>,
    chain: Vec<CertificateDer<'static>>,
    callers: Arc<dyn ClientCertVerifier>,
    members: Arc<MemberVerifier>,
    files: Tls,
}

impl OfNode {
    fn read(tls: &Tls, node: &NodeId) -> Result<OfNode, TlsError> {
        let provider = provider();
        let authorities = certificates(&tls.ca)?;
        let roots = Arc::new(trusted(&authorities, &tls.ca)?);
        let callers = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        let callers = if tls.client_auth { callers } else { callers.allow_unauthenticated() };
        let callers = callers
            .build()
            .map_err(|error| TlsError::Authority { file: tls.ca.clone(), reason: error.to_string() })?;
        let algorithms = provider.signature_verification_algorithms;
        let members = Arc::new(MemberVerifier { roots, algorithms });
        let chain = certificates(&tls.cert)?;
        let key = private_key(&tls.key)?;
        if !nodes_in(&chain[0]).iter().any(|name| name == node.as_str()) {
            return Err(TlsError::Owner { cert: tls.cert.clone(), node: node.clone() });
        }
        let unusable = |error| unusable(&tls.cert, &tls.key, &error);
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .and_then(|config| {
                let config = config.with_client_cert_verifier(Arc::clone(&callers));
                config.with_single_cert(chain.clone(), key.clone_key())
            })
            .map_err(unusable)?;
        // The server's order decides.
        server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let mut http1_server = server.clone();
        http1_server.alpn_protocols.reverse();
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
            let verifier = alone.map(|roots| MemberVerifier { roots: Arc::new(roots), algorithms });
            verifier.is_some_and(|verifier| verify(&verifier, &chain).is_ok())
        });
        let ends = [(Some(&chain[..]), &tls.cert), (signer, &tls.ca)].into_iter();
        let ends = ends.filter_map(|(chain, file)| Some((Validity::of_chain(chain?)?, file.clone())));
        let ends = ends.min_by_key(|(validity, _)| validity.end);
        let (server, http1_server) = (Arc::new(server), Arc::new(http1_server));
        let client = Arc::new(client);
        let files = tls.clone();
        Ok(OfNode { server, http1_server, client, ends, chain, callers, members, files })
    }

    /// The file with the authorities.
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
}

impl Made for OfNode {
    fn fault(&self) -> Option<Fault> {
        let Tls { cert, ca, .. } = &self.files;
        let now = UnixTime::now();
        let as_caller = || self.callers.verify_client_cert(&self.chain[0], &self.chain[1..], now);
        let (is_total, error, file) = if let Err(error) = verify(&self.members, &self.chain) {
            (true, error, cert)
        } else if let Err(error) = as_caller() {
            (false, error, cert)
        } else {
            // rustls does not look when an authority expires. Other clients do.
            let (Validity { end, .. }, file) =
                self.ends.as_ref().filter(|(ends, _)| ends.end < now.as_secs())?;
            let not_after = UnixTime::since_unix_epoch(Duration::from_secs(*end));
            (false, CertificateError::ExpiredContext { time: now, not_after }.into(), file)
        };
        let reason = format!("the certificate {} {}", file.display(), fault::of_certificate(&error, ca));
        Some(Fault { is_total, reason })
    }

    fn is_strange_to(&self, earlier: &OfNode) -> bool {
        verify(&earlier.members, &self.chain).is_err()
    }
}

/// Checks a node's certificate as other members do.
fn verify(verifier: &MemberVerifier, chain: &[CertificateDer<'_>]) -> Result<(), rustls::Error> {
    let name = ServerName::try_from("member").map_err(|error| rustls::Error::General(error.to_string()))?;
    verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], UnixTime::now()).map(drop)
}

/// Returns how a node speaks.
pub(super) fn of_node(tls: &Tls, node: &NodeId) -> Result<Reloading<OfNode>, TlsError> {
    let files = vec![tls.cert.clone(), tls.key.clone(), tls.ca.clone()];
    let tls = tls.clone();
    let node = node.clone();
    Reloading::new(files, move || OfNode::read(&tls, &node))
}

/// How a client speaks with nodes.
pub(super) struct OfClient {
    pub(super) config: Arc<ClientConfig>,
    /// The client's certificate, if it has one, and its file.
    certificate: Option<(CertificateDer<'static>, PathBuf)>,
    /// The file with the authorities.
    pub(super) ca: PathBuf,
}

impl OfClient {
    fn read(tls: &ClientTls) -> Result<OfClient, TlsError> {
        let ca = tls.ca.clone();
        let roots = trusted(&certificates(&ca)?, &ca)?;
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| TlsError::Authority { file: ca.clone(), reason: error.to_string() })?
            .with_root_certificates(roots);
        let Some((cert, key)) = &tls.identity else {
            return Ok(OfClient { config: Arc::new(config.with_no_client_auth()), certificate: None, ca });
        };
        let chain = certificates(cert)?;
        let private = private_key(key)?;
        let certificate = Some((chain[0].clone(), cert.clone()));
        let config = config.with_client_auth_cert(chain, private);
        let config = config.map_err(|error| unusable(cert, key, &error))?;
        Ok(OfClient { config: Arc::new(config), certificate, ca })
    }
}

impl Made for OfClient {
    /// Only the nodes know which authority they trust.
    fn fault(&self) -> Option<Fault> {
        let (certificate, file) = self.certificate.as_ref()?;
        let error = expiry::check(certificate).err()?.into();
        let reason =
            format!("the certificate {} {}", file.display(), fault::of_certificate(&error, &self.ca));
        Some(Fault { is_total: true, reason })
    }
}

/// Returns how a client speaks with nodes.
pub(super) fn of_client(tls: &ClientTls) -> Result<Reloading<OfClient>, TlsError> {
    let mut files = vec![tls.ca.clone()];
    files.extend(tls.identity.iter().flat_map(|(cert, key)| [cert.clone(), key.clone()]));
    let tls = tls.clone();
    Reloading::new(files, move || OfClient::read(&tls))
}

/// Returns the cryptography of nodes and clients. They agree on the first group that the caller names. The
/// default order begins with one that takes milliseconds, in which the replica's thread does nothing else.
#[expect(deprecated, reason = "the other provider takes minutes to compile")]
fn provider() -> Arc<CryptoProvider> {
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    Arc::new(CryptoProvider { kx_groups, ..ring::default_provider() })
}

fn unusable(cert: &Path, key: &Path, error: &rustls::Error) -> TlsError {
    TlsError::Unusable { cert: cert.to_owned(), key: key.to_owned(), reason: fault::of_pair(error) }
}

/// Returns what trusts these authorities.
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
    fn callers_name_the_group_first_that_takes_least_time() {
        assert_eq!(provider().kx_groups[0].name(), rustls::NamedGroup::X25519);
    }
}
