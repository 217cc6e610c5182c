use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use raft_core::types::NodeId;
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use tempfile::TempDir;
use tokio::net::TcpListener;

use super::files::{self, ConfigReloader, NodeTlsConfig, ReloadableConfig as _};
use super::{ClientTls, Connector, Tls, TlsContext, TlsMode, name_of_node};

const DAY: i64 = 24 * 3600;

struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate and its key.
type Pair = (String, String);

/// Sets when a certificate is valid, in days from now.
fn valid(params: &mut CertificateParams, (begin, end): (i64, i64)) {
    let at = |days: i64| {
        let distance = Duration::from_secs((days * DAY).unsigned_abs());
        if days < 0 { SystemTime::now() - distance } else { SystemTime::now() + distance }
    };
    (params.not_before, params.not_after) = (at(begin).into(), at(end).into());
}

impl Authority {
    fn new(days: i64) -> Authority {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        valid(&mut params, (-1, days));
        let pem = params.self_signed(&key).unwrap().pem();
        Authority { pem, issuer: Issuer::new(params, key) }
    }

    fn sign(&self, node: &str, days: (i64, i64)) -> Pair {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.subject_alt_names.push(rcgen::SanType::URI(name_of_node(node).try_into().unwrap()));
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        valid(&mut params, days);
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }
}

/// The files of a node, below a symbolic link as in Kubernetes.
struct Files(TempDir);

impl Files {
    fn new(ca: &str, pair: &Pair) -> Files {
        let files = Files(tempfile::tempdir().unwrap());
        files.replace(ca, pair);
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("data").join(name)
    }

    fn tls(&self) -> Tls {
        let [ca, cert, key] = ["ca.crt", "tls.crt", "tls.key"].map(|name| self.path(name));
        Tls { mode: TlsMode::Required, cert, key, ca, client_auth: false }
    }

    fn write(&self, (cert, key): &Pair) {
        fs::write(self.path("tls.crt"), cert).unwrap();
        fs::write(self.path("tls.key"), key).unwrap();
    }

    /// Replaces all files at once.
    fn replace(&self, ca: &str, (cert, key): &Pair) {
        let root = self.0.path();
        let new = tempfile::tempdir_in(self.0.path()).unwrap().keep();
        for (name, text) in [("ca.crt", ca), ("tls.crt", cert), ("tls.key", key)] {
            fs::write(new.join(name), text).unwrap();
        }
        std::os::unix::fs::symlink(&new, root.join("next")).unwrap();
        fs::rename(root.join("next"), root.join("data")).unwrap();
    }
}

fn a() -> NodeId {
    NodeId::new("a").unwrap()
}

/// What is in use when the node reloads its files.
fn later(files: &ConfigReloader<NodeTlsConfig>) -> Arc<NodeTlsConfig> {
    files.reload();
    files.current()
}

#[test]
fn a_usable_certificate_is_only_replaced_with_another_one() {
    let ours = Authority::new(900);
    let theirs = Authority::new(900);
    let dir = Files::new(&ours.pem, &ours.sign("a", (-1, 365)));
    let files = files::load_node_config(&dir.tls(), &a(), &Default::default()).unwrap();
    let first = files.current();
    let other = ours.sign("a", (-1, 365));
    for (pair, why) in [
        (theirs.sign("a", (-1, 365)), "was signed by another authority than"),
        (ours.sign("a", (-9, -1)), "expired on"),
        (ours.sign("a", (1, 9)), "is valid only from"),
        (ours.sign("b", (-1, 365)), "does not name a"),
        ((other.0.clone(), ours.sign("a", (-1, 365)).1), "the key belongs to another certificate"),
        ((other.0[..200].to_owned(), other.1.clone()), "corrupt or incomplete"),
        ((String::new(), other.1.clone()), "contains no certificate"),
    ] {
        let before = files.problem();
        dir.write(&pair);
        assert!(Arc::ptr_eq(&later(&files), &first), "{why}");
        assert_eq!(files.problem(), before, "the next file may be about to come");
        assert!(Arc::ptr_eq(&later(&files), &first), "{why}");
        let problem = files.problem().unwrap();
        assert!(problem.contains(why) && problem.ends_with("The earlier files stay in use"), "{problem}");
    }
    dir.write(&other);
    let second = later(&files);
    assert!(!Arc::ptr_eq(&second, &first));
    assert_eq!(files.problem(), None);
    dir.replace(&theirs.pem, &theirs.sign("a", (-1, 365)));
    let third = later(&files);
    assert!(!Arc::ptr_eq(&third, &second), "all files have changed, and fit together");
    assert_eq!(files.problem(), None);
    assert!(third.is_untrusted_by(&second) && !second.is_untrusted_by(&first));
}

