//! Simulates network partitions. Each server advertises a TCP proxy in this process. Its peers must not learn
//! its own address, because they would try that during a partition.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The header of a peer's handshake that has its name.
const PEER_HEADER: &str = "raft-node:";
const MAX_HEAD_BYTES: u64 = 64 << 10;

/// The proxies of all servers. Dropping this closes them.
pub(super) struct PartitionProxies {
    /// The address of each server's proxy.
    pub(super) addresses: Vec<String>,
    links: Vec<Link>,
    _tasks: JoinSet<()>,
}

/// Controls the connections from one server to another.
struct Link {
    from: usize,
    to: usize,
    open: watch::Sender<bool>,
}

/// Whether the link to a server is open, by the name of the peer.
type Gates = HashMap<String, watch::Receiver<bool>>;

impl PartitionProxies {
    /// Opens a proxy for each server. `targets` are the servers' addresses.
    ///
    /// # Errors
    /// When no port is available.
    pub(super) async fn start(targets: &[String], name: fn(usize) -> String) -> io::Result<PartitionProxies> {
        let mut addresses = Vec::new();
        let mut links = Vec::new();
        let mut tasks = JoinSet::new();
        for (to, target) in targets.iter().enumerate() {
            let mut gates = Gates::new();
            for from in (0..targets.len()).filter(|from| *from != to) {
                let (open, gate) = watch::channel(true);
                gates.insert(name(from), gate);
                links.push(Link { from, to, open });
            }
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            addresses.push(listener.local_addr()?.to_string());
            tasks.spawn(serve(listener, target.clone(), Arc::new(gates)));
        }
        Ok(PartitionProxies { addresses, links, _tasks: tasks })
    }

    /// Stops all traffic between this server and its peers. Connections stay open and new ones get no
    /// response, as if the network dropped packets.
    pub(super) fn isolate(&self, node: usize) {
        for link in self.links.iter().filter(|link| link.from == node || link.to == node) {
            link.open.send_replace(false);
        }
    }

    /// Lets everything pass again. Data that was sent meanwhile arrives late, as TCP would deliver it.
    pub(super) fn heal(&self) {
        for link in &self.links {
            link.open.send_replace(true);
        }
    }
}

async fn serve(listener: TcpListener, target: String, gates: Arc<Gates>) {
    let mut connections = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                connections.spawn(proxy(stream, target.clone(), Arc::clone(&gates)));
            }
            // For example, there are no file descriptors left for the moment.
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
        while connections.try_join_next().is_some() {}
    }
}

/// Forwards one connection. If the target does not run, the connection is closed, as the kernel would do.
async fn proxy(caller: TcpStream, target: String, gates: Arc<Gates>) -> Option<()> {
    // Send data at once, because the servers do so too.
    let _ = caller.set_nodelay(true);
    let (from_caller, to_caller) = caller.into_split();
    let mut from_caller = BufReader::new(from_caller);
    let head = read_head(&mut from_caller).await?;
    let peer_gate = head.lines().find_map(|line| gates.get(line.strip_prefix(PEER_HEADER)?.trim()));
    // Clients are never partitioned.
    let mut gate = peer_gate.cloned().unwrap_or_else(|| watch::channel(true).1);
    tokio::select! {
        biased;
        opened = open(&mut gate) => opened?,
        // The handshake has timed out. In a long partition, such connections would use up all descriptors.
        Ok([]) | Err(_) = from_caller.fill_buf() => return None,
    }
    let mut server = TcpStream::connect(&target).await.ok()?;
    let _ = server.set_nodelay(true);
    let (from_server, to_server) = server.split();
    // When one side closes the connection, close the other side too.
    tokio::select! {
        ended = pass(head.as_bytes().chain(from_caller), to_server, gate.clone()) => ended,
        ended = pass(from_server, to_caller, gate) => ended,
    }
}

/// Reads an HTTP request up to its body.
async fn read_head(from: &mut BufReader<impl AsyncRead + Unpin>) -> Option<String> {
    let mut from = from.take(MAX_HEAD_BYTES);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        from.read_line(&mut head).await.ok().filter(|read| *read > 0)?;
    }
    Some(head)
}

/// Forwards bytes while the gate is open, until the connection ends. While it is closed, keeps them: a sender
/// whose bytes nobody reads would drop the connection after a minute or two.
async fn pass(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut gate: watch::Receiver<bool>,
) -> Option<()> {
    let mut buffer = vec![0; 64 << 10];
    let mut kept = Vec::new();
    loop {
        let read = tokio::select! {
            biased;
            opened = open(&mut gate), if !kept.is_empty() => {
                opened?;
                to.write_all(&kept).await.ok()?;
                kept.clear();
                continue;
            }
            read = from.read(&mut buffer) => read.unwrap_or(0),
        };
        kept.extend_from_slice(&buffer[..read]);
        if read == 0 {
            // The end of a connection must not pass a closed gate either.
            open(&mut gate).await?;
            return to.write_all(&kept).await.ok();
        }
    }
}

/// Waits until the gate is open. Returns `None` if the gate no longer exists.
async fn open(gate: &mut watch::Receiver<bool>) -> Option<()> {
    gate.wait_for(|open| *open).await.ok().map(|_| ())
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    const SHORT: Duration = Duration::from_millis(100);
    const LONG: Duration = Duration::from_secs(20);

    async fn echo(listener: TcpListener) {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut from, mut to) = stream.split();
                let _ = tokio::io::copy(&mut from, &mut to).await;
            });
        }
    }

    /// Connects, and sends a request with this header. Returns the stream and the request.
    async fn connect(address: &str, header: &str) -> (TcpStream, String) {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("GET / HTTP/1.1\r\n{header}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        (stream, request)
    }

    async fn expect_echo((mut stream, sent): (TcpStream, String)) -> TcpStream {
        let mut received = vec![0; sent.len()];
        timeout(LONG, stream.read_exact(&mut received)).await.unwrap().unwrap();
        assert_eq!(received, sent.as_bytes());
        stream
    }

    #[tokio::test]
    async fn a_partition_drops_silently_and_healing_delivers() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let targets = vec![listener.local_addr().unwrap().to_string(); 3];
        tokio::spawn(echo(listener));
        let proxies = PartitionProxies::start(&targets, |n| n.to_string()).await.unwrap();
        let to = &proxies.addresses;
        let mut cut = expect_echo(connect(&to[1], "raft-node: 0").await).await;
        let mut intact = expect_echo(connect(&to[2], "raft-node: 1").await).await;

        proxies.isolate(0);
        cut.write_all(b"b").await.unwrap();
        assert!(timeout(SHORT, cut.read_u8()).await.is_err(), "something passed");
        let mut new = connect(&to[0], "raft-node: 2").await;
        assert!(timeout(SHORT, new.0.read_u8()).await.is_err(), "something passed");
        intact.write_all(b"c").await.unwrap();
        expect_echo((intact, "c".to_owned())).await;
        expect_echo(connect(&to[2], "raft-node: 1").await).await;
        expect_echo(connect(&to[0], "user-agent: client").await).await;

        let (mut abandoned, _) = connect(&to[0], "raft-node: 1").await;
        abandoned.shutdown().await.unwrap();
        assert!(timeout(LONG, abandoned.read_u8()).await.unwrap().is_err(), "the proxy closes it");

        proxies.heal();
        expect_echo((cut, "b".to_owned())).await;
        expect_echo(new).await;
    }
}
