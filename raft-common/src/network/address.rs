//! Parses `HOST:PORT` addresses.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;

use raft_core::types::NodeId;

use crate::system::secrets::without_secrets;

/// A text that is not `HOST:PORT`.
#[derive(Debug, thiserror::Error)]
#[error(
    "{:?} is not an address: write it as HOST:PORT with a port from 1 to 65535, such as 127.0.0.1:12000",
    without_secrets(.0)
)]
pub struct InvalidAddress(pub String);

/// Returns the members of the default cluster: node_0, node_1 and node_2 on 127.0.0.1, ports 12000 to 12002.
#[must_use]
pub fn documented_cluster() -> BTreeMap<NodeId, String> {
    (0..3)
        .map(|n| {
            let id = NodeId::new(&format!("node_{n}")).expect("a valid id");
            (id, format!("127.0.0.1:{}", 12000 + n))
        })
        .collect()
}

/// Splits `HOST:PORT`. IPv6 addresses must be in brackets, and other hosts must not.
pub fn split(address: &str) -> Result<(&str, u16), InvalidAddress> {
    let invalid = || InvalidAddress(address.to_owned());
    let (host, port) = address.rsplit_once(':').ok_or_else(invalid)?;
    let port = port.parse().ok().filter(|port| *port != 0).ok_or_else(invalid)?;
    let (bare, is_valid) = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(bare) => (bare, is_ipv6(bare)),
        None => (host, is_host_name(host)),
    };
    if is_valid { Ok((bare, port)) } else { Err(invalid()) }
}

/// Whether the text can be a host name or an IPv4 address.
pub fn is_host_name(text: &str) -> bool {
    let is_forbidden = |c: char| c.is_whitespace() || c.is_control() || "[]:/\"'\u{feff}".contains(c);
    !text.is_empty() && !text.contains(is_forbidden)
}

/// Whether the text is an IPv6 address. It may end with an interface, as in `fe80::1%eth0`.
pub fn is_ipv6(text: &str) -> bool {
    let (address, zone) = text.split_once('%').map_or((text, None), |(address, zone)| (address, Some(zone)));
    address.parse::<Ipv6Addr>().is_ok() && zone.is_none_or(is_zone)
}

/// Whether the text is a zone identifier (RFC 6874).
fn is_zone(text: &str) -> bool {
    let unreserved = |b: u8| b.is_ascii_alphanumeric() || b"-._~".contains(&b);
    !text.is_empty() && text.bytes().all(unreserved)
}
