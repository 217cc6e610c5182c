//! Simulates network partitions. Each server reaches each peer through a TCP proxy in this process.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The proxies between all pairs of servers. Dropping this closes them.
pub(super) struct PartitionProxies {
    all: Vec<PeerProxy>,
    _tasks: JoinSet<()>,
}

struct PeerProxy {
    from: usize,
    to: usize,
    address: String,
    open: watch::Sender<bool>,
}

impl PartitionProxies {
    /// Opens a proxy from each server to each other one. `targets` are the servers' addresses.
    ///
    /// # Errors
    /// When no port is available.
    pub(super) async fn start(targets: &[String]) -> io::Result<PartitionProxies> {
        let mut all = Vec::new();
        let mut tasks = JoinSet::new();
        for from in 0..targets.len() {
            for (to, target) in targets.iter().enumerate().filter(|(to, _)| *to != from) {
                let listener = TcpListener::bind("127.0.0.1:0").await?;
                let address = listener.local_addr()?.to_string();
                let (open, gate) = watch::channel(true);
                tasks.spawn(serve(listener, target.clone(), gate));
                all.push(PeerProxy { from, to, address, open });
            }
        }
        Ok(PartitionProxies { all, _tasks: tasks })
    }

    /// Returns the address at which `from` reaches `to`.
    pub(super) fn address(&self, from: usize, to: usize) -> String {
        let proxy = self.all.iter().find(|proxy| proxy.from == from && proxy.to == to);
        proxy.map(|proxy| proxy.address.clone()).unwrap_or_default()
    }

    /// Stops all traffic to and from this server. Connections stay open and new ones get no response, as if
    /// the network dropped packets.
    pub(super) fn isolate(&self, node: usize) {
        for proxy in self.all.iter().filter(|proxy| proxy.from == node || proxy.to == node) {
            proxy.open.send_replace(false);
        }
    }

    /// Lets everything pass again. Data that was sent meanwhile arrives late, as TCP would deliver it.
    pub(super) fn heal(&self) {
        for proxy in &self.all {
            proxy.open.send_replace(true);
        }
    }
}

async fn serve(listener: TcpListener, target: String, gate: watch::Receiver<bool>) {
    let mut connections = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                connections.spawn(proxy(stream, target.clone(), gate.clone()));
            }
            // For example, there are no file descriptors left for the moment.
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
        while connections.try_join_next().is_some() {}
    }
}

/// Forwards one connection. If the target does not run, the connection is closed, as the kernel would do.
async fn proxy(mut caller: TcpStream, target: String, mut gate: watch::Receiver<bool>) {
    if open(&mut gate).await.is_none() {
        return;
    }
    let Ok(mut server) = TcpStream::connect(&target).await else { return };
    // Send data at once, because the servers do so too.
    let _ = (caller.set_nodelay(true), server.set_nodelay(true));
    let (from_caller, to_caller) = caller.split();
    let (from_server, to_server) = server.split();
    // When one side closes the connection, close the other side too.
    tokio::select! {
        _ = pass(from_caller, to_server, gate.clone()) => {}
        _ = pass(from_server, to_caller, gate) => {}
    }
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

    #[tokio::test]
    async fn a_cut_is_silent_and_healing_delivers() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = listener.local_addr().unwrap().to_string();
        tokio::spawn(echo(listener));
        let proxies = PartitionProxies::start(&[target.clone(), target.clone(), target]).await.unwrap();
        let mut byte = [0; 1];

        let mut cut = TcpStream::connect(proxies.address(0, 1)).await.unwrap();
        let mut whole = TcpStream::connect(proxies.address(1, 2)).await.unwrap();
        cut.write_all(b"a").await.unwrap();
        timeout(LONG, cut.read_exact(&mut byte)).await.unwrap().unwrap();

        proxies.isolate(0);
        cut.write_all(b"b").await.unwrap();
        assert!(timeout(SHORT, cut.read_exact(&mut byte)).await.is_err(), "something passed");
        let mut new = TcpStream::connect(proxies.address(2, 0)).await.unwrap();
        new.write_all(b"c").await.unwrap();
        assert!(timeout(SHORT, new.read_exact(&mut byte)).await.is_err(), "something passed");
        whole.write_all(b"d").await.unwrap();
        timeout(LONG, whole.read_exact(&mut byte)).await.unwrap().unwrap();

        proxies.heal();
        for (stream, sent) in [(&mut cut, b'b'), (&mut new, b'c')] {
            timeout(LONG, stream.read_exact(&mut byte)).await.unwrap().unwrap();
            assert_eq!(byte[0], sent);
        }
    }
}
