//! Tests the server with clients that misbehave. The handler replaces a node.

use std::net::SocketAddr;

use hyper::StatusCode;
use hyper::http::request::Parts;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::*;
use crate::server::http::problem::Problem;
use crate::server::http::request_limits::RequestLimits;
use crate::server::http::response::Response;
use crate::server::http::{body, response};
use crate::server::memory_budget::{DEFAULT_BUDGET_BYTES, MemoryBudget};
use crate::settings::limits::Limits;

mod half_close;

/// Echoes bodies of at most 1,000 bytes. Delays the response to `/wait` until the test allows it. Answers
/// `/large` with more than the socket buffers hold, and reserves memory for it.
struct Echo {
    release: Notify,
    waiting: Notify,
    responses: MemoryBudget,
}

/// The size of the response to `/large`.
const LARGE: usize = 64 << 20;
/// Looks like a response of hyper to an invalid request. Parts of a body begin and end with it, because their
/// length is a power of two too.
const ERROR: &str = "HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\ndate: 123456789\r\n\r\n";
const _: () = assert!(ERROR.len().is_power_of_two());
/// The largest head by default.
const HEAD: usize = 32 << 10;

impl Handler for Echo {
    fn is_unary(&self, _: &str) -> bool {
        true
    }

    fn is_exempt_from_connection_limit(&self, path: &str) -> bool {
        path == "/important"
    }

    async fn handle(&self, parts: &Parts, body: &mut RequestBody, connection: &ConnectionState) -> Response {
        match parts.uri.path() {
            "/wait" => {
                self.waiting.notify_one();
                self.release.notified().await;
            }
            "/large" => {
                return match self.responses.take(LARGE) {
                    Ok(reservation) => {
                        response::json(response::Body::from(vec![b' '; LARGE]).holding(reservation))
                    }
                    Err(error) => Problem::from(error).response(),
                };
            }
            "/switch" => {
                let mut request = Request::new(());
                *request.extensions_mut() = parts.extensions.clone();
                tokio::spawn(async {
                    let stream = TokioIo::new(hyper::upgrade::on(request).await.unwrap());
                    let (mut from, mut to) = tokio::io::split(stream);
                    let _ = tokio::io::copy(&mut from, &mut to).await;
                });
                let mut response = response::json("");
                *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
                return response;
            }
            "/errors" => {
                let before = parts.uri.query().unwrap_or_default().len();
                return response::json(" ".repeat(before) + &ERROR.repeat(LARGE / 16 / ERROR.len()));
            }
            _ => {}
        }
        let budget = MemoryBudget::new(DEFAULT_BUDGET_BYTES);
        match body::read(body, 1000, &budget, connection).await {
            Ok((data, _)) => response::json(data),
            Err(problem) => problem.response(),
        }
    }
}

struct Server {
    address: SocketAddr,
    echo: Arc<Echo>,
    shutdown: watch::Sender<bool>,
    running: JoinHandle<()>,
    connections: Arc<Connections>,
}

async fn start(limit: usize) -> Server {
    start_with(limit, RequestLimits::default()).await
}

async fn start_with(limit: usize, bounds: RequestLimits) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (shutdown, stopping) = watch::channel(false);
    let release = Notify::new();
    let waiting = Notify::new();
    let responses = MemoryBudget::new(DEFAULT_BUDGET_BYTES);
    let echo = Arc::new(Echo { release, waiting, responses });
    let connections = Connections::new(limit, bounds);
    let running =
        tokio::spawn(run(listener, Arc::default(), Arc::clone(&echo), Arc::clone(&connections), stopping));
    Server { address, echo, shutdown, running, connections }
}

impl Server {
    async fn dial(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    /// Opens a connection and sends `request`.
    async fn send(&self, request: &str) -> TcpStream {
        let mut stream = self.dial().await;
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    }
}

const GET: &str = "GET / HTTP/1.1\r\nHost: h\r\n\r\n";

/// Reads until the text contains `end`. Returns an empty text if the connection closes first.
async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut text = Vec::new();
    let mut buffer = [0; 4096];
    while !String::from_utf8_lossy(&text).contains(end) {
        match stream.read(&mut buffer).await {
            Ok(0) | Err(_) => return String::new(),
            Ok(count) => text.extend_from_slice(&buffer[..count]),
        }
    }
    String::from_utf8(text).unwrap()
}

/// Waits until the server closes the connection.
async fn closed(stream: &mut TcpStream) -> bool {
    let mut rest = Vec::new();
    let _ = stream.read_to_end(&mut rest).await;
    true
}

