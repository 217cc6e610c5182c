//! Hosts for tests: addresses that are silent or refuse, and names without a name server.
#![allow(clippy::unwrap_used, reason = "only tests use this module")]

use std::net::SocketAddr;
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::sockets::connect_to;

/// Listens but never responds: the kernel drops what comes to a full queue.
pub async fn silent(address: &str) -> (Socket, Vec<TcpStream>) {
    let address: SocketAddr = address.parse().unwrap();
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None).unwrap();
    socket.bind(&address.into()).unwrap();
    socket.listen(0).unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    let mut waiting = Vec::new();
    while let Ok(stream) = timeout(Duration::from_millis(100), connect_to(address)).await {
        waiting.push(stream.unwrap());
    }
    (socket, waiting)
}

/// Returns an address that refuses connections. It stays bound, so that no other test is given its port.
pub fn refusing() -> SocketAddr {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    place(&std::mem::ManuallyDrop::new(socket))
}

pub(super) fn place(socket: &Socket) -> SocketAddr {
    socket.local_addr().unwrap().as_socket().unwrap()
}

/// With the test clock, `ADDRESS.and.ADDRESS` is a name with these addresses, and nobody knows `unanswered`.
pub(super) fn addresses((host, port): &(String, u16)) -> Option<Vec<SocketAddr>> {
    if host == "unanswered" {
        std::thread::sleep(Duration::from_secs(1));
    }
    host.split(".and.").map(|address| Some(SocketAddr::new(address.parse().ok()?, *port))).collect()
}
