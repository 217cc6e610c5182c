//! Requests that a node may hold.

use super::*;
use crate::FailureReason;
use crate::store::Revision;

fn parameter(request: &ReceivedRequest, name: &str) -> u64 {
    let value = request.line.split(['?', '&', ' ']).find_map(|part| part.strip_prefix(name));
    value.unwrap().parse().unwrap()
}

#[tokio::test]
async fn a_failover_gets_the_rest_of_the_wait_and_the_whole_timeout() {
    count_only_idle_time();
    let stops = MockServer::start(|_, _| Reaction::Late(Duration::from_secs(20), (503, "", NO_LEADER))).await;
    let other = MockServer::start(|_, _| Reaction::Respond(200, "", r#"{"revision":9}"#)).await;
    let store = client(&[&stops.address, &other.address], 4000).store();
    let revision = store.changes(Some("bank"), Some(Revision(7)), Duration::from_secs(30)).await;
    assert_eq!(revision, Ok(Revision(9)));
    let [second] = &other.seen()[..] else { panic!("a node that holds a request is not hedged") };
    assert!(second.line.starts_with("GET /api/changes?on=bank&after=7&"), "{}", second.line);
    assert_matches!(parameter(second, "wait_ms="), 9000..=10_000);
    assert!(parameter(second, "timeout_ms=") > 1000, "{}", second.line);
}

#[tokio::test]
async fn a_node_without_the_endpoint_is_told_by_the_reason() {
    let old =
        MockServer::start(|_, _| Reaction::Respond(404, "", problem!("not_found", "no such path"))).await;
    let store = client(&[&old.address], 30_000).store();
    let failure = store.changes(None, None, Duration::from_secs(5)).await.unwrap_err();
    assert_eq!(failure.reason, Some(FailureReason::ClusterVersionTooLow));
}
