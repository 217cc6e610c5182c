//! `raft-server certs`: generates a certificate authority (CA) and TLS certificates.

mod subject_alt_names;

use std::fs;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::Args;
use raft_common::system::secrets::shown_path;
use raft_node::config::{parse_host, split_address};
use raft_node::core::types::NodeId;
use raft_node::tls::{certificates, name_of_node, private_key};
use raft_platform::fs::rename;
use raft_platform::permissions::{chown_like, keep_permissions, open_private, open_public};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType,
};

use crate::failure::Failure;
use crate::path_expansion;

const DAY: Duration = Duration::from_hours(24);
/// The CA's validity, which exceeds that of its certificates.
const CA_VALIDITY_DAYS: u32 = 3650;
/// The CA's common name in its certificate.
const CA_NAME: &str = "Authority of a Raft cluster";
/// Certificates are backdated by this much, to tolerate clock skew.
const CLOCK_SKEW_MARGIN: Duration = Duration::from_hours(1);

/// `raft-server certs`.
#[derive(Debug, Args)]
#[command(after_help = "\
Copy ca.crt and a node's own .crt and .key to its host, and start it with
--tls-ca, --tls-cert and --tls-key. Keep ca.key elsewhere: anyone who has it can issue
certificates. Clients need ca.crt; client.crt and client.key are for nodes with
--tls-client-auth (mutual TLS). Run the command again to renew certificates, or to
issue them for new nodes. A node for which you give no host then keeps the hosts of
its old certificate.

Example:
  raft-server certs node_0=10.0.0.1 node_1=10.0.0.2 node_2=db3.example
  raft-server certs node_0=db0.example node_0=db.example    (one with two hosts)

Exit codes: 0 success; 2 nothing was generated, and the message says why.")]
pub(crate) struct CertsArgs {
    /// The nodes, each with the host names or IP addresses at which remote clients reach it
    #[arg(required = true, value_name = "NODE[=HOST]", value_delimiter = ',')]
    nodes: Vec<String>,
    /// Where to put the files [default: ./raft-certs]
    #[arg(long, value_name = "DIR", value_parser = path_expansion::value_parser())]
    dir: Option<PathBuf>,
    /// Where to keep the CA's private key; one in DIR is moved there [default: DIR/ca.key]
    #[arg(long, value_name = "FILE", value_parser = path_expansion::value_parser())]
    ca_key: Option<PathBuf>,
    /// How many days the certificates are valid
    #[arg(long, value_name = "N", default_value_t = 365,
          value_parser = clap::value_parser!(u32).range(1..=i64::from(CA_VALIDITY_DAYS)))]
    days: u32,
}

/// Generates the files, and prints how to use them.
///
/// # Errors
/// When a node's name is invalid, or a file cannot be read or written.
pub(crate) fn run(args: &CertsArgs) -> Result<(), Failure> {
    let mut nodes = nodes(&args.nodes).map_err(Failure::usage)?;
    let dir = args.dir.clone().unwrap_or_else(|| PathBuf::from("raft-certs"));
    refuse_case_conflicts(&dir, &nodes).map_err(Failure::usage)?;
    for (id, hosts) in nodes.iter_mut().filter(|(_, hosts)| hosts.is_empty()) {
        *hosts = known_hosts(&dir, id).map_err(Failure::usage)?;
    }
    let ca_key = place_ca_key(&dir, args.ca_key.as_deref()).map_err(Failure::usage)?;
    let is_new = !ca_key.exists();
    make(&dir, &ca_key, &nodes, args.days).map_err(Failure::usage)?;
    let first = &nodes[0].0;
    let shown = dir.display();
    let text = format!(
        "Made {}certificates for {} and for clients in {shown}. They last {} days.\nStart {first} with \
         --tls-ca {shown}/ca.crt --tls-cert {shown}/{first}.crt --tls-key {shown}/{first}.key\nTo listen \
         beyond loopback, it also needs --token-file FILE, or --tls-client-auth\nClients find \
         the nodes with RAFT_TLS_CA={shown}/ca.crt\n",
        if is_new { "a new certificate authority, and " } else { "" },
        nodes.iter().map(describe_node).collect::<Vec<_>>().join(", "),
        args.days,
    );
    Ok(io::stdout().write_all(text.as_bytes())?)
}

