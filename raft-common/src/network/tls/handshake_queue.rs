//! Runs the expensive step of incoming handshakes, the key exchange and the signature, on other threads.
//!
//! The queue is LIFO. If callers arrive faster than the node can sign, the oldest one is always about to time
//! out, so a FIFO queue would serve nobody. A caller is never refused because it has waited or is slow.

use std::collections::VecDeque;
use std::mem::MaybeUninit;
use std::sync::Arc;
use std::{fmt, io};

use raft_fork::sync::Mutex;
use rustls::ServerConfig;
use socket2::SockRef;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio_rustls::{Accept, StartHandshake};

use super::dial::MEMBER_SERVER_NAME;
use super::stream::Unvectored;
use crate::system::threads;

#[derive(Clone, Default)]
pub(super) struct HandshakeQueue(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The handshakes of members, which have priority, and those of clients.
    waiting: [VecDeque<Handshake>; 2],
    threads: usize,
}

struct Handshake {
    hello: StartHandshake<Unvectored>,
    config: Arc<ServerConfig>,
    result: oneshot::Sender<Accept<Unvectored>>,
}

impl Handshake {
    /// Whether either side has given up. This asks the kernel, because the runtime may not know yet.
    fn is_abandoned(&self) -> bool {
        match SockRef::from(&self.hello.io.0).peek(&mut [MaybeUninit::uninit()]) {
            Ok(0) => true,
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => true,
            _ => self.result.is_closed(),
        }
    }
}

impl HandshakeQueue {
    /// Computes the response to a ClientHello, and returns the rest of the handshake.
    pub(super) async fn respond(
        &self,
        hello: StartHandshake<Unvectored>,
        config: Arc<ServerConfig>,
    ) -> io::Result<Accept<Unvectored>> {
        let (result, response) = oneshot::channel();
        if self.push(Handshake { hello, config, result }) {
            let queue = self.clone();
            if threads::spawn_inside("raft-tls", move || queue.run()).is_err() {
                self.run();
            }
        }
        response.await.map_err(|_| io::Error::other("the caller has closed the connection"))
    }

    /// Returns whether the queue needs another thread. It has at most as many as serve the sockets.
    fn push(&self, handshake: Handshake) -> bool {
        let is_client = handshake.hello.client_hello().server_name() != Some(MEMBER_SERVER_NAME);
        let mut state = self.0.lock();
        let waiting = &mut state.waiting[usize::from(is_client)];
        waiting.push_back(handshake);
        // During an overload, no thread reaches the oldest ones.
        while waiting.pop_front_if(|oldest| oldest.is_abandoned()).is_some() {}
        let needs_thread = !waiting.is_empty() && state.threads < Handle::current().metrics().num_workers();
        state.threads += usize::from(needs_thread);
        needs_thread
    }

    /// After `None`, the calling thread no longer counts.
    fn pop(&self) -> Option<Handshake> {
        let mut state = self.0.lock();
        let next = state.waiting.iter_mut().find_map(VecDeque::pop_back);
        state.threads -= usize::from(next.is_none());
        next
    }

    fn run(&self) {
        for next in std::iter::from_fn(|| self.pop()).filter(|next| !next.is_abandoned()) {
            // This fails only if the connection has timed out meanwhile.
            let _ = next.result.send(next.hello.into_stream(next.config));
        }
    }
}

impl fmt::Debug for HandshakeQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HandshakeQueue").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use rustls::server::ResolvesServerCertUsingSni;
    use rustls::{ClientConfig, ClientConnection, RootCertStore};
    use tokio_rustls::LazyConfigAcceptor;

    use super::*;

    #[tokio::test]
    #[expect(deprecated, reason = "any crypto provider will do")]
    async fn members_come_first_and_then_the_newest_clients() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client =
            ClientConfig::builder().with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        let certificates = Arc::new(ResolvesServerCertUsingSni::new());
        let config = Arc::new(ServerConfig::builder().with_no_client_auth().with_cert_resolver(certificates));
        let (queue, mut callers) = (HandshakeQueue::default(), Vec::new());
        for name in ["timed-out", "old", "member", "new"] {
            let mut caller = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let connection = ClientConnection::new(Arc::new(client.clone()), name.try_into().unwrap());
            connection.unwrap().write_tls(&mut caller).unwrap();
            let stream = Unvectored(listener.accept().await.unwrap().0);
            let hello = LazyConfigAcceptor::new(Default::default(), stream).await.unwrap();
            let (result, response) = oneshot::channel();
            let needs_thread = queue.push(Handshake { hello, config: Arc::clone(&config), result });
            assert_eq!(needs_thread, callers.is_empty());
            callers.push((caller, (name != "timed-out").then_some(response)));
        }
        let next = || Some(queue.pop()?.hello.client_hello().server_name()?.to_owned());
        assert_eq!(Vec::from_iter(std::iter::from_fn(next)), ["member", "new", "old"]);
    }
}
