//! Sockets.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;
pub use std::os::unix::net::UnixStream as LocalStream;
use std::time::Duration;

use socket2::{SockRef, Socket};

/// Prepares a socket for `bind`. A node that was killed can then listen again at once, while its old
/// connections time out.
pub fn prepare_to_listen(socket: &Socket, _: SocketAddr) -> io::Result<()> {
    socket.set_reuse_address(true)
}

/// Does nothing: a closed port refuses a connection at once.
pub fn prepare_to_connect(_: &SockRef<'_>, _: SocketAddr) {}

/// Limits how many unsent bytes of a connection the kernel buffers. Only Linux does that.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
pub fn limit_unsent(socket: &SockRef<'_>, bytes: u32) {
    #[cfg(target_os = "linux")]
    crate::net::log_refused_option("TCP_NOTSENT_LOWAT", socket.set_tcp_notsent_lowat(bytes));
}

/// Ends a connection if the peer's kernel does not acknowledge data for this long. Only Linux does that.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
pub fn set_user_timeout(socket: &SockRef<'_>, timeout: Duration) {
    #[cfg(target_os = "linux")]
    crate::net::log_refused_option("TCP_USER_TIMEOUT", socket.set_tcp_user_timeout(Some(timeout)));
}

/// Returns two sockets that are connected to each other.
pub fn socket_pair() -> io::Result<(LocalStream, LocalStream)> {
    LocalStream::pair()
}

/// Returns the number by which `select` knows the socket.
#[must_use]
pub fn descriptor(socket: &LocalStream) -> i64 {
    socket.as_raw_fd().into()
}

/// Returns the ID of this process, its parent, or another child of that with the same program, if that
/// process listens on the address. Only Linux can tell.
#[must_use]
pub fn related_listener(address: SocketAddr) -> Option<u32> {
    super::procfs::listener(address)
}

/// Returns the ID and the open files of the process that listens on the address. Only Linux can tell, and
/// only to the same user or root.
#[must_use]
pub fn listener_with_files(address: SocketAddr) -> Option<(u32, Vec<std::path::PathBuf>)> {
    super::procfs::listener_with_files(address)
}

/// Returns a command that shows which process listens on a port.
#[must_use]
pub fn command_to_find_listener(port: u16) -> String {
    if cfg!(target_os = "linux") { format!("ss -ltnp 'sport = :{port}'") } else { format!("lsof -i :{port}") }
}
