//! Tests the verdict with made-up statuses.

use super::*;
use crate::client::Peer;

/// A healthy cluster of nodes named 0, 1 and so on. The first one leads.
fn cluster(size: usize) -> Vec<Status> {
    let member = |n: usize| Member { node_id: n.to_string(), role: "voter".into(), ..Member::default() };
    let peer = Peer { reachable: true, state: "replicate".into(), ..Peer::default() };
    let status = |n: usize| Status {
        node_id: n.to_string(),
        state: if n == 0 { "leader" } else { "follower" }.into(),
        term: 2,
        leader_id: Some("0".into()),
        cluster_id: Some("c".into()),
        members: (0..size).map(member).collect(),
        peers: (1..size).filter(|_| n == 0).map(|n| (n.to_string(), peer.clone())).collect(),
        ..Status::default()
    };
    (0..size).map(status).collect()
}

fn report(observer: &mut Status, code: &str, about: usize) {
    // The wording differs from a node's, because nothing may depend on it.
    let subject = "I myself have a problem".to_owned();
    observer.problems.push(Reason {
        code: code.into(),
        node_id: Some(about.to_string()),
        detail: subject.clone(),
        advice: "recover".into(),
        subject,
        predicate: Some(" has a problem".into()),
        ..Reason::default()
    });
}

fn isolate(nodes: &mut [Status], isolated: usize) {
    for other in (0..nodes.len()).filter(|other| *other != isolated) {
        report(&mut nodes[other], "peer_unreachable", isolated);
        report(&mut nodes[isolated], "peer_unreachable", other);
    }
    nodes[isolated].leader_id = None;
    nodes[0].peers.get_mut(&isolated.to_string()).unwrap().reachable = false;
}

fn verdict(nodes: &[Status]) -> (bool, usize) {
    let verdict = Observations::from_iter(nodes).verdict();
    (verdict.has_quorum, verdict.failure_tolerance)
}

fn may_stop(nodes: &[Status], stopped: &[usize]) -> bool {
    let stopped: Vec<String> = stopped.iter().map(ToString::to_string).collect();
    Observations::from_iter(nodes).check_stop(&stopped).is_ok()
}

#[test]
fn the_verdict_is_the_majoritys_in_any_order() {
    for (size, tolerated) in [(1, 0), (2, 0), (3, 1), (4, 1), (5, 2), (7, 3)] {
        for isolated in 0..size {
            let mut nodes = cluster(size);
            (1..=isolated).for_each(|n| isolate(&mut nodes, n));
            let expected = (isolated <= tolerated, tolerated.saturating_sub(isolated));
            assert_eq!(verdict(&nodes[..1]), expected, "the leader alone knows it");
            assert_eq!(verdict(&nodes[size - 1..]), expected, "and so does a follower");
            for _ in 0..size {
                nodes.rotate_left(1);
                assert_eq!(verdict(&nodes), expected);
                assert_eq!(may_stop(&nodes, &[0]), isolated < tolerated);
                let problems = Observations::from_iter(&nodes).problems();
                assert_eq!(problems.is_empty(), isolated == 0);
                assert!(problems.iter().all(|reason| reason.advice != "recover"), "all nodes are running");
            }
        }
    }
}

#[test]
fn a_deposed_leader_and_the_leader_of_another_cluster_do_not_count() {
    for (term, cluster_id) in [(1, "c"), (9, "other")] {
        let mut nodes = cluster(3);
        nodes[2].state = "leader".into();
        nodes[2].leader_id = Some("2".into());
        (nodes[2].term, nodes[2].cluster_id) = (term, Some(cluster_id.into()));
        assert_eq!(Observations::from_iter(&nodes).verdict().leader_id.as_deref(), Some("0"));
    }
    let mut nodes = cluster(3);
    (nodes[0].state, nodes[0].leader_id) = ("follower".into(), None);
    assert_eq!(verdict(&nodes), (false, 0));
    assert_eq!(verdict(&[]), (false, 0));
}

