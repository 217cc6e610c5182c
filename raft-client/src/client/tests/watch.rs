//! Watches through scripted servers.

use std::assert_matches;

use raft_core::types::LogIndex;

use super::*;

/// An event with the change of a key.
macro_rules! change {
    ($revision:literal) => {
        concat!(
            "event: change\nid: ",
            $revision,
            "\ndata: {\"revision\":",
            $revision,
            ",\"changes\":[{\"set\":{\"key\":\"a\",\"value\":1,\"revision\":",
            $revision,
            ",\"created\":1,\"version\":1}}]}\n\n"
        )
    };
}

#[tokio::test]
async fn a_watch_fails_over_without_gaps_or_duplicates() {
    count_only_idle_time();
    const COMPACTED: &str =
        "event: progress\ndata: {\"revision\":7}\n\nevent: compacted\ndata: {\"oldest\":8}\n\n";
    let asked = Arc::new(Mutex::new(Vec::new()));
    let script = |name: usize| {
        let asked = Arc::clone(&asked);
        move |_: usize, seen: &ReceivedRequest| {
            let since =
                seen.line.split("since=").nth(1).map(|rest| rest.split(' ').next().unwrap().to_owned());
            let mut asked = asked.lock();
            asked.push((name, since));
            Reaction::Respond(
                200,
                "",
                match asked.len() {
                    1 => concat!("event: progress\ndata: {\"revision\":3}\n\n", change!(5)),
                    2 => return Reaction::Disconnect,
                    3 => concat!(change!(5), change!(7)),
                    5 => change!(9),
                    _ => COMPACTED,
                },
            )
        }
    };
    let one = MockServer::start(script(0)).await;
    let other = MockServer::start(script(1)).await;
    let endpoints = vec![one.address.clone(), other.address.clone()];
    let client = Client::new(ClientConfig { endpoints, ..ClientConfig::default() }).unwrap();
    let request = WatchRequest { keys: Keys::One("a".into()), since: None, previous: false };
    let mut watcher = client.start_watch(request).await.unwrap();
    for revision in [5, 7, 9] {
        assert_eq!(watcher.next().await.unwrap().revision.0, revision);
        assert_eq!(watcher.revision().0, revision);
    }
    let forgotten = watcher.next().await.unwrap_err();
    assert_matches!(&forgotten, ClientError::Problem { code, .. } if code == "compacted");
    let asked = asked.lock().clone();
    let since: Vec<Option<&str>> = asked.iter().map(|(_, since)| since.as_deref()).collect();
    let five = Some("5");
    let seven = Some("7");
    let nine = Some("9");
    assert_eq!(since, [None, five, five, seven, seven, nine, nine]);
    assert_ne!(asked[3].0, asked[4].0, "another node may still know the changes");
    assert_ne!(asked[5].0, asked[6].0);
}

#[tokio::test]
async fn the_timeout_of_a_watch_applies_only_to_its_start() {
    count_only_idle_time();
    let began = Instant::now();
    let server = MockServer::start(move |n, _| match n {
        0 => Reaction::Respond(200, "", change!(5)),
        _ if began.elapsed() < Duration::from_millis(600) => Reaction::Disconnect,
        _ => Reaction::Respond(200, "", change!(7)),
    })
    .await;
    let client = client(&[&server.address], 5000).with_timeout(Duration::from_millis(200));
    let request = WatchRequest { keys: Keys::One("a".into()), since: None, previous: false };
    let mut watcher = client.start_watch(request).await.unwrap();
    for revision in [5, 7] {
        assert_eq!(watcher.next().await.unwrap().revision.0, revision);
    }
}

#[tokio::test]
async fn the_wait_for_one_key_begins_where_the_client_writes() {
    count_only_idle_time();
    let begins = |_, _: &ReceivedRequest| Reaction::Respond(200, "", change!(5));
    let first = MockServer::start(begins).await;
    let second = MockServer::start(begins).await;
    let client = client(&[&first.address, &second.address], 5000);
    client.shared.endpoints.prefer(1);
    let request = WatchRequest { keys: Keys::One("a".into()), since: Some(LogIndex(3)), previous: false };
    for _ in 0..20 {
        assert_eq!(
            client.start_watch(request.clone()).await.unwrap().endpoint(),
            Some(second.address.as_str())
        );
    }
}

#[tokio::test]
async fn a_watch_does_not_occupy_the_pooled_connection() {
    count_only_idle_time();
    let server =
        MockServer::start(|n, _| if n == 0 { done() } else { Reaction::Respond(200, "", change!(5)) }).await;
    let client = client(&[&server.address], 5000);
    client.store().set("a", json("1")).await.unwrap();
    let request = WatchRequest { keys: Keys::One("a".into()), since: None, previous: false };
    let _watcher = client.start_watch(request).await.unwrap();
    assert!(client.shared.endpoints.given[0].pools.current().is_connected());
}

#[tokio::test]
async fn each_watch_has_its_own_connection_to_a_node_that_cannot_share_one() {
    count_only_idle_time();
    let server = MockServer::start(|_, _| Reaction::Respond(200, "", change!(5))).await;
    let client = client(&[&server.address], 30_000);
    let request = WatchRequest { keys: Keys::One("a".into()), since: None, previous: false };
    let watchers = futures_util::future::join_all((0..5).map(|_| client.start_watch(request.clone()))).await;
    for watcher in watchers {
        assert_eq!(watcher.unwrap().next().await.unwrap().revision.0, 5);
    }
    assert_eq!((server.seen().len(), server.uncounted.lock().len()), (5, 1));
}

