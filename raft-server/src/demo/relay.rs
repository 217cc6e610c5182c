//! Simulates the network between the servers. Each server reaches each other one through a relay in this
//! process.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// All relays. Dropping this closes them.
pub(super) struct Relays {
    all: Vec<Relay>,
    _tasks: JoinSet<()>,
}

struct Relay {
    from: usize,
    to: usize,
    address: String,
    open: watch::Sender<bool>,
}

impl Relays {
    /// Opens a relay from each server to each other one. `targets` are the servers' addresses.
    ///
    /// # Errors
    /// When no port is available.
    pub(super) async fn start(targets: &[String]) -> io::Result<Relays> {
        let mut all = Vec::new();
        let mut tasks = JoinSet::new();
        for from in 0..targets.len() {
            for (to, target) in targets.iter().enumerate().filter(|(to, _)| *to != from) {
                let listener = TcpListener::bind("127.0.0.1:0").await?;
                let address = listener.local_addr()?.to_string();
                let (open, gate) = watch::channel(true);
                tasks.spawn(serve(listener, target.clone(), gate));
                all.push(Relay { from, to, address, open });
            }
        }
        Ok(Relays { all, _tasks: tasks })
    }

    /// Returns the address at which `from` reaches `to`.
    pub(super) fn address(&self, from: usize, to: usize) -> String {
        let relay = self.all.iter().find(|relay| relay.from == from && relay.to == to);
        relay.map(|relay| relay.address.clone()).unwrap_or_default()
    }

    /// Stops all traffic to and from this server. Connections stay open and new ones get no answer, as if the
    /// network dropped packets.
    pub(super) fn cut_off(&self, node: usize) {
        for relay in self.all.iter().filter(|relay| relay.from == node || relay.to == node) {
            relay.open.send_replace(false);
        }
    }

    /// Lets everything pass again. Data that was sent meanwhile arrives late, as TCP would deliver it.
    pub(super) fn heal(&self) {
        for relay in &self.all {
            relay.open.send_replace(true);
        }
    }
}

async fn serve(listener: TcpListener, target: String, gate: watch::Receiver<bool>) {
    let mut connections = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                connections.spawn(relay(stream, target.clone(), gate.clone()));
            }
            // For example, there are no file descriptors left for the moment.
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
        while connections.try_join_next().is_some() {}
    }
}

/// Relays one connection. If the target does not run, the connection is closed, as the kernel would do.
async fn relay(mut caller: TcpStream, target: String, mut gate: watch::Receiver<bool>) {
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
/// whose bytes nobody reads would give the connection up after a minute or two.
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
        let relays = Relays::start(&[target.clone(), target.clone(), target]).await.unwrap();
        let mut byte = [0; 1];

        let mut cut = TcpStream::connect(relays.address(0, 1)).await.unwrap();
        let mut whole = TcpStream::connect(relays.address(1, 2)).await.unwrap();
        cut.write_all(b"a").await.unwrap();
        timeout(LONG, cut.read_exact(&mut byte)).await.unwrap().unwrap();

        relays.cut_off(0);
        cut.write_all(b"b").await.unwrap();
        assert!(timeout(SHORT, cut.read_exact(&mut byte)).await.is_err(), "something passed");
        let mut new = TcpStream::connect(relays.address(2, 0)).await.unwrap();
        new.write_all(b"c").await.unwrap();
        assert!(timeout(SHORT, new.read_exact(&mut byte)).await.is_err(), "something passed");
        whole.write_all(b"d").await.unwrap();
        timeout(LONG, whole.read_exact(&mut byte)).await.unwrap().unwrap();

        relays.heal();
        for (stream, sent) in [(&mut cut, b'b'), (&mut new, b'c')] {
            timeout(LONG, stream.read_exact(&mut byte)).await.unwrap().unwrap();
            assert_eq!(byte[0], sent);
        }
    }
}
