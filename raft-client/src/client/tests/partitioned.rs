//! Endpoints that respond, but have no leader.

use super::*;

fn is_health_check(request: &ReceivedRequest) -> bool {
    request.line.starts_with("GET /health")
}

/// Holds every request, as a node does while it waits for a leader.
fn partitioned(_: usize, request: &ReceivedRequest) -> Reaction {
    if is_health_check(request) { Reaction::Respond(503, "", NO_LEADER) } else { Reaction::Hang }
}

fn healthy(_: usize, request: &ReceivedRequest) -> Reaction {
    match request.line.starts_with("GET /api/watch") {
        true => Reaction::Respond(200, "", "event: progress\ndata: {\"revision\":3}\n\n"),
        false => Reaction::Respond(200, "Raft-Revision: 7\r\n", DONE),
    }
}

/// A write, a read, a request that cannot be hedged, a download and a watch, each from a new client.
async fn assert_calls_are_fast(endpoints: &[&str]) {
    let client = || client(endpoints, 60_000);
    let began = Instant::now();
    client().store().set("k", json("1")).await.unwrap();
    client().store().get("k").await.unwrap();
    client().transfer(None).await.unwrap();
    client().download(&ApiRequest::report("/api/backup"), "/health").await.unwrap();
    client()
        .start_watch(WatchRequest { keys: Keys::One("k".into()), since: None, previous: false })
        .await
        .unwrap();
    assert!(began.elapsed() < Duration::from_secs(8), "{:?}", began.elapsed());
}

#[tokio::test]
async fn leaderless_endpoints_cause_failover_with_any_timeout() {
    count_only_idle_time();
    let first = MockServer::start(partitioned).await;
    let second = MockServer::start(partitioned).await;
    let good = MockServer::start(healthy).await;
    assert_calls_are_fast(&[&first.address, &good.address]).await;
    assert_calls_are_fast(&[&first.address, &second.address, &good.address]).await;
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs 127.0.0.2")]
async fn a_leaderless_address_causes_failover_to_the_next_address_of_the_name() {
    count_only_idle_time();
    let holds = MockServer::start(partitioned).await;
    let refuses = MockServer::start(|_, _| Reaction::Respond(503, "", NO_LEADER)).await;
    for first in [holds, refuses] {
        let port = first.address.rsplit_once(':').unwrap().1;
        let listener = TcpListener::bind(format!("127.0.0.2:{port}")).await.unwrap();
        let _good = MockServer::start_at(listener, healthy).await;
        assert_calls_are_fast(&[&format!("127.0.0.1.and.127.0.0.2:{port}")]).await;
    }
}

#[tokio::test]
async fn behind_a_tcp_load_balancer_the_client_reconnects_after_no_leader() {
    count_only_idle_time();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let mut backend: Arc<Script> = Arc::new(|_, _| Reaction::Respond(503, "", NO_LEADER));
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(follow(stream, backend, Arc::default(), Arc::default()));
            backend = Arc::new(healthy);
        }
    });
    assert!(client(&[&address], 20_000).store().get("k").await.unwrap().is_some());
}

#[tokio::test]
async fn a_short_election_causes_no_hedged_request() {
    count_only_idle_time();
    let electing = MockServer::start(|n, request| match (n, is_health_check(request)) {
        (1, true) => Reaction::Respond(503, "", NO_LEADER),
        (_, true) => done(),
        (_, false) => Reaction::Late(Duration::from_millis(600), (200, "", DONE)),
    })
    .await;
    let other = MockServer::start(healthy).await;
    client(&[&electing.address, &other.address], 5000).store().set("k", json("1")).await.unwrap();
    assert!(electing.seen().iter().any(is_health_check));
    assert!(other.seen().is_empty());
}