/// Returns the seconds until the server closes the connection.
async fn seconds_until_closed(stream: &mut TcpStream) -> u64 {
    let start = Instant::now();
    closed(stream).await;
    (start.elapsed() + Duration::from_millis(500)).as_secs()
}

#[tokio::test]
async fn connections_are_kept_and_requests_pipelined() {
    let server = start(10).await;
    let mut stream = server.send("POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\n\r\nfirst").await;
    assert!(read_until(&mut stream, "first").await.starts_with("HTTP/1.1 200"));
    let two = "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\na\
               POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\n\r\nthird";
    stream.write_all(two.as_bytes()).await.unwrap();
    let both = read_until(&mut stream, "third").await;
    assert_eq!(both.matches("HTTP/1.1 200").count(), 2, "{both}");
}

#[tokio::test]
async fn requests_of_all_kinds_share_a_connection() {
    let server = start(10).await;
    let mut stream = server
        .send(
            "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\n\r\nfirst\
             POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n6\r\nsecond\r\n0\r\n\r\n\
             POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\nConnection: close\r\n\r\nthird",
        )
        .await;
    let mut responses = String::new();
    stream.read_to_string(&mut responses).await.unwrap();
    assert_eq!(responses.matches("HTTP/1.1 200 OK\r\n").count(), 3, "{responses}");
    let places = ["first", "second", "third"].map(|body| responses.find(body).unwrap());
    assert!(places.is_sorted(), "{responses}");
}

#[tokio::test]
async fn a_request_names_one_host() {
    let server = start(10).await;
    for (head, status) in [
        (" HTTP/1.1\r\nHost: h\r\n", 200),
        (" HTTP/1.1\r\nHost:\r\n", 200),
        (" HTTP/1.0\r\n", 200),
        (" HTTP/1.1\r\n", 400),
        ("important HTTP/1.1\r\n", 200),
        (" HTTP/1.1\r\nHost: h\r\nHost: h\r\n", 400),
        (" HTTP/1.0\r\nHost: h\r\nHost: i\r\n", 400),
    ] {
        let mut stream = server.send(&format!("GET /{head}Connection: close\r\n\r\n")).await;
        let response = read_until(&mut stream, "\r\n\r\n").await;
        assert!(response.contains(&format!(" {status} ")), "{head}: {response}");
    }
}

#[tokio::test]
async fn a_connection_to_a_dead_host_is_closed() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (accepted, _) = listener.accept().await.unwrap();
    prepare(&accepted).unwrap();
    let socket = socket2::SockRef::from(&accepted);
    assert!(socket.keepalive().unwrap());
    assert_eq!(socket.tcp_keepalive_time().unwrap(), KEEPALIVE_TIME);
}

#[tokio::test]
/// The operating system takes a large response in parts, which can begin anywhere.
async fn text_that_looks_like_an_error_stays_as_it_is() {
    let server = start(10).await;
    for before in 0..ERROR.len() {
        let get =
            format!("GET /errors?{} HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n", "a".repeat(before));
        let mut response = Vec::new();
        server.send(&get).await.read_to_end(&mut response).await.unwrap();
        let expected = LARGE / 16 / ERROR.len();
        assert_eq!(memchr::memmem::find_iter(&response, ERROR).count(), expected, "after {before}");
    }
}

#[tokio::test]
async fn a_body_may_come_after_its_head() {
    let server = start(10).await;
    let mut stream = server.send("POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 8\r\n\r\n").await;
    for half in ["half", "half"] {
        tokio::time::sleep(Duration::from_millis(20)).await;
        stream.write_all(half.as_bytes()).await.unwrap();
    }
    assert!(read_until(&mut stream, "halfhalf").await.contains("content-length: 8\r\n"));
}

/// Reads until the server closes the connection. Returns the status, code and detail of a problem.
async fn problem(stream: &mut TcpStream) -> (u16, String, String) {
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response).await;
    let response = String::from_utf8(response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no answer: {response:?}"));
    let status = head["HTTP/1.1 ".len()..][..3].parse().unwrap();
    assert!(head.contains("content-type: application/problem+json\r\n"), "{response}");
    assert!(head.contains(&format!("content-length: {}", body.len())), "{response}");
    let document: serde_json::Value = serde_json::from_str(body).unwrap();
    assert_eq!(document["status"], status);
    let text = |name: &str| document[name].as_str().unwrap().to_owned();
    (status, text("code"), text("detail"))
}

