//! Tests both ends of a multiplexed connection.

use std::assert_matches;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use hyper::http::request::Parts;
use raft_common::api::http::ApiResponse;
use raft_common::api::protocol::frames::{self, CallHead, Frame};
use raft_common::network::tls::Stream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::MAX_CANCELLATIONS;
use crate::api::disconnect::check_client;
use crate::client::{MultiplexedConnection, TransportError};
use crate::server::http::body::RequestBody;
use crate::server::http::connections::Connections;
use crate::server::http::handler::Handler;
use crate::server::http::request_limits::RequestLimits;
use crate::server::http::response::{self, Response};
use crate::server::http::server;
use crate::server::http::timeouts::ConnectionState;

/// Answers with the path and the body. The answer to `/slow` waits until the test allows it, and is `gone`
/// if its caller has given up.
struct Echo {
    release: Notify,
    can_multiplex: bool,
}

impl Handler for Echo {
    fn is_unary(&self, _: &str) -> bool {
        self.can_multiplex
    }

    async fn handle(&self, parts: &Parts, body: &mut RequestBody, _: &ConnectionState) -> Response {
        let path = parts.uri.path();
        if path == "/slow" {
            self.release.notified().await;
            if check_client().is_err() {
                return response::json(b"gone".to_vec());
            }
        }
        let body = match body {
            RequestBody::Whole(body) => &body[..],
            RequestBody::Incoming(_) => &[],
        };
        response::json([path.as_bytes(), body].concat())
    }
}

struct Server {
    address: SocketAddr,
    echo: Arc<Echo>,
    connections: Arc<Connections>,
    shutdown: watch::Sender<bool>,
}

async fn start(can_multiplex: bool) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (shutdown, stopping) = watch::channel(false);
    let echo = Arc::new(Echo { release: Notify::new(), can_multiplex });
    let connections = Connections::new(10, RequestLimits::default());
    tokio::spawn(server::run(
        listener,
        Arc::default(),
        Arc::clone(&echo),
        Arc::clone(&connections),
        stopping,
    ));
    Server { address, echo, connections, shutdown }
}

impl Server {
    async fn connection(&self) -> Option<MultiplexedConnection> {
        let stream = TcpStream::connect(self.address).await.unwrap();
        MultiplexedConnection::open(Stream::Plain(stream), "node", None).await.unwrap()
    }

    /// Tells the server to stop, once it has begun the connection's earlier calls.
    async fn stop_after(&self, connection: &MultiplexedConnection) {
        assert_eq!(ask(connection, "/", Bytes::new()).await.unwrap().status, 200);
        self.shutdown.send(true).unwrap();
    }
}

async fn ask(
    connection: &MultiplexedConnection,
    path: &str,
    body: Bytes,
) -> Result<ApiResponse, TransportError> {
    connection.exchange([&head(path)[..], &body].concat()).await
}

fn head(path: &str) -> Vec<u8> {
    let call = CallHead { method: "POST", target: path, timeout_ms: None, content_type: None, step: None };
    let mut encoded = Vec::new();
    frames::encode(&call, &mut encoded);
    encoded
}

/// Reads the head of a request or response.
async fn read_http_head(stream: &mut TcpStream) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(char::from(stream.read_u8().await.unwrap()));
    }
    head
}

/// Returns the number and content of the next frame.
async fn read_frame(stream: &mut TcpStream) -> (u64, Vec<u8>) {
    let mut content = vec![0; stream.read_u32_le().await.unwrap() as usize];
    let number = stream.read_u64_le().await.unwrap();
    stream.read_exact(&mut content).await.unwrap();
    (number, content)
}

#[tokio::test]
async fn each_call_gets_its_own_response_and_waits_for_no_other() {
    let server = start(true).await;
    let connection = server.connection().await.unwrap();
    let slow = tokio::spawn({
        let connection = connection.clone();
        async move { ask(&connection, "/slow", Bytes::new()).await }
    });
    let mut others = JoinSet::new();
    for n in 0..5000_usize {
        let connection = connection.clone();
        others.spawn(async move {
            let body = Bytes::from(vec![b'a' + (n % 26) as u8; n % 3000]);
            let response = ask(&connection, &format!("/{n}"), body.clone()).await.unwrap();
            assert_eq!(response.status, 200);
            assert_eq!(response.body, [format!("/{n}").as_bytes(), &body].concat());
        });
    }
    others.join_all().await;
    assert!(!slow.is_finished());
    server.echo.release.notify_one();
    assert_eq!(slow.await.unwrap().unwrap().body, "/slow");
    assert_eq!(server.connections.open(), 1);
    drop(connection);
    server.connections.emptied().await;
}

#[tokio::test]
async fn a_long_response_arrives_complete() {
    let server = start(true).await;
    let connection = server.connection().await.unwrap();
    let long = Bytes::from(vec![b'x'; 60_000]);
    let (one, two) = tokio::join!(ask(&connection, "/", long.clone()), ask(&connection, "/", long.clone()));
    assert_eq!((one.unwrap().body.len(), two.unwrap().body.len()), (60_001, 60_001));
}