#[test]
fn an_untrusted_node_reports_it_and_accepts_any_new_certificate() {
    let ours = Authority::new(900);
    let theirs = Authority::new(900);
    let dir = Files::new(&ours.pem, &ours.sign("a", (-9, -1)));
    let files = files::load_node_config(&dir.tls(), &a(), &Default::default()).unwrap();
    let first = files.current();
    let problem = files.problem().unwrap();
    assert!(problem.contains("tls.crt expired on ") && !problem.contains("earlier"), "{problem}");
    dir.write(&theirs.sign("a", (-1, 365)));
    assert!(!Arc::ptr_eq(&later(&files), &first));
    assert!(files.problem().unwrap().contains("another authority"));
}

#[test]
fn a_certificate_expires_no_later_than_its_ca() {
    let ours = Authority::new(20);
    let other = Authority::new(2);
    let dir = Files::new(&format!("{}{}", other.pem, ours.pem), &ours.sign("a", (-1, 365)));
    let TlsContext { acceptor, .. } = TlsContext::new(&dir.tls(), &a(), &Default::default()).unwrap();
    let soon = acceptor.expires_soon();
    assert_eq!(soon, None, "a quarter of 21 days has not begun");
    dir.replace(&other.pem, &other.sign("a", (-1, 365)));
    let TlsContext { acceptor, .. } = TlsContext::new(&dir.tls(), &a(), &Default::default()).unwrap();
    let left = acceptor.expires().unwrap()
        - SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    assert!(left <= 2 * DAY as u64, "{left}");
    let expired = Authority::new(0);
    dir.replace(&expired.pem, &expired.sign("a", (-1, 365)));
    std::thread::sleep(Duration::from_millis(1100));
    let TlsContext { acceptor, .. } = TlsContext::new(&dir.tls(), &a(), &Default::default()).unwrap();
    let problem = acceptor.problem().unwrap();
    assert!(problem.contains("ca.crt expired on "), "{problem}");
}

/// Connects to a node with these files. Returns the error.
async fn refused(connector: &Connector, host: &str, files: &Files) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let tls_context = TlsContext::new(&files.tls(), &a(), &Default::default()).unwrap();
    let accept = async { tls_context.acceptor.open(listener.accept().await.unwrap().0, true).await };
    let (_, connected) = tokio::join!(accept, connector.connect(host, port, None));
    connected.unwrap_err().to_string()
}

#[tokio::test]
async fn a_client_learns_why_it_cannot_trust_a_node() {
    let ours = Authority::new(900);
    let theirs = Authority::new(900);
    let client = Files::new(&ours.pem, &ours.sign("a", (-1, 365)));
    let ca = client.path("ca.crt");
    let connector = Connector::for_client(&ClientTls { ca: ca.clone(), identity: None }).unwrap();
    let by = |authority: &Authority, days| Files::new(&authority.pem, &authority.sign("a", days));
    let message = refused(&connector, "localhost", &by(&theirs, (-1, 365))).await;
    let expected =
        format!("the certificate of localhost was signed by another authority than {}", ca.display());
    assert!(message.starts_with(&expected) && message.ends_with("copy the nodes' ca.crt there"), "{message}");
    for (days, host, expected) in [
        ((-9, -1), "localhost", "the certificate of localhost expired on "),
        ((1, 9), "localhost", "the certificate of localhost is valid only from "),
        ((-1, 9), "127.0.0.1", "the certificate of 127.0.0.1 does not name 127.0.0.1, but localhost"),
    ] {
        let message = refused(&connector, host, &by(&ours, days)).await;
        assert!(message.starts_with(expected), "{message}");
    }
}

#[test]
fn clients_keep_a_usable_certificate_too() {
    let ours = Authority::new(900);
    let dir = Files::new(&ours.pem, &ours.sign("a", (-1, 365)));
    let identity = Some((dir.path("tls.crt"), dir.path("tls.key")));
    let files = files::load_client_config(&ClientTls { ca: dir.path("ca.crt"), identity }).unwrap();
    let first = files.current();
    dir.write(&ours.sign("a", (-9, -1)));
    files.reload();
    assert!(Arc::ptr_eq(&files.current(), &first));
    fs::remove_file(Path::new(&dir.path("ca.crt"))).unwrap();
    files.reload();
    assert!(Arc::ptr_eq(&files.current(), &first));
}

#[test]
fn a_node_keeps_serving_while_its_tls_files_are_unreadable() {
    let ours = Authority::new(900);
    let dir = Files::new(&ours.pem, &ours.sign("a", (-1, 365)));
    let TlsContext { acceptor, .. } = TlsContext::new(&dir.tls(), &a(), &Default::default()).unwrap();
    let cert = dir.path("tls.crt");
    fs::remove_file(&cert).unwrap();
    // Whoever reads it waits for a writer.
    assert!(std::process::Command::new("mkfifo").arg(&cert).status().unwrap().success());
    let (says, message) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let keeping = tokio::time::timeout(Duration::from_secs(2), acceptor.watch_certificates());
            assert!(keeping.await.is_err());
            says.send((acceptor.expires(), acceptor.problem())).unwrap();
        });
    });
    let message = message.recv_timeout(crate::system::test_clock::TIMEOUT).expect("the thread hangs");
    assert!(message.0.is_some() && message.1.is_none(), "{message:?}");
    drop(fs::OpenOptions::new().write(true).open(&cert).unwrap());
}