#[test]
fn a_voters_own_problems_reduce_the_tolerance() {
    for (code, tolerance) in [("disk_full", 0), ("disk_hung", 0), ("stopping", 0), ("link_slow", 1)] {
        let mut nodes = cluster(3);
        report(&mut nodes[2], code, 2);
        assert_eq!(verdict(&nodes), (true, tolerance), "{code}");
        assert_eq!((may_stop(&nodes, &[1]), may_stop(&nodes, &[2])), (tolerance > 0, true), "{code}");
        assert_eq!(Observations::from_iter(&nodes).problems()[0].detail, "2 has a problem");
    }
}

#[test]
fn a_stop_needs_a_connected_quorum_and_a_stable_membership() {
    assert!(may_stop(&cluster(5), &[0, 1, 1]) && !may_stop(&cluster(5), &[0, 1, 2]));
    assert!(!may_stop(&cluster(5)[1..], &[1]), "only the leader knows who is up to date");
    assert!(!may_stop(&cluster(3)[..2], &[1]), "a voter that does not respond may be hung or draining");
    assert!(may_stop(&cluster(3)[..2], &[2]) && may_stop(&cluster(5)[..4], &[1]));
    let mut nodes = cluster(3);
    report(&mut nodes[1], "peer_unreachable", 2);
    report(&mut nodes[2], "peer_unreachable", 1);
    assert!(!may_stop(&nodes, &[0]) && may_stop(&nodes, &[1]));
    let mut nodes = cluster(4);
    nodes[0].members[3].role = "learner".into();
    assert!(may_stop(&nodes, &[1, 3]));
    report(&mut nodes[0], "catching_up", 3);
    assert!(!may_stop(&nodes, &[1]) && may_stop(&nodes, &[3]));
}

#[test]
fn a_problem_is_merged_across_nodes_but_not_within_one() {
    let mut nodes = cluster(3);
    for (observer, detail) in [(0, "keys"), (0, "bytes"), (1, "keys, too")] {
        let reason = Reason { code: "near_limit".into(), detail: detail.into(), ..Reason::default() };
        nodes[observer].problems.push(reason);
    }
    assert_eq!(Observations::from_iter(&nodes).problems(), nodes[0].problems);
}

#[test]
fn only_members_with_an_older_release_are_reported_as_mixed() {
    let details = |releases: [&str; 3]| {
        let mut nodes = cluster(3);
        for (node, release) in nodes.iter_mut().zip(releases) {
            node.version = release.into();
        }
        nodes.push(Status { version: "9.0.0".into(), cluster_id: Some("other".into()), ..nodes[1].clone() });
        let problems = Observations::from_iter(&nodes).problems();
        problems.into_iter().map(|reason| format!("{}: {}", reason.code, reason.detail)).collect::<Vec<_>>()
    };
    assert_eq!(details(["0.6.0"; 3]), [""; 0]);
    assert_eq!(
        details(["0.9.0", "0.10.0", "0.9.1"]),
        ["mixed_releases: 1 runs release 0.10.0, but 0 runs 0.9.0, 2 runs 0.9.1"]
    );
}

#[test]
fn a_member_is_dead_only_if_the_leader_says_so_and_it_does_not_respond() {
    let is_running = |nodes: &[Status], id| Observations::from_iter(nodes).is_member_running(id);
    let mut nodes = cluster(3);
    assert_eq!(["0", "2"].map(|id| is_running(&nodes[..1], id)), [Some(true); 2]);
    assert_eq!(is_running(&nodes[1..], "0"), None);
    isolate(&mut nodes, 2);
    assert_eq!((is_running(&nodes, "2"), is_running(&nodes[..2], "2")), (Some(true), Some(false)));
    let failed = Status { failed: Some("its disk has failed".into()), ..nodes[2].clone() };
    let successor = Status { node_id: "2".into(), ..Status::default() };
    for namesake in [failed, successor] {
        nodes[2] = namesake;
        assert_eq!(is_running(&nodes, "2"), Some(false));
    }
}