/// Parses `ID`, `ID=HOST` or `ID=HOST:PORT`.
fn node(text: &str) -> Result<(NodeId, Option<String>), String> {
    let (id, host) = text.trim().split_once('=').map_or((text.trim(), None), |(id, host)| (id, Some(host)));
    let id = NodeId::new(id).map_err(|error| error.to_string())?;
    if ["ca", "client"].iter().any(|name| name.eq_ignore_ascii_case(id.as_str())) {
        return Err(format!("{id}.crt is the name of another file: give the node another name"));
    }
    let host = host.map(|host| match split_address(host) {
        Ok((host, _)) => Ok(host.to_owned()),
        Err(_) => parse_host(host).map(str::to_owned).map_err(|error| error.to_string()),
    });
    Ok((id, host.transpose()?))
}

/// A node, and the hosts under which clients reach it.
type NodeHosts = (NodeId, Vec<String>);

/// Reads the nodes. One that occurs several times has several hosts.
fn nodes(texts: &[String]) -> Result<Vec<NodeHosts>, String> {
    let mut nodes: Vec<NodeHosts> = Vec::new();
    for text in texts {
        let (id, host) = node(text)?;
        match nodes.iter_mut().find(|(known, _)| *known == id) {
            Some((_, hosts)) => hosts.extend(host),
            None => nodes.push((id, Vec::from_iter(host))),
        }
    }
    Ok(nodes)
}

/// Refuses a node whose files would replace those of another on a file system that ignores case. A node that
/// has a certificate already can always renew it.
fn refuse_case_conflicts(dir: &Path, nodes: &[NodeHosts]) -> Result<(), String> {
    let existing = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut files: Vec<String> = existing.filter_map(|file| file.file_name().into_string().ok()).collect();
    for (id, _) in nodes {
        let file = format!("{id}.crt");
        let similar = files.iter().find(|other| other.eq_ignore_ascii_case(&file));
        if let Some(other) = similar.filter(|_| !files.contains(&file)) {
            return Err(format!(
                "{file} and {other} are the same file on macOS and Windows: give the node {id} another name"
            ));
        }
        files.push(file);
    }
    Ok(())
}

/// The hosts that each node has.
const LOOPBACK_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Returns the hosts in the node's certificate, if it has one, without those that each node has.
fn known_hosts(dir: &Path, id: &NodeId) -> Result<Vec<String>, String> {
    let file = dir.join(format!("{id}.crt"));
    if !file.exists() {
        return Ok(Vec::new());
    }
    let unreadable =
        |reason: String| format!("{reason}: give the hosts of {id}, as in {id}=HOST, or delete the file");
    let certificates = certificates(&file).map_err(|error| unreadable(error.to_string()))?;
    let mut hosts = subject_alt_names::hosts_in(&certificates[0])
        .ok_or_else(|| unreadable(format!("cannot read the hosts in {}", file.display())))?;
    hosts.retain(|host| !LOOPBACK_HOSTS.contains(&host.as_str()));
    Ok(hosts)
}

/// Describes a node and the hosts that only it has.
fn describe_node((id, hosts): &NodeHosts) -> String {
    if hosts.is_empty() { format!("{id} (localhost)") } else { format!("{id} ({})", hosts.join(", ")) }
}

/// Returns the path of the CA's key. Moves an existing key to the `wanted` path, unless that has one.
fn place_ca_key(dir: &Path, wanted: Option<&Path>) -> Result<PathBuf, String> {
    let default = dir.join("ca.key");
    let Some(wanted) = wanted else { return Ok(default) };
    if default.exists() && !wanted.exists() {
        let failed = |error| format!("cannot move {} to {}: {error}", default.display(), shown_path(wanted));
        // The paths may be on different file systems.
        write(wanted, &fs::read_to_string(&default).map_err(failed)?, open_private)?;
        fs::remove_file(&default).map_err(failed)?;
    }
    Ok(wanted.to_owned())
}

fn make(dir: &Path, ca_key: &Path, nodes: &[NodeHosts], days: u32) -> Result<(), String> {
    fs::create_dir_all(dir).map_err(|error| format!("cannot make {}: {error}", dir.display()))?;
    let authority = load_or_create_ca(dir, ca_key)?;
    for (id, hosts) in nodes {
        let id = id.as_str();
        let given = hosts.iter().map(String::as_str).filter(|host| !LOOPBACK_HOSTS.contains(host));
        let mut names =
            LOOPBACK_HOSTS.into_iter().chain(given).map(subject_alt_name).collect::<Result<Vec<_>, _>>()?;
        names.push(SanType::URI(name_of_node(id).try_into().map_err(|error| format!("{id}: {error}"))?));
        let usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        certificate(dir, id, names, usages, days, &authority)?;
    }
    let usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    certificate(dir, "client", Vec::new(), usages, days, &authority)
}

