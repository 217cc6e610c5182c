use tokio::time::{sleep, timeout};

use super::*;

#[tokio::test]
async fn a_write_that_waits_for_a_leader_is_not_sent_once_its_future_is_dropped() {
    let mut nodes = testing::start(3, Counter::default).await.unwrap();
    let store = nodes[0].store();
    store.set("opens the session", "v").await.unwrap();
    nodes.crash(1).await;
    nodes.crash(2).await;
    while nodes[0].node().leader().leader_id.is_some() {
        sleep(Duration::from_millis(5)).await;
    }
    timeout(Duration::from_millis(200), store.set("abandoned", "v")).await.unwrap_err();
    // It follows the abandoned write in the node's queue.
    let (awaited, restarted) = tokio::join!(store.set("awaited", "v"), nodes.restart(1));
    restarted.unwrap();
    awaited.unwrap();
    assert!(store.get("abandoned").await.unwrap().is_none());
}
