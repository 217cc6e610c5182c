//! Sockets.

use std::io;
pub use std::net::TcpStream as LocalStream;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::windows::io::AsRawSocket as _;
use std::ptr::null_mut;
use std::time::Duration;

use socket2::{SockRef, Socket};
use windows_sys::Win32::Networking::WinSock::{IOC_IN, IOC_VENDOR, SOCKET, WSAIoctl};

use crate::net::log_refused_option;

/// From `mstcpip.h`, as are the next two items.
const SIO_TCP_INITIAL_RTO: u32 = IOC_IN | IOC_VENDOR | 17;

#[repr(C)]
struct InitialRtoParameters {
    rtt: u16,
    max_syn_retransmissions: u8,
}

/// The default round-trip time, and no retransmissions.
const NO_SYN_RETRANSMISSIONS: InitialRtoParameters =
    InitialRtoParameters { rtt: 0xffff, max_syn_retransmissions: 0xfe };

/// Prepares a socket for `bind`. As on Unix, `::` also accepts IPv4.
///
/// `SO_REUSEADDR` would let two nodes share a port. With `SO_EXCLUSIVEADDRUSE`, a node could not listen again
/// until its old connections have timed out. By default, only a listener on all addresses and one on a single
/// address can share a port, as on macOS.
pub fn prepare_to_listen(socket: &Socket, address: SocketAddr) -> io::Result<()> {
    if address.is_ipv6() { socket.set_only_v6(false) } else { Ok(()) }
}

/// Lets a closed port on this host refuse a connection at once. By default, Windows retries for two seconds.
pub fn prepare_to_connect(socket: &SockRef<'_>, address: SocketAddr) {
    if !address.ip().is_loopback() {
        return;
    }
    let parameters = NO_SYN_RETRANSMISSIONS;
    let input = (&raw const parameters).cast();
    let length = size_of_val(&parameters) as u32;
    let socket = socket.as_raw_socket() as SOCKET;
    let mut written = 0;
    // SAFETY: the socket is open. The call is synchronous, reads `parameters` and writes only `written`.
    let status = unsafe {
        WSAIoctl(
            socket,
            SIO_TCP_INITIAL_RTO,
            input,
            length,
            null_mut(),
            0,
            &raw mut written,
            null_mut(),
            None,
        )
    };
    log_refused_option("SIO_TCP_INITIAL_RTO", super::check((status == 0).into()));
}

/// Does nothing: Windows has no such option.
pub fn limit_unsent(_: &SockRef<'_>, _: u32) {}

/// Does nothing. After a partition, a connection may wait for the next retransmission.
pub fn set_user_timeout(_: &SockRef<'_>, _: Duration) {}

/// Returns two sockets that are connected to each other.
pub fn socket_pair() -> io::Result<(LocalStream, LocalStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let connected = LocalStream::connect(listener.local_addr()?)?;
    connected.set_nodelay(true)?;
    loop {
        // Another program may have connected first.
        let (accepted, peer) = listener.accept()?;
        if peer == connected.local_addr()? {
            return Ok((connected, accepted));
        }
    }
}

/// Returns the number by which `select` knows the socket.
#[must_use]
pub fn descriptor(socket: &LocalStream) -> i64 {
    socket.as_raw_socket().cast_signed()
}

/// Returns `None`: the process that listens on an address is not looked up.
#[must_use]
pub fn related_listener(_: SocketAddr) -> Option<u32> {
    None
}

/// Returns `None`, as [`related_listener`] does.
#[must_use]
pub fn listener_with_files(_: SocketAddr) -> Option<(u32, Vec<std::path::PathBuf>)> {
    None
}

/// Returns a command that shows which process listens on a port.
#[must_use]
pub fn command_to_find_listener(port: u16) -> String {
    format!("netstat -ano | findstr :{port}")
}
