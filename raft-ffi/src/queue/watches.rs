//! The calls of a queue that have an event for each change. Each function returns why its watch has ended.

use std::time::Duration;

use raft_node::blocking::{Failure, Leadership, WatchRequest};
use raft_node::client::{Client, Status};
use raft_node::core::kv::Changes;
use raft_node::core::types::Term;
use raft_node::node::{Node, RequestError};
use tokio::time::sleep;

use super::events::{EventSender, Outcome, Output};
use super::target::{LeadershipSource, Target};

/// How long a watch pauses after an outage, and between a client's queries for the leader.
const PAUSE: Duration = Duration::from_millis(250);
/// How long a client waits for a node to name the leader.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn follow_keys(target: &Target, request: WatchRequest, reporter: &EventSender) -> Failure {
    let mut source = loop {
        match target.store.watch_raw(request.clone()).await {
            Ok(source) => break source,
            Err(failure) if failure.code.is_outage() => reporter.report(Err(failure)).await,
            Err(failure) => return failure,
        }
        sleep(PAUSE).await;
    };
    let revision = source.revision();
    reporter.report(Ok(Output::Changes(Changes { revision, changes: Vec::new() }))).await;
    loop {
        match source.next().await.expect("it ends only after the errors that return here") {
            Ok(changes) => reporter.report(Ok(Output::Changes(changes))).await,
            Err(failure) if failure.code.is_outage() => {
                reporter.report(Err(failure)).await;
                sleep(PAUSE).await;
            }
            Err(failure) => return failure,
        }
    }
}

pub(super) async fn follow_leadership(target: &Target, reporter: &EventSender) -> Failure {
    match &target.leadership {
        LeadershipSource::Node(node) => follow_node(node, reporter).await,
        LeadershipSource::Client(client) => {
            follow_cluster(&client.with_timeout(STATUS_TIMEOUT), reporter).await
        }
    }
}

async fn follow_node(node: &Node, reporter: &EventSender) -> Failure {
    let mut changes = node.leadership();
    while let Some(leadership) = changes.next().await {
        reporter.report(Ok(Outcome::Leadership(leadership).into())).await;
    }
    node.failure().unwrap_or(RequestError::ShuttingDown).into()
}

async fn follow_cluster(client: &Client, reporter: &EventSender) -> Failure {
    let mut reported: Option<Leadership> = None;
    loop {
        let known = reported.as_ref().map_or(Term(0), |reported| reported.term);
        let now = match ask_for_leader(client, known).await {
            Ok(status) => {
                let leader_id = status.leader_id.and_then(|id| id.parse().ok());
                Leadership { term: Term(status.term), leader_id, is_leader: false }
            }
            Err(failure) if failure.code.is_outage() => Leadership { term: known, ..Leadership::default() },
            Err(failure) => return failure,
        };
        if reported.as_ref() != Some(&now) {
            reported = Some(now.clone());
            reporter.report(Ok(Outcome::Leadership(now).into())).await;
        }
        sleep(PAUSE).await;
    }
}

/// Returns the status of a node that knows a leader of the term `known` or a later one, or else the best.
async fn ask_for_leader(client: &Client, known: Term) -> Result<Status, Failure> {
    let status = client.status().await?;
    if status.leader_id.is_some() && status.term >= known.0 {
        return Ok(status);
    }
    // This node may be partitioned from the others.
    let others = client.status_of_all().await.into_iter().filter_map(|view| view.status.ok());
    let rank = |status: &Status| (status.term, status.leader_id.is_some());
    Ok(others.fold(status, |best, other| if rank(&other) > rank(&best) { other } else { best }))
}