#[tokio::test]
async fn a_watch_ends_with_a_reset() {
    count_only_idle_time();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = client(&[&listener.local_addr().unwrap().to_string()], 5000);
    let serve = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        read_request(&mut stream).await.unwrap();
        stream.write_all(concat!("HTTP/1.1 200 OK\r\n\r\n", change!(5)).as_bytes()).await.unwrap();
        stream
    };
    let request = WatchRequest { keys: Keys::One("a".into()), since: None, previous: false };
    let (watcher, mut stream) = tokio::join!(client.start_watch(request), serve);
    drop(watcher.unwrap());
    assert_eq!(stream.read_u8().await.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
}

#[test]
fn a_blocking_watcher_of_idle_keys_resumes_from_the_latest_revision() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = runtime.block_on(MockServer::start(|n, _| match n {
        0 => Reaction::Respond(200, "", "event: progress\ndata: {\"revision\":3}\n\n"),
        1 => Reaction::Respond(200, "", concat!(change!(5), "event: progress\ndata: {\"revision\":9}\n\n")),
        _ => Reaction::Hang,
    }));
    let endpoints = vec![server.address.clone()];
    let client =
        blocking::Client::new(ClientConfig { endpoints, timeout: TIMEOUT, ..ClientConfig::default() })
            .unwrap();
    let request = WatchRequest { keys: Keys::One("a".into()), since: None, previous: false };
    let watcher = client.store().watch_with(request).unwrap();
    assert_eq!(watcher.revision().0, 3);
    let soon = blocking::Call { timeout: Some(Duration::from_millis(500)), ..blocking::Call::default() };
    assert_eq!(watcher.next(blocking::Call::default()).unwrap().unwrap().revision.0, 5);
    assert_eq!(watcher.revision().0, 5);
    assert_eq!(watcher.next(soon).unwrap(), None);
    assert_eq!(watcher.revision().0, 9);
}

#[tokio::test]
async fn a_watch_whose_calls_are_cancelled_leaves_a_silent_node() {
    count_only_idle_time();
    const FIRST_CHUNK: &str = "26\r\nevent: progress\ndata: {\"revision\":3}\n\n\r\n";
    let tick = Duration::from_millis(20);
    let server = MockServer::start(move |n, _| match n {
        0 => Reaction::Respond(200, "Transfer-Encoding: chunked\r\n", FIRST_CHUNK),
        _ => Reaction::Late(5 * tick, (200, "", change!(5))),
    })
    .await;
    let config = ClientConfig { endpoints: vec![server.address.clone()], ..ClientConfig::default() };
    let client = Client::new(config).unwrap().with_timeout(Duration::MAX);
    let request = WatchRequest { keys: Keys::all(), since: None, previous: false };
    let mut watcher = client.start_watch(request).await.unwrap();
    let began = Instant::now();
    while tokio::time::timeout(tick, watcher.next()).await.is_err() {
        assert!(began.elapsed() < Duration::from_secs(30), "the watch stays on the silent node");
    }
    assert!(began.elapsed() > raft_common::api::protocol::WATCH_HEARTBEAT_INTERVAL);
    assert_eq!((watcher.revision().0, server.seen().len()), (5, 2));
}

#[tokio::test]
async fn later_watches_avoid_a_hung_node() {
    count_only_idle_time();
    let hung = MockServer::start(|_, _| Reaction::Hang).await;
    let healthy = MockServer::start(|_, _| Reaction::Respond(200, "", change!(5))).await;
    let client = client(&[&hung.address, &healthy.address], 5000);
    let request = WatchRequest { keys: Keys::One("a".into()), since: Some(LogIndex(3)), previous: false };
    for _ in 0..3 {
        client.shared.endpoints.prefer(0);
        client.start_watch(request.clone()).await.unwrap();
    }
    assert_eq!((hung.seen().len(), healthy.seen().len()), (1, 3));
}

#[tokio::test]
async fn an_observer_reports_the_same_leader_again_after_an_outage() {
    count_only_idle_time();
    let is_down = Arc::new(Mutex::new(false));
    let shared = Arc::clone(&is_down);
    let server = MockServer::start(move |_, seen| match *shared.lock() {
        true => Reaction::Respond(503, "", NO_LEADER),
        false if seen.line.starts_with("GET /api/watch") => Reaction::Hang,
        false => Reaction::Respond(
            200,
            "",
            r#"{"items":[{"key":"e/7","value":1,"revision":3,"created":3,"version":1,"lease":7}],
                "count":1,"more":false,"revision":3}"#,
        ),
    })
    .await;
    let mut observer = client(&[&server.address], 500).store().observe_election("e");
    let leader = observer.next().await.unwrap().unwrap();
    assert!(leader.is_some());
    *is_down.lock() = true;
    assert!(observer.next().await.unwrap().unwrap_err().is_retryable());
    *is_down.lock() = false;
    assert_eq!(observer.next().await.unwrap(), Ok(leader));
}