/// Loads the CA from the directory, or creates one.
fn load_or_create_ca(dir: &Path, key: &Path) -> Result<Issuer<'static, KeyPair>, String> {
    let cert = dir.join("ca.crt");
    let mut params = certificate_params(CA_NAME, CA_VALIDITY_DAYS);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    if !cert.exists() && !key.exists() {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| error.to_string())?;
        let made = params.self_signed(&pair).map_err(|error| error.to_string())?;
        write(key, &pair.serialize_pem(), open_private)?;
        write(&cert, &made.pem(), open_public)?;
        return Ok(Issuer::new(params, pair));
    }
    let (known, pair) = certificates(&cert)
        .and_then(|known| Ok((known, private_key(key)?)))
        .map_err(|error| error.to_string())?;
    let foreign = || {
        format!(
            "{} was not made by this command with {}: use the tool that made it, or give another --dir. \
             Nodes accept certificates that name only hosts with --tls-members-by-host",
            cert.display(),
            key.display()
        )
    };
    let pair = KeyPair::try_from(&pair).map_err(|_| foreign())?;
    // The certificates are not parsed. One has to be what this command has made with this key: during a CA
    // rotation, the file has two.
    let is_ours = |known: &[u8]| {
        let contains = |part: &[u8]| known.windows(part.len()).any(|found| found == part);
        contains(CA_NAME.as_bytes()) && contains(pair.public_key_raw())
    };
    if !known.iter().any(|certificate| is_ours(certificate)) {
        return Err(foreign());
    }
    Ok(Issuer::new(params, pair))
}

fn certificate(
    dir: &Path,
    name: &str,
    names: Vec<SanType>,
    usages: Vec<ExtendedKeyUsagePurpose>,
    days: u32,
    authority: &Issuer<'static, KeyPair>,
) -> Result<(), String> {
    let failed = |error: rcgen::Error| format!("cannot make a certificate for {name}: {error}");
    let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)?;
    let mut params = certificate_params(name, days);
    params.subject_alt_names = names;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = usages;
    let made = params.signed_by(&pair, authority).map_err(failed)?;
    write(&dir.join(format!("{name}.key")), &pair.serialize_pem(), open_private)?;
    write(&dir.join(format!("{name}.crt")), &made.pem(), open_public)
}

/// Returns the parameters of a certificate with this common name, which is valid for so many days from now.
fn certificate_params(name: &str, days: u32) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = SystemTime::now();
    params.not_before = (now - CLOCK_SKEW_MARGIN).into();
    params.not_after = (now + DAY * days).into();
    params
}

fn subject_alt_name(host: &str) -> Result<SanType, String> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(SanType::IpAddress(address));
    }
    let name = host.try_into().map_err(|error| format!("{host:?} cannot be in a certificate: {error}"))?;
    Ok(SanType::DnsName(name))
}

