//! `raft-server demo consistency`: shows linearizable reads, also while the leader is partitioned.

use std::time::{Duration, Instant};

use raft_node::client::{Consistency, Status};
use serde_json::json;

use super::console::{Console, latency_summary, listed, ms, not_observed};
use super::http_request::{self, JsonResponse};
use super::nodes::{DemoCluster, DemoNode};
use super::partition_proxy::PartitionProxies;
use super::status_polling::{Leader, agreement, eventually, status, store};
use super::write_load::{WriteLoad, WriteResults};
use crate::failure::Failure;

/// The number of writes through each server. Each is read through all servers.
const WRITES: u64 = 20;
/// A key whose value differs between the old and the new leader.
const KEY: &str = "balance";
/// Keys that are only sent to the old leader.
const UNACKNOWLEDGED: [&str; 3] = ["cut-off/1", "cut-off/2", "cut-off/3"];

/// Partitions the leader, then heals the partition.
///
/// # Errors
/// When something was not as expected.
pub(super) async fn run(
    nodes: &mut DemoCluster,
    proxies: &PartitionProxies,
    console: &Console,
) -> Result<(), Failure> {
    nodes.start_all()?;
    let leader = agreement(&nodes.all, &[0, 1, 2]).await?;
    console
        .line(&format!("3 servers, each a process of its own, with their logs in {}.", nodes.directory()))?;
    console.line(
        "They reach each other through proxies in this process, which can simulate a broken network.",
    )?;
    let name = &nodes.all[leader.node].name;
    console.line(&format!("{name} is the leader of term {}; the others are its followers.", leader.term))?;
    console.dashboards(&nodes.all)?;
    console.pause().await?;
    linearizable(&nodes.all, console).await?;
    console.pause().await?;
    let cut = isolate(&nodes.all, proxies, console).await?;
    console.pause().await?;
    healed(&nodes.all, proxies, console, &cut).await
}

/// Shows that each write through one server can be read through all others at once.
async fn linearizable(nodes: &[DemoNode], console: &Console) -> Result<(), Failure> {
    console.title("1. Reads are linearizable: every server returns an acknowledged write at once")?;
    for DemoNode { name, client, .. } in nodes {
        let mut sets = Vec::new();
        let mut gets = Vec::new();
        for value in 0..WRITES {
            let key = format!("through/{name}");
            let json = value.to_string();
            let began = Instant::now();
            client.store().set(&key, value).await?;
            sets.push(began.elapsed());
            for reader in nodes {
                let began = Instant::now();
                expect_value(reader, &key, &json).await?;
                gets.push(began.elapsed());
            }
        }
        console.line(&format!("   set through {name}: {WRITES} times, {}", latency_summary(&sets)))?;
        console.line(&format!(
            "   read through each: all {} current, {}",
            gets.len(),
            latency_summary(&gets)
        ))?;
    }
    Ok(())
}

/// Checks that a linearizable read through a server returns this JSON.
async fn expect_value(reader: &DemoNode, key: &str, json: &str) -> Result<(), Failure> {
    let item = reader.client.store().get(key).await?;
    let read = item.map(|item| raft_node::value::to_json(&item.value, Default::default()));
    match read.as_deref().unwrap_or("nothing") {
        read if read == json => Ok(()),
        read => Err(not_observed(format!("{key} = {json} read through {}: it gave {read}", reader.name))),
    }
}

/// The state at the end of the partition.
struct PartitionOutcome {
    old: Leader,
    /// The last status of the old leader.
    view: Status,
    /// The writes through the other servers.
    results: WriteResults,
}

