//! Socket options. Those that only tune a connection never fail: the connection also works without them.

use std::io;
use std::net::Ipv6Addr;
use std::time::Duration;

use socket2::{Domain, SockRef, Socket, TcpKeepalive, Type};

pub use crate::system::net::*;

/// Sends keepalive probes after `idle`, and ends the connection after `retries` unanswered ones.
pub fn set_keepalive(socket: &SockRef<'_>, idle: Duration, interval: Duration, retries: u32) {
    let keepalive = TcpKeepalive::new().with_time(idle).with_interval(interval);
    let set = socket.set_tcp_keepalive(&keepalive.clone().with_retries(retries));
    log_refused_option("keepalive", set.or_else(|_| socket.set_tcp_keepalive(&keepalive)));
}

/// Whether a listener on `[::]` accepts both IPv6 and IPv4.
#[must_use]
pub fn has_dual_stack() -> bool {
    let is_only_v6 = Socket::new(Domain::IPV6, Type::STREAM, None).and_then(|socket| {
        prepare_to_listen(&socket, (Ipv6Addr::UNSPECIFIED, 0).into())?;
        socket.only_v6()
    });
    matches!(is_only_v6, Ok(false))
}

pub(crate) fn log_refused_option(option: &str, result: io::Result<()>) {
    if let Err(error) = result {
        tracing::debug!(option, %error, "the system refused a socket option");
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use super::*;

    #[test]
    fn a_socket_pair_carries_bytes_even_if_it_refuses_options() {
        let (mut sender, mut receiver) = socket_pair().unwrap();
        let second = Duration::from_secs(1);
        set_keepalive(&SockRef::from(&sender), second, second, u32::MAX);
        limit_unsent(&SockRef::from(&sender), 4096);
        set_user_timeout(&SockRef::from(&sender), second);
        sender.write_all(b"!").unwrap();
        let mut byte = [0];
        receiver.read_exact(&mut byte).unwrap();
        assert_eq!(&byte, b"!");
    }
}
