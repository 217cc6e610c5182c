//! Linearizable reads that begin at the follower on the client's host.

use super::*;

const ROUND_TRIP: Duration = Duration::from_millis(200);

/// Three nodes, and a client that has discovered them. The leader is its last endpoint.
struct Hosts {
    own: MockServer,
    third: MockServer,
    leader: MockServer,
    client: Client,
}

fn after_round_trips(count: u32) -> Reaction {
    Reaction::Late(ROUND_TRIP * count, (200, "Raft-Revision: 5\r\n", "1"))
}

fn is_read(request: &ReceivedRequest) -> bool {
    request.line.starts_with("GET /api/raw/")
}

impl Hosts {
    async fn start(own: fn() -> Reaction, timeout_millis: u64) -> Hosts {
        count_only_idle_time();
        let remote = |_: usize, request: &ReceivedRequest| match is_read(request) {
            true => after_round_trips(2),
            false => done(),
        };
        let own = MockServer::start(move |_, _| own()).await;
        let (third, leader) = (MockServer::start(remote).await, MockServer::start(remote).await);
        let client = client(&[&own.address, &third.address, &leader.address], timeout_millis);
        client.mark_first_endpoint_local();
        let endpoints = &client.shared.endpoints;
        endpoints.prefer(2);
        let local = endpoints.local.get().unwrap();
        let status = Status { state: "follower".into(), leader_id: Some("c".into()), ..Status::default() };
        local.record_status(Some(&status));
        local.record_round_trip(ROUND_TRIP);
        Hosts { own, third, leader, client }
    }

    /// How many reads the own node, the third one and the leader have received.
    fn reads(&self) -> [usize; 3] {
        [&self.own, &self.third, &self.leader].map(|node| node.seen().into_iter().filter(is_read).count())
    }
}

#[tokio::test]
async fn a_read_that_takes_one_round_trip_is_not_hedged() {
    let hosts = Hosts::start(|| after_round_trips(1), 5000).await;
    hosts.client.store().get("k").await.unwrap();
    assert_eq!(hosts.reads(), [1, 0, 0]);
}

#[tokio::test]
async fn a_late_read_is_hedged_at_the_leader() {
    let hosts = Hosts::start(|| Reaction::Hang, 5000).await;
    hosts.client.store().get("k").await.unwrap();
    assert_eq!(hosts.reads(), [1, 0, 1]);
}

#[tokio::test]
async fn a_follower_is_bypassed_after_a_timeout() {
    let hosts = Hosts::start(|| Reaction::Hang, 600).await;
    hosts.client.store().get("k").await.unwrap_err();
    hosts.client.store().get("k").await.unwrap();
    assert_eq!(hosts.reads()[0], 1);
}

#[tokio::test]
async fn a_follower_is_bypassed_after_a_cancelled_read() {
    let hosts = Hosts::start(|| Reaction::Hang, 5000).await;
    tokio::time::timeout(Duration::from_millis(100), hosts.client.store().get("k")).await.unwrap_err();
    hosts.client.store().get("k").await.unwrap();
    assert_eq!(hosts.reads()[0], 1);
}

#[tokio::test]
async fn a_follower_is_bypassed_if_it_is_slower_than_the_leader() {
    let hosts = Hosts::start(|| after_round_trips(3), 5000).await;
    hosts.client.store().get("k").await.unwrap();
    let local = hosts.client.shared.endpoints.local.get().unwrap();
    assert!(!local.serves(&ApiRequest::report("/api/raw/k")));
}