async fn isolate(
    nodes: &[DemoNode],
    proxies: &PartitionProxies,
    console: &Console,
) -> Result<PartitionOutcome, Failure> {
    nodes[0].client.store().set(KEY, 100).await?;
    let old = agreement(nodes, &[0, 1, 2]).await?;
    let majority: Vec<usize> = (0..nodes.len()).filter(|n| *n != old.node).collect();
    let isolated = &nodes[old.node];
    let first = &nodes[majority[0]];
    let second = &nodes[majority[1]];
    let others = listed(&[&first.name, &second.name]);
    console.title(&format!("2. The leader, {}, is partitioned from {others}", isolated.name))?;
    console.line(&format!(
        "   {KEY} is 100. Nothing passes any more between {} and the others, though",
        isolated.name
    ))?;
    console.line("   connections stay open. Its process runs, and clients still reach it:\n")?;

    let began = Instant::now();
    proxies.isolate(old.node);
    let responses = tokio::join!(
        http_request::set(isolated, KEY, 200),
        http_request::set(isolated, UNACKNOWLEDGED[0], 1),
        http_request::set(isolated, UNACKNOWLEDGED[1], 2),
        http_request::set(isolated, UNACKNOWLEDGED[2], 3),
        http_request::get(isolated, KEY, "linearizable"),
        http_request::get(isolated, KEY, "stale"),
        first_write(nodes, &majority, began),
    );
    let (set, other, another, third, get, stale, gap) = responses;
    let unacknowledged = [refused(set?)?, refused(other?)?, refused(another?)?, refused(third?)?];
    print_response(console, &format!("set {KEY} = 200"), &unacknowledged[0])?;
    print_response(console, &format!("get {KEY}"), &refused(get?)?)?;
    stale_is(console, &stale?, 100)?;
    let (gap, results) = gap?;

    let new = agreement(nodes, &majority).await?;
    if new.term <= old.term {
        return Err(not_observed(format!("a term after {}: {}", old.term, new.term)));
    }
    console.line(&format!(
        "\n   {others} are a majority. They elected {} leader of term {}. Their first write was\n   \
         acknowledged {} after the partition; {} were in all.\n",
        nodes[new.node].name,
        new.term,
        ms(gap),
        results.acknowledged.len()
    ))?;
    majority_continues(console, isolated, first, second).await?;
    let view = wait_for_uncommitted_entries(nodes, old).await?;
    console.line(&format!(
        "\n   {}'s log has {} entries of term {} that it cannot commit, because it has no majority.",
        isolated.name,
        view.last_log_index - view.commit_index,
        view.last_log_term
    ))?;
    Ok(PartitionOutcome { old, view, results })
}

/// Writes through the majority. Returns how long after the partition began the first write was acknowledged.
async fn first_write(
    nodes: &[DemoNode],
    majority: &[usize],
    began: Instant,
) -> Result<(Duration, WriteResults), Failure> {
    let mut writers = WriteLoad::start(majority.iter().map(|n| &nodes[*n]));
    let first = writers.first_after(began).await?;
    Ok((first - began, writers.finish().await))
}

/// Shows that the majority has the new value. The old leader has the old one, and returns it only for stale
/// reads.
async fn majority_continues(
    console: &Console,
    isolated: &DemoNode,
    first: &DemoNode,
    second: &DemoNode,
) -> Result<(), Failure> {
    first.client.store().set(KEY, 300).await?;
    console.line(&format!("   set {KEY} = 300 through {}: acknowledged", first.name))?;
    for node in [first, second] {
        expect_value(node, KEY, "300").await?;
        console.line(&format!("   get {KEY} through {}: 300", node.name))?;
    }
    console.line(&format!("\n   {}, still partitioned, meanwhile:\n", isolated.name))?;
    let get = http_request::get(isolated, KEY, "linearizable").await;
    print_response(console, &format!("get {KEY}"), &refused(get?)?)?;
    stale_is(console, &http_request::get(isolated, KEY, "stale").await?, 100)
}

/// Checks that the old leader refused a request, with one of the two statuses that acknowledge nothing: it
/// has no leader, or did not finish the request in time.
fn refused(response: JsonResponse) -> Result<JsonResponse, Failure> {
    let JsonResponse { status, body } = &response;
    match status {
        503 | 504 => Ok(response),
        _ => Err(not_observed(format!(
            "503 or 504 from the server that is partitioned: it answered {status} {body}"
        ))),
    }
}

fn print_response(console: &Console, what: &str, response: &JsonResponse) -> Result<(), Failure> {
    console.line(&format!("   {what:<31} {}", response.brief()))?;
    for line in wrapped(response.body["detail"].as_str().unwrap_or_default(), 60) {
        console.line(&format!("   {:<31} > {line}", ""))?;
    }
    Ok(())
}

fn stale_is(console: &Console, response: &JsonResponse, value: u64) -> Result<(), Failure> {
    if response.status != 200 || response.body["value"] != json!(value) {
        return Err(not_observed(format!("a stale read of {value}: {} {}", response.status, response.body)));
    }
    let what = format!("get {KEY}?consistency=stale");
    console.line(&format!("   {what:<31} 200: {value}, which may be old, as in every stale read"))
}