/// Writes a file atomically, so that a running node never reads half of it. The node's user must still be
/// able to read a renewed key, so that keeps its owner and its group's access.
fn write(
    file: &Path,
    text: &str,
    open: fn(&mut fs::OpenOptions, &Path) -> io::Result<fs::File>,
) -> Result<(), String> {
    let new = file.with_extension("new");
    let replaced_key = fs::metadata(file).ok().filter(|_| file.extension() == Some("key".as_ref()));
    let written = fs::remove_file(&new)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
        .and_then(|()| open(fs::OpenOptions::new().create_new(true), &new))
        .and_then(|mut opened| {
            if cfg!(unix)
                && let Some(replaced) = &replaced_key
            {
                keep_permissions(&opened, Some(replaced));
                // Ignore the error: in a container, root may not be allowed to change owners.
                let _ = chown_like(&new, file);
            }
            opened.write_all(text.as_bytes())
        })
        .and_then(|()| rename(&new, file));
    written.map_err(|error| format!("cannot write {}: {error}", shown_path(file)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_names_are_parsed_in_common_spellings() {
        let read = |text: &str| node(text).map(|(id, host)| (id.to_string(), host));
        assert_eq!(read("node_0"), Ok(("node_0".into(), None)));
        assert_eq!(read("a=db.example"), Ok(("a".into(), Some("db.example".into()))));
        assert_eq!(read(" a=10.0.0.1:12000"), Ok(("a".into(), Some("10.0.0.1".into()))));
        assert_eq!(read("a=[::1]:7"), Ok(("a".into(), Some("::1".into()))));
        for bad in ["", "a b", "ca", "CA", "client=h", "a=", "a=http://h"] {
            assert!(read(bad).is_err(), "{bad:?} was taken");
        }
    }

    #[test]
    fn names_that_differ_only_in_case_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("ny.crt"), "").unwrap();
        let check = |names: [&str; 2]| refuse_case_conflicts(dir.path(), &nodes(&names.map(str::to_owned))?);
        assert_eq!(check(["ny", "TX"]), Ok(()));
        assert!(check(["NY", "TX"]).unwrap_err().starts_with("NY.crt and ny.crt"));
        assert!(check(["tx", "TX"]).unwrap_err().starts_with("TX.crt and tx.crt"));
    }

    #[test]
    fn a_node_may_have_several_hosts() {
        let given = ["a=x", "b", "a=y"].map(str::to_owned);
        let [a, b] = ["a", "b"].map(|name| NodeId::new(name).unwrap());
        assert_eq!(nodes(&given).unwrap(), [(a, vec!["x".to_owned(), "y".to_owned()]), (b, vec![])]);
    }

    #[test]
    fn a_new_certificate_has_the_hosts_of_the_old_one() {
        let dir = tempfile::tempdir().unwrap();
        let given = ["a=db.example", "a=10.0.0.1", "a=2001:db8::1", "a=localhost", "b"].map(str::to_owned);
        let made = nodes(&given).unwrap();
        let [a, b] = ["a", "b"].map(|name| NodeId::new(name).unwrap());
        assert_eq!(known_hosts(dir.path(), &a).unwrap(), [""; 0]);
        make(dir.path(), &dir.path().join("ca.key"), &made, 1).unwrap();
        let hosts = known_hosts(dir.path(), &a).unwrap();
        assert_eq!(hosts, ["db.example", "10.0.0.1", "2001:db8::1"]);
        assert_eq!(describe_node(&(a, hosts)), "a (db.example, 10.0.0.1, 2001:db8::1)");
        assert_eq!(known_hosts(dir.path(), &b).unwrap(), [""; 0]);
        fs::write(dir.path().join("b.crt"), "lost").unwrap();
        assert!(known_hosts(dir.path(), &b).unwrap_err().contains("b=HOST"));
    }

    #[test]
    fn a_key_instead_of_its_path_is_not_shown() {
        let dir = tempfile::tempdir().unwrap();
        let nodes = nodes(&["a".to_owned()]).unwrap();
        let key = "LS0tLS1CRUdJTiBQUklWQVRF".repeat(14);
        let when_created = make(dir.path(), Path::new(&key), &nodes, 1).unwrap_err();
        make(dir.path(), &dir.path().join("ca.key"), &nodes, 1).unwrap();
        let when_moved = place_ca_key(dir.path(), Some(Path::new(&key))).unwrap_err();
        for message in [when_created, when_moved] {
            assert!(message.contains("cannot write") && !message.contains("LS0t"), "{message}");
        }
    }

    #[test]
    fn an_existing_ca_is_reused_and_a_foreign_one_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let [a, b] = ["a", "b"].map(|name| nodes(&[name.to_owned()]).unwrap());
        make(dir.path(), &dir.path().join("ca.key"), &a, 1).unwrap();
        let before = fs::read(dir.path().join("ca.crt")).unwrap();
        make(dir.path(), &dir.path().join("ca.key"), &b, 1).unwrap();
        assert_eq!(fs::read(dir.path().join("ca.crt")).unwrap(), before);
        let key = fs::metadata(dir.path().join("a.key")).unwrap();
        assert_eq!(std::os::unix::fs::PermissionsExt::mode(&key.permissions()) & 0o777, 0o600);
        fs::copy(dir.path().join("a.key"), dir.path().join("ca.key")).unwrap();
        let refusal = make(dir.path(), &dir.path().join("ca.key"), &a, 1).unwrap_err();
        assert!(refusal.contains("was not made by this command"), "{refusal}");
    }
}
