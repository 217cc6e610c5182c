//! A TCP proxy in front of a node, which counts requests and can lose responses.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

#[derive(Clone, Copy)]
struct Route {
    node: SocketAddr,
    loses_responses: bool,
    hangs: bool,
}

/// It runs until its runtime ends. A redirection, or the end of a loss, closes the open connections.
pub(super) struct Proxy {
    pub(super) address: SocketAddr,
    route: watch::Sender<Route>,
    queue_requests: Arc<AtomicU64>,
}

impl Proxy {
    pub(super) async fn start(node: SocketAddr) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let route = watch::Sender::new(Route { node, loses_responses: false, hangs: false });
        let proxy = Proxy { address: listener.local_addr().unwrap(), route, queue_requests: Arc::default() };
        let route = proxy.route.subscribe();
        let requests = Arc::clone(&proxy.queue_requests);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, route.clone(), Arc::clone(&requests)));
            }
        });
        proxy
    }

    pub(super) fn lose_responses_to_writes(&self, loses: bool) {
        self.route.send_if_modified(|route| std::mem::replace(&mut route.loses_responses, loses));
    }

    /// Loses all responses from now on, and leaves the connections open.
    pub(super) fn hang(&self) {
        self.route.send_if_modified(|route| {
            route.hangs = true;
            false
        });
    }

    pub(super) fn redirect(&self, node: SocketAddr) {
        self.route.send_modify(|route| route.node = node);
    }

    /// Returns the number of requests for queues and transactions.
    pub(super) fn queue_requests(&self) -> u64 {
        self.queue_requests.load(Ordering::SeqCst)
    }
}

/// A client writes each of these short requests at once, so no path is split between two reads.
fn count(data: &[u8], paths: [&str; 2]) -> u64 {
    let text = String::from_utf8_lossy(data);
    paths.iter().map(|path| text.matches(path).count() as u64).sum()
}

async fn forward(
    mut client: TcpStream,
    mut route: watch::Receiver<Route>,
    requests: Arc<AtomicU64>,
) -> std::io::Result<()> {
    let address = route.borrow_and_update().node;
    let mut node = TcpStream::connect(address).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let mut request = vec![0; 1 << 16];
    let mut response = vec![0; 1 << 16];
    let mut is_losing = false;
    loop {
        tokio::select! {
            biased;
            _ = route.changed() => return Ok(()),
            length = client.read(&mut request) => {
                let data = &request[..length?];
                if data.is_empty() {
                    return Ok(());
                }
                requests.fetch_add(count(data, ["/api/queues/", "/api/txn"]), Ordering::SeqCst);
                let is_write = count(data, ["/api/queues/write", "/api/txn"]) > 0;
                is_losing |= is_write && route.borrow().loses_responses;
                node.write_all(data).await?;
            }
            length = node.read(&mut response) => match length? {
                0 => return Ok(()),
                _ if is_losing || route.borrow().hangs => {}
                length => client.write_all(&response[..length]).await?,
            },
        }
    }
}