/// Returns the old leader's status once it has entries that it cannot commit.
async fn wait_for_uncommitted_entries(nodes: &[DemoNode], old: Leader) -> Result<Status, Failure> {
    let what = format!("entries of term {} that {} cannot commit", old.term, nodes[old.node].name);
    eventually(&what, async || {
        let view = status(&nodes[old.node]).await?;
        (view.last_log_term == old.term && view.last_log_index > view.commit_index).then_some(view)
    })
    .await
}

async fn healed(
    nodes: &[DemoNode],
    proxies: &PartitionProxies,
    console: &Console,
    cut: &PartitionOutcome,
) -> Result<(), Failure> {
    let isolated = &nodes[cut.old.node].name;
    console.title("3. The network is healed")?;
    let began = Instant::now();
    proxies.heal();
    let leader = agreement(nodes, &[0, 1, 2]).await?;
    let follows = began.elapsed();
    if leader.node == cut.old.node {
        return Err(not_observed(format!("{isolated} follows: it leads again, in term {}", leader.term)));
    }
    console.line(&format!(
        "   {isolated} sees term {}, which is higher than its own: it follows {}, {} later (paper §5.1).",
        leader.term,
        nodes[leader.node].name,
        ms(follows)
    ))?;
    let revived = nodes[0].client.store().set("after/healing", true).await?.revision.0;
    let what = "the same log and store on all three servers";
    eventually(what, async || {
        let mut ends = Vec::new();
        for node in nodes {
            let view = status(node).await?;
            ends.push((view.last_log_index, view.last_log_term, view.last_applied));
        }
        let same = ends.iter().all(|end| *end == ends[0] && end.0 == end.2 && end.0 >= revived);
        same.then_some(())
    })
    .await?;
    console.line(&format!(
        "   Its log agrees with the leader's again, {} after the healing: the {} entries of term {} that\n   \
         it could not commit are replaced (paper §5.3). They were never acknowledged.",
        ms(began.elapsed()),
        cut.view.last_log_index - cut.view.commit_index,
        cut.old.term
    ))?;
    compare(nodes, console, &cut.results).await
}

/// Compares the stores of all servers, key by key.
async fn compare(nodes: &[DemoNode], console: &Console, results: &WriteResults) -> Result<(), Failure> {
    let first = store(&nodes[0].client, Consistency::Stale, "").await?;
    for node in nodes {
        // A stale read returns the data of this server.
        let own = store(&node.client, Consistency::Stale, "").await?;
        let differs = own.iter().find(|(key, value)| first.get(*key) != Some(*value)).map(|(key, _)| key);
        if let Some(key) = differs.or_else(|| first.keys().find(|key| !own.contains_key(*key))) {
            return Err(not_observed(format!("the same {key} on {} and {}", nodes[0].name, node.name)));
        }
        if let Some(key) = results.acknowledged.iter().find(|key| !own.contains_key(*key)) {
            return Err(not_observed(format!("the acknowledged write of {key} on {}", node.name)));
        }
        if let Some(key) = UNACKNOWLEDGED.iter().find(|key| own.contains_key(**key)) {
            return Err(not_observed(format!("{key}, which no majority had, gone from {}", node.name)));
        }
        if own.get(KEY).map(String::as_str) != Some("300") {
            return Err(not_observed(format!("{KEY} = 300 on {}: {:?}", node.name, own.get(KEY))));
        }
        console.line(&format!("   {} holds {} keys; {KEY} is 300", node.name, own.len()))?;
    }
    console.line("   Key by key, all three stores are the same.")
}

/// Breaks a text into lines between words.
fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= width => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_wrap_between_words() {
        assert_eq!(wrapped("one two three", 7), ["one two", "three"]);
        assert_eq!(wrapped("seventeen", 3), ["seventeen"]);
        assert_eq!(wrapped("", 3), [""; 0]);
    }

    #[test]
    fn only_the_two_statuses_acknowledge_nothing() {
        let response = |status| JsonResponse { status, body: json!({ "code": "x" }) };
        assert_eq!(refused(response(503)).unwrap().brief(), "503 x");
        assert!(refused(response(504)).is_ok());
        for status in [200, 400, 429, 500] {
            assert!(refused(response(status)).is_err(), "{status}");
        }
    }
}
