//! store.rs: a tour of the typed store, on the cluster on 127.0.0.1, ports 12000 to 12002.
use std::time::Duration;

use raft_client::lock::LockOptions;
use raft_client::queue::QueueOptions;
use raft_client::store::{
    Compare, Json, KeyValueExt, Op, OperationResult, SetOptions, Store, Txn, ValueExt, prefix,
};
use raft_client::{Client, ClientConfig, Failure, FailureCode};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let store: Store = Client::new(ClientConfig::default())?.store();
    tour(&store).await?;
    if std::env::args().any(|argument| argument == "--follow") {
        tokio::try_join!(follow_workers(&store), campaign(&store), follow_leader(&store))?;
    }
    Ok(store.release_all().await?)
}

pub(crate) async fn tour(store: &Store) -> Result<(), Failure> {
    let written = store.set("ports", Json([80, 443])).await?;
    let unchanged = SetOptions::default().if_revision(written.revision);
    match store.set_with("ports", Json([443]), unchanged).await {
        Ok(_) => assert_eq!(store.get_json("ports").await?, Some(vec![443])),
        Err(failure) if failure.code == FailureCode::ConditionFailed => println!("another writer was first"),
        Err(failure) => return Err(failure),
    }

    let sign_up = Txn::new()
        .when(Compare::absent("users/ann"))
        .then(Op::set("users/ann", "Ann"))
        .then(Op::increment("user_count", 1))
        .otherwise(Op::get("users/ann"));
    let response = store.txn(sign_up).await?;
    if let [OperationResult::Got(page)] = &response.results[..] {
        println!("taken by {}", page.items[0].decode::<String>()?);
    }

    let lease = store.lease(Duration::from_secs(10)).await?;
    store.set_with("workers/a", "10.0.0.7:80", SetOptions::default().lease(lease.id())).await?;

    let workers = store.range(prefix("workers/")).await?;
    for worker in &workers.items {
        println!("{} is at {}", worker.key_str(), worker.decode::<String>()?);
    }
    let mut watch = store.watch_since(prefix("workers/"), workers.revision).await?;
    lease.release().await?;
    if let Some(event) = watch.next().await {
        for change in event?.changes {
            println!("{} was {}", change.now.key_str(), if change.deleted { "deleted" } else { "set" });
        }
    }

    let lock = store.lock("locks/report", LockOptions::default()).await?;
    let report = tokio::select! {
        report = build_report() => report,
        failure = lock.lost() => return Err(failure),
    };
    store.set_with("report", report, SetOptions::default().when(lock.fence())).await?;
    lock.release().await?;

    let queue = store.queue("mail", QueueOptions::default().max_attempts(Some(3)));
    queue.put("ann@example.com").await?;
    while let Some(job) = queue.claim(Duration::from_secs(1)).await? {
        match send_mail(job.value().decode()?).await {
            Ok(()) => _ = job.ack([Op::increment("mails_sent", 1)]).await?,
            Err(error) => job.release(Some(&error), Some(Duration::from_secs(60))).await?,
        }
    }
    Ok(())
}

pub(crate) async fn follow_workers(store: &Store) -> Result<(), Failure> {
    while let Err(failure) = list_and_watch(store).await {
        if !failure.is_retryable() && failure.code != FailureCode::Compacted {
            return Err(failure); // for example, the embedded node was stopped
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}

async fn list_and_watch(store: &Store) -> Result<(), Failure> {
    let workers = store.range(prefix("workers/")).await?;
    println!("there are {} workers", workers.items.len());
    let mut watch = store.watch_since(prefix("workers/"), workers.revision).await?;
    while let Some(event) = watch.next().await {
        match event {
            Ok(event) => println!("{} workers have changed", event.changes.len()),
            Err(failure) if failure.is_retryable() => eprintln!("the watch will resume: {failure}"),
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}

pub(crate) async fn campaign(store: &Store) -> Result<(), Failure> {
    while let Err(failure) = lead(store).await {
        if !failure.is_retryable() && failure.code != FailureCode::LeaseNotFound {
            return Err(failure);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}

async fn lead(store: &Store) -> Result<(), Failure> {
    let leadership = store.campaign("leaders/mail", "10.0.0.7:80", LockOptions::default()).await?;
    loop {
        store.txn(Txn::new().when(leadership.fence()).then(Op::increment("rounds", 1))).await?;
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs(5)) => {}
            failure = leadership.lost() => return Err(failure),
        }
    }
}

async fn follow_leader(store: &Store) -> Result<(), Failure> {
    let mut leaders = store.observe_election("leaders/mail");
    while let Some(leader) = leaders.next().await {
        match leader {
            Ok(Some(leader)) => println!("the leader is {}", leader.value.decode::<String>()?),
            Ok(None) => println!("there is no leader"),
            Err(failure) => eprintln!("{failure}"),
        }
    }
    Ok(())
}

async fn send_mail(address: String) -> Result<(), String> {
    println!("sending a mail to {address}");
    Ok(())
}

async fn build_report() -> &'static str {
    "all is well"
}
