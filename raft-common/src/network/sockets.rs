//! Opens sockets, and registers them so that forked children close them. Otherwise the children would keep
//! the port and the connections open: see `raft_fork`.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::task::{Poll, ready};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use raft_fork::ForkGuard;
use raft_platform::net::{prepare_to_connect, prepare_to_listen};
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::sleep;

const LOG_TARGET: &str = "raft_node::network::sockets";

/// How many connections can wait to be accepted.
const BACKLOG: i32 = 4096;

/// Listens on an address.
pub fn listen(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let opening = ForkGuard::begin();
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    opening.note(&socket);
    prepare_to_listen(&socket, address)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// Whether this host has the address.
pub fn is_own(address: IpAddr) -> bool {
    let address = SocketAddr::new(address, 0);
    let opening = ForkGuard::begin();
    let bound = Socket::new(Domain::for_address(address), Type::DGRAM, None).and_then(|socket| {
        opening.note(&socket);
        socket.bind(&address.into())
    });
    bound.is_ok()
}

/// Accepts the next connection.
pub async fn accept(listener: &TcpListener) -> io::Result<TcpStream> {
    poll_fn(|context| {
        let opening = ForkGuard::begin();
        let (stream, _) = ready!(listener.poll_accept(context))?;
        opening.note(&stream);
        Poll::Ready(Ok(stream))
    })
    .await
}

/// Stops listening at once. A process that was just started may still have a copy of the socket, so closing
/// it here would not release the port.
pub fn stop_listening(listener: TcpListener) {
    if let Err(error) = SockRef::from(&listener).shutdown(std::net::Shutdown::Both) {
        tracing::debug!(target: LOG_TARGET, %error, "the port may stay taken for a moment");
    }
}

/// Connects to a host with `connect`, at the first of its addresses that responds. They are in the order that
/// the system prefers. An unresponsive one does not delay the others, as RFC 8305 describes: the next one is
/// tried meanwhile. All have been tried after `within`.
///
/// # Errors
/// That of the first address that failed, once all have. An error from a server takes precedence over a
/// failure to connect.
pub async fn connect<T, F: Future<Output = io::Result<T>>>(
    addresses: &[SocketAddr],
    within: Duration,
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let mut next = interleave_families(addresses).into_iter();
    let head_start = within / u32::try_from(next.len().max(2)).unwrap_or(u32::MAX);
    let mut attempts = FuturesUnordered::new();
    let mut failure = None::<io::Error>;
    loop {
        attempts.extend(next.next().map(&connect));
        tokio::select! {
            attempt = attempts.next() => match attempt {
                Some(Ok(connected)) => return Ok(connected),
                Some(Err(error)) => {
                    let is_from_server = error.raw_os_error().is_none();
                    if failure.as_ref().is_none_or(|known| is_from_server && known.raw_os_error().is_some()) {
                        failure = Some(error);
                    }
                }
                None => {
                    let none = || io::Error::new(io::ErrorKind::InvalidInput, "the name has no address");
                    return Err(failure.unwrap_or_else(none));
                }
            },
            () = sleep(head_start), if next.len() > 0 => {}
        }
    }
}

/// Returns the addresses in the order in which to try them: each once, and IPv6 and IPv4 in turn, because
/// often one of the two does not work at all.
fn interleave_families(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let is_like_first = |address: &SocketAddr| address.is_ipv4() == addresses[0].is_ipv4();
    let (first, second): (Vec<_>, Vec<_>) = addresses.iter().copied().partition(is_like_first);
    let mut ordered = Vec::with_capacity(addresses.len());
    for position in 0..addresses.len() {
        for address in [first.get(position), second.get(position)].into_iter().flatten() {
            if !ordered.contains(address) {
                ordered.push(*address);
            }
        }
    }
    ordered
}

/// Connects to an address.
pub async fn connect_to(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = {
        let opening = ForkGuard::begin();
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        opening.note(&socket);
        socket
    };
    prepare_to_connect(&SockRef::from(&socket), address);
    socket.connect(address).await
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, timeout};

    use super::*;
    use crate::network::test_hosts::{place, refusing, silent};
    use crate::system::test_clock::count_only_idle_time;

    const WITHIN: Duration = Duration::from_millis(500);

    #[tokio::test]
    #[cfg_attr(not(target_os = "linux"), ignore = "only Linux can shut a listener down")]
    async fn a_port_is_free_though_another_process_has_a_copy_of_the_socket() {
        count_only_idle_time();
        let first = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = first.local_addr().unwrap();
        let copy = first.try_clone().unwrap();
        stop_listening(TcpListener::from_std(first).unwrap());
        assert_eq!(
            connect(&[address], WITHIN, connect_to).await.unwrap_err().kind(),
            io::ErrorKind::ConnectionRefused
        );
        let second = TcpListener::from_std(listen(address).unwrap()).unwrap();
        let addresses = [address];
        let (accepted, connected) = tokio::join!(accept(&second), connect(&addresses, WITHIN, connect_to));
        assert_eq!(accepted.unwrap().peer_addr().unwrap(), connected.unwrap().local_addr().unwrap());
        drop(copy);
    }

    #[tokio::test]
    async fn a_silent_address_delays_the_next_one_only_briefly() {
        count_only_idle_time();
        let (first, _waiting) = silent("127.0.0.1:0").await;
        let (second, _waiting_too) = silent("127.0.0.1:0").await;
        let works = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let works = works.local_addr().unwrap();
        for addresses in [vec![place(&first), works], vec![place(&first), refusing(), place(&second), works]]
        {
            let began = Instant::now();
            let connected = timeout(Duration::from_secs(5), connect(&addresses, WITHIN, connect_to))
                .await
                .unwrap()
                .unwrap();
            assert_eq!(connected.peer_addr().unwrap(), works);
            assert!(began.elapsed() < Duration::from_millis(900), "{:?}", began.elapsed());
        }
    }

    #[tokio::test]
    async fn a_refused_address_is_followed_by_the_next_at_once() {
        count_only_idle_time();
        let works = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let began = Instant::now();
        let connected = connect(&[refusing(), refusing(), works.local_addr().unwrap()], WITHIN, connect_to)
            .await
            .unwrap();
        assert_eq!(connected.peer_addr().unwrap(), works.local_addr().unwrap());
        assert!(began.elapsed() < WITHIN / 3, "{:?}", began.elapsed());
        assert_eq!(
            connect(&[refusing(), refusing()], WITHIN, connect_to).await.unwrap_err().kind(),
            io::ErrorKind::ConnectionRefused
        );
        assert_eq!(connect(&[], WITHIN, connect_to).await.unwrap_err().kind(), io::ErrorKind::InvalidInput);
    }

    #[test]
    fn address_families_are_interleaved_in_the_resolvers_order() {
        let ordered = |texts: &[&str]| {
            let addresses: Vec<SocketAddr> = texts.iter().map(|text| text.parse().unwrap()).collect();
            interleave_families(&addresses).iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let [a, b, c] = ["[2001:db8::1]:1", "[2001:db8::2]:1", "[2001:db8::3]:1"];
        let [x, y] = ["192.0.2.1:1", "192.0.2.2:1"];
        assert_eq!(ordered(&[a, b, c, x, y]), [a, x, b, y, c]);
        assert_eq!(ordered(&[x, x, y, a]), [x, a, y]);
        assert!(ordered(&[]).is_empty());
    }
}