#[tokio::test]
async fn invalid_http_is_refused_with_a_reason() {
    let server = start(10).await;
    let path = format!("GET /{} HTTP/1.1\r\nHost: h\r\n\r\n", "a".repeat(HEAD));
    let header = format!("GET / HTTP/1.1\r\na: {}\r\n\r\n", "a".repeat(HEAD));
    let headers = format!("GET / HTTP/1.1\r\n{}\r\n", "a: b\r\n".repeat(200));
    let minus_one = format!("POST / HTTP/1.1\r\nHost: h\r\nContent-Length: {}\r\n\r\n", u64::MAX);
    let garbage = "\0\u{1}\u{16}\u{3}\u{1}\r\n\r\n";
    for (bad, status, code, word) in [
        (minus_one.as_str(), 431, "too_large", "too large"),
        (garbage, 400, "bad_request", "HTTP/1.1"),
        ("HELLO\r\n\r\n", 400, "bad_request", "HTTP/1.1"),
        ("GET / HTTP/9.9\r\n\r\n", 400, "bad_request", "HTTP/1.1"),
        ("GET / HTTP/1.1\r\nno colon\r\n\r\n", 400, "bad_request", "HTTP/1.1"),
        (
            "GET / HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab",
            400,
            "bad_request",
            "HTTP/1.1",
        ),
        (&path, 431, "too_large", "32768 bytes"),
        (&header, 431, "too_large", "32768 bytes"),
        (&headers, 431, "too_large", "100 headers"),
    ] {
        let (got, got_code, detail) = problem(&mut server.send(bad).await).await;
        assert_eq!((got, got_code.as_str()), (status, code), "{bad:.40}");
        assert!(detail.contains(word), "{bad:.40}: {detail}");
    }
    let mut stream = server.send("GET / HTTP/1.1\r\nHo").await;
    stream.shutdown().await.unwrap();
    assert_eq!(problem(&mut stream).await.0, 400, "half a head and no more");
    for (bad, status, code) in [("HELLO\r\n\r\n", 400, "bad_request"), (&header, 431, "too_large")] {
        let mut stream = server.send(GET).await;
        assert!(read_until(&mut stream, "\r\n\r\n").await.starts_with("HTTP/1.1 200"));
        stream.write_all(bad.as_bytes()).await.unwrap();
        let (got, got_code, _) = problem(&mut stream).await;
        assert_eq!((got, got_code.as_str()), (status, code), "a later one too");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_clients_get_a_timeout_response() {
    let server = start(10).await;
    for (half, seconds) in [
        ("GET / HTTP/1.1\r\nHos", "5s (head-timeout)"),
        (
            "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 9\r\n\r\nhalf",
            "10s, or took longer than 60s (body-timeout)",
        ),
    ] {
        let (status, code, detail) = problem(&mut server.send(half).await).await;
        assert_eq!((status, code.as_str()), (408, "request_timeout"));
        assert!(detail.contains(seconds), "{detail}");
    }
}

#[tokio::test]
async fn too_large_a_body_is_refused_at_once() {
    let server = start(10).await;
    for request in [
        "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 100001\r\n\r\n".to_owned(),
        format!("POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 1001\r\n\r\n{}", "x".repeat(1001)),
        format!(
            "POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n3e9\r\n{}\r\n",
            "x".repeat(1001)
        ),
    ] {
        let mut stream = server.send(&request).await;
        assert!(read_until(&mut stream, "too_large").await.starts_with("HTTP/1.1 413"));
    }
    let request =
        "POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n3\r\ndef\r\n0\r\n\r\n";
    let mut stream = server.send(request).await;
    assert!(read_until(&mut stream, "abcdef").await.starts_with("HTTP/1.1 200"));
}

#[tokio::test(start_paused = true)]
async fn slow_clients_are_disconnected_in_time() {
    let server = start(10).await;
    assert_eq!(seconds_until_closed(&mut server.dial().await).await, 10, "nothing came");
    let mut head = server.send("GET / HTTP/1.1\r\nHos").await;
    assert_eq!(seconds_until_closed(&mut head).await, 5, "half a head came");
    let mut body = server.send("POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 9\r\n\r\nhalf").await;
    assert_eq!(seconds_until_closed(&mut body).await, 10, "half a body came");
    let mut idle = server.send(GET).await;
    read_until(&mut idle, "\r\n\r\n").await;
    assert_eq!(seconds_until_closed(&mut idle).await, 75, "no second request came");
    let mut wait = server.send("GET /wait HTTP/1.1\r\nHost: h\r\n\r\n").await;
    tokio::time::sleep(Duration::from_secs(500)).await;
    server.echo.release.notify_one();
    assert!(!read_until(&mut wait, "\r\n\r\n").await.is_empty(), "a request under way is not cut off");
    wait.write_all(b"GET / HTTP/1.1\r\n").await.unwrap();
    assert_eq!(seconds_until_closed(&mut wait).await, 5, "half a second head came");
}

#[tokio::test(start_paused = true)]
async fn trickling_bytes_does_not_extend_the_timeout() {
    let server = start(10).await;
    let mut stream = server.dial().await;
    let start = Instant::now();
    for byte in GET.bytes() {
        if stream.write_all(&[byte]).await.is_err() {
            break;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert!((5..9).contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_unread_response_is_abandoned() {
    let server = start(10).await;
    let stream = server.send("GET /large HTTP/1.1\r\nHost: h\r\n\r\n").await;
    let start = Instant::now();
    while server.connections.open() == 0 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    server.connections.emptied().await;
    assert!((30..36).contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());
    drop(stream);
}

#[tokio::test]
async fn a_response_counts_until_it_has_been_read() {
    let server = start(10).await;
    let mut slow = Vec::new();
    while server.echo.responses.take(LARGE).is_ok() {
        let mut stream = server.send("GET /large HTTP/1.1\r\nHost: h\r\n\r\n").await;
        assert!(read_until(&mut stream, "\r\n\r\n").await.starts_with("HTTP/1.1 200"));
        slow.push(stream);
        assert!(slow.len() < 10, "nobody reads, and all are answered");
    }
    let mut refused = server.send("GET /large HTTP/1.1\r\nHost: h\r\n\r\n").await;
    assert!(read_until(&mut refused, "overloaded").await.starts_with("HTTP/1.1 429"));
    let mut reader = slow.pop().unwrap();
    let mut buffer = vec![0; 1 << 20];
    while server.echo.responses.take(LARGE).is_err() {
        assert!(reader.read(&mut buffer).await.unwrap() > 0);
    }
}

#[tokio::test]
async fn idle_connections_are_evicted() {
    let server = start(50).await;
    let mut idle = Vec::new();
    for _ in 0..50 {
        idle.push(server.dial().await);
    }
    for _ in 0..20 {
        let mut stream = server.send(GET).await;
        assert!(read_until(&mut stream, "\r\n\r\n").await.starts_with("HTTP/1.1 200"));
        idle.push(stream);
    }
    assert!(server.connections.open() <= 52, "{}", server.connections.open());
}

#[tokio::test]
async fn a_connection_beyond_the_limit_gets_an_error() {
    let server = start(1).await;
    let mut busy = server.send("GET /wait HTTP/1.1\r\nHost: h\r\n\r\n").await;
    server.echo.waiting.notified().await;
    let (status, code, detail) = problem(&mut server.send(GET).await).await;
    assert_eq!((status, code.as_str()), (429, "overloaded"));
    assert!(detail.contains("max-connections"), "{detail}");
    assert_eq!((server.connections.open(), server.connections.refused.get()), (1, 1));
    let mut response = String::new();
    let twice = "GET /important?a HTTP/1.1\r\nHost: h\r\n\r\n".repeat(2);
    server.send(&twice).await.read_to_string(&mut response).await.unwrap();
    assert_eq!(response.matches("HTTP/1.1 200").count(), 1, "the connection ends after it: {response}");
    assert_eq!(server.connections.refused.get(), 1);
    server.echo.release.notify_one();
    assert!(read_until(&mut busy, "\r\n\r\n").await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn thousands_of_idle_connections_do_no_harm() {
    let count = fitting_count();
    let server = start(16_384).await;
    let mut idle = Vec::new();
    for _ in 0..count {
        idle.push(server.dial().await);
    }
    let mut stream = server.send(GET).await;
    assert!(read_until(&mut stream, "\r\n\r\n").await.starts_with("HTTP/1.1 200"));
    assert_eq!(server.connections.open(), count + 1);
}

/// Returns how many connections this process can open. It holds both ends of each.
fn fitting_count() -> usize {
    (crate::server::http::connections::limit_within_rlimit(16_384) / 2).saturating_sub(200).min(4000)
}

#[tokio::test]
async fn stopping_lets_requests_finish_and_closes_the_rest() {
    let server = start(10).await;
    let mut idle = server.send(GET).await;
    read_until(&mut idle, "\r\n\r\n").await;
    let mut busy = server.send("GET /wait HTTP/1.1\r\nHost: h\r\n\r\n").await;
    server.echo.waiting.notified().await;
    server.shutdown.send(true).unwrap();
    assert!(closed(&mut idle).await);
    server.echo.release.notify_one();
    let response = read_until(&mut busy, "\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    server.running.await.unwrap();
    assert!(TcpStream::connect(server.address).await.is_err(), "nobody listens any more");
}

#[tokio::test(start_paused = true)]
async fn stopping_does_not_wait_for_ever() {
    let server = start(10).await;
    let mut stuck = server.send("GET /wait HTTP/1.1\r\nHost: h\r\n\r\n").await;
    server.echo.waiting.notified().await;
    let start = Instant::now();
    server.shutdown.send(true).unwrap();
    server.running.await.unwrap();
    assert!(closed(&mut stuck).await);
    assert!(start.elapsed() <= Duration::from_millis(1300), "{:?}", start.elapsed());
}

#[test]
fn the_backoff_grows_and_is_bounded() {
    let mut backoff = Backoff::default();
    let waits: Vec<_> = (0..8).map(|_| backoff.next().as_millis()).collect();
    assert_eq!(waits, [20, 40, 80, 160, 320, 640, 640, 640]);
}

#[tokio::test]
async fn the_head_may_be_as_large_as_the_limit_says() {
    let head = |size: usize| {
        let start = "GET / HTTP/1.1\r\nhost: h\r\na: ";
        format!("{start}{}\r\n\r\n", "a".repeat(size - start.len() - 4))
    };
    for max in [4 << 10, 256 << 10] {
        let limits = Limits { head_bytes: max, ..Limits::default() };
        let server = start_with(10, RequestLimits::new(&limits, 1000)).await;
        let head_bound = &server.connections.bounds().head;
        let mut stream = server.send(&head(max)).await;
        assert!(read_until(&mut stream, "\r\n\r\n").await.starts_with("HTTP/1.1 200"), "{max}");
        assert_eq!((head_bound.max(), head_bound.peak(), head_bound.refused()), (max as u64, max as u64, 0));
        let (status, code, detail) = problem(&mut server.send(&head(max + 1)).await).await;
        assert_eq!((status, code.as_str()), (431, "too_large"));
        assert!(detail.contains(&format!("{max} bytes (max-head-bytes)")), "{detail}");
        assert_eq!(head_bound.refused(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn the_time_for_head_and_body_can_be_set() {
    let head_timeout = Duration::from_secs(20);
    let body_timeout = Duration::from_secs(3);
    let limits = Limits { head_timeout, body_timeout, ..Limits::default() };
    let server = start_with(10, RequestLimits::new(&limits, 1000)).await;
    let bounds = server.connections.bounds();
    let mut slow = server.send("POST / HTTP/1.1\r\nHos").await;
    tokio::time::sleep(Duration::from_secs(18)).await;
    slow.write_all(b"t: h\r\nContent-Length: 4\r\n\r\nha").await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    slow.write_all(b"lf").await.unwrap();
    assert!(read_until(&mut slow, "half").await.starts_with("HTTP/1.1 200"));
    assert_eq!((bounds.head_time.peak() / 1000, bounds.body_time.peak() / 1000), (18, 2));
    let mut head = server.send("GET / HTTP/1.1\r\nHos").await;
    assert_eq!(seconds_until_closed(&mut head).await, 20);
    let mut body = server.send("POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 9\r\n\r\nhalf").await;
    assert_eq!(seconds_until_closed(&mut body).await, 3);
    assert_eq!((bounds.head_time.refused(), bounds.body_time.refused()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_became_a_stream_has_no_unfinished_head() {
    let server = start(10).await;
    let mut stream =
        server.send("GET /switch HTTP/1.1\r\nHost: h\r\nConnection: upgrade\r\nUpgrade: raft\r\n\r\n").await;
    assert!(read_until(&mut stream, "\r\n\r\n").await.starts_with("HTTP/1.1 101"));
    for _ in 0..20 {
        stream.write_all(b"heartbeat").await.unwrap();
        assert_eq!(read_until(&mut stream, "heartbeat").await, "heartbeat");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(server.connections.bounds().head_time.peak(), 0);
}

#[tokio::test]
async fn the_protocol_is_detected_when_its_first_bytes_arrive_separately() {
    let server = start(10).await;
    // The fourth byte of an HTTP/2 response is the frame type SETTINGS.
    let http2 = ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 4);
    for (request, fourth_byte) in [http2, ("PUT / HTTP/1.1\r\nHost: h\r\n\r\n", b'P')] {
        for split in [1, 5, http2::PREFACE_START.len()] {
            let mut stream = server.send(&request[..split]).await;
            tokio::time::sleep(Duration::from_millis(5)).await;
            stream.write_all(&request.as_bytes()[split..]).await.unwrap();
            assert_eq!(stream.read_u32().await.unwrap() as u8, fourth_byte, "{request:?} at {split}");
        }
    }
}