#[tokio::test]
async fn a_sent_call_has_an_unknown_outcome_when_the_connection_ends() {
    let server = start(true).await;
    let connection = server.connection().await.unwrap();
    let (lost, ()) = tokio::join!(ask(&connection, "/slow", Bytes::new()), server.stop_after(&connection));
    assert_matches!(lost, Err(TransportError::MaybeSent(_)));
    assert!(!connection.is_open());
    let late = ask(&connection, "/", Bytes::new()).await;
    assert_matches!(late, Err(TransportError::NotSent(_)));
}

#[tokio::test]
async fn received_responses_are_delivered_although_the_connection_breaks() {
    const CALLS: usize = 300;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (mut server, _) = listener.accept().await.unwrap();
    tokio::spawn(async move {
        let mut read = Vec::new();
        let mut out = b"HTTP/1.1 101 Switching Protocols\r\n\r\n".to_vec();
        server.write_all(&out).await.unwrap();
        out.clear();
        while !read.ends_with(b"\r\n\r\n") {
            server.read_buf(&mut read).await.unwrap();
        }
        read.clear();
        let head = frames::ResponseHead { status: 200, content_type: "", revision: None };
        for number in 1..=CALLS as u64 {
            let length = loop {
                match Frame::next(&read, 100).unwrap() {
                    Some(frame) => break frame.length(),
                    None => assert!(server.read_buf(&mut read).await.unwrap() > 0),
                }
            };
            read.drain(..length);
            frames::push_head(&mut out, number, &head, 0);
        }
        server.write_all(&out).await.unwrap();
        // The kernel then resets the connection.
        server.set_zero_linger().unwrap();
    });
    let connection = MultiplexedConnection::open(Stream::Plain(stream), "node", None).await.unwrap().unwrap();
    let mut calls = JoinSet::new();
    for _ in 0..CALLS {
        let connection = connection.clone();
        calls.spawn(async move { ask(&connection, "/", Bytes::new()).await });
    }
    for response in calls.join_all().await {
        assert_eq!(response.unwrap().status, 200);
    }
}

#[tokio::test]
async fn a_stopping_server_completes_calls_in_flight() {
    let server = start(true).await;
    let connection = server.connection().await.unwrap();
    let (slow, ()) = tokio::join!(ask(&connection, "/slow", Bytes::new()), async {
        server.stop_after(&connection).await;
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        server.echo.release.notify_one();
    });
    assert_eq!(slow.unwrap().body, "/slow");
}

#[tokio::test]
async fn an_older_node_has_no_such_connections() {
    assert!(start(false).await.connection().await.is_none());
}

#[tokio::test]
async fn a_cancellation_affects_only_its_call_and_outlasts_any_number_of_later_ones() {
    let server = start(true).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let upgrade = "GET /multiplex HTTP/1.1\r\nhost: h\r\nupgrade: raft-frames\r\nconnection: upgrade\r\n\r\n";
    stream.write_all(upgrade.as_bytes()).await.unwrap();
    assert!(read_http_head(&mut stream).await.contains("raft-cancel: 1\r\n"));
    let mut out = Vec::new();
    for number in 1..=3 {
        frames::push(&mut out, number, &head("/slow"));
    }
    frames::push_cancellation(&mut out, 2);
    for number in (5..).take(3 * MAX_CANCELLATIONS) {
        frames::push_cancellation(&mut out, number);
    }
    frames::push(&mut out, 4, &head("/"));
    stream.write_all(&out).await.unwrap();
    assert_eq!(read_frame(&mut stream).await.0, 4);
    server.echo.release.notify_waiters();
    for _ in 1..=3 {
        let (number, content) = read_frame(&mut stream).await;
        assert_eq!(content.ends_with(b"gone"), number == 2, "call {number}");
    }
}

#[tokio::test]
async fn a_dropped_call_is_cancelled_before_the_next_one_if_the_node_accepts_that() {
    for header in ["raft-cancel: 1\r\n", ""] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut node, _) = listener.accept().await.unwrap();
        node.write_all(format!("HTTP/1.1 101 Switching Protocols\r\n{header}\r\n").as_bytes()).await.unwrap();
        let connection =
            MultiplexedConnection::open(Stream::Plain(stream), "node", None).await.unwrap().unwrap();
        read_http_head(&mut node).await;
        tokio::select! {
            _ = ask(&connection, "/first", Bytes::new()) => panic!("nothing responds"),
            frame = read_frame(&mut node) => assert_eq!(frame, (1, head("/first"))),
        }
        tokio::spawn(async move { ask(&connection, "/next", Bytes::new()).await });
        if !header.is_empty() {
            assert_eq!(read_frame(&mut node).await, (1, Vec::new()));
        }
        assert_eq!(read_frame(&mut node).await, (2, head("/next")));
    }
}
