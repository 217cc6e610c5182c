use std::pin::pin;

use serde_json::json;

use super::{SingleNodeBackend, done, message, poll};
use crate::Error;
use crate::calls::*;
use crate::messages::*;

fn with_leases() -> SingleNodeBackend {
    let node = SingleNodeBackend::new();
    for id in [10, 11, -12] {
        done(lease_grant(&node, LeaseGrantRequest { ttl: 60, id })).unwrap();
    }
    node
}

fn contender(lease: i64) -> LockRequest {
    LockRequest { name: "l".into(), lease }
}

#[test]
fn a_lock_goes_to_its_contenders_in_order() {
    let node = with_leases();
    let first = done(lock(&node, contender(11))).unwrap();
    assert_eq!(first.key, "l/b");
    assert_eq!(done(lock(&node, contender(11))).unwrap().key, "l/b", "the owner may ask again");
    let mut second = pin!(lock(&node, contender(10)));
    let mut third = pin!(lock(&node, contender(-12)));
    assert_eq!((poll(second.as_mut()), poll(third.as_mut())), (None, None));
    done(lease_revoke(&node, LeaseRevokeRequest { id: 10 })).unwrap();
    assert_eq!(poll(third.as_mut()), None, "the first one still has the lock");
    done(unlock(&node, UnlockRequest { key: first.key })).unwrap();
    assert_eq!(poll(second), Some(Err(Error::SESSION_EXPIRED)));
    assert_eq!(poll(third).unwrap().unwrap().key, "l/-c");
    assert_eq!(done(lock(&node, contender(99))), Err(Error::LEASE_NOT_FOUND));
}

#[test]
fn a_contender_that_has_gone_leaves_no_key() {
    let node = with_leases();
    done(lock(&node, contender(0))).unwrap();
    let mut waiting = pin!(lock(&node, contender(10)));
    assert_eq!(poll(waiting.as_mut()), None);
    let count = || done(range(&node, message(json!({"key": "l/a"})))).unwrap().count;
    assert_eq!(count(), 1);
    node.state.lock().unwrap().is_canceled = true;
    assert_eq!((poll(waiting), count()), (Some(Err(Error::CANCELED)), 0));
}

/// A client that retries at another node has two calls with one lease. Either of them may arrive first.
#[test]
fn an_abandoned_call_does_not_delete_the_key_of_its_retry() {
    for abandoned in [0, 1] {
        let node = with_leases();
        let holder = done(lock(&node, contender(11))).unwrap();
        let mut calls = [10, 10].map(|lease| Box::pin(lock(&node, contender(lease))));
        assert!(calls.iter_mut().all(|call| poll(call.as_mut()).is_none()));
        done(unlock(&node, UnlockRequest { key: holder.key })).unwrap();
        assert_eq!(poll(calls[1 - abandoned].as_mut()).unwrap().unwrap().key, "l/a");
        node.state.lock().unwrap().is_canceled = true;
        assert_eq!(poll(calls[abandoned].as_mut()), Some(Err(Error::CANCELED)));
        assert_eq!(done(range(&node, message(json!({"key": "l/a"})))).unwrap().count, 1);
    }
}

#[test]
fn a_key_is_deleted_once_its_retry_is_abandoned_too() {
    let node = with_leases();
    done(lock(&node, contender(11))).unwrap();
    let mut calls = [10, 10].map(|lease| Box::pin(lock(&node, contender(lease))));
    assert!(calls.iter_mut().all(|call| poll(call.as_mut()).is_none()));
    node.state.lock().unwrap().is_canceled = true;
    for (call, keys) in calls.iter_mut().zip([1, 0]) {
        assert_eq!(poll(call.as_mut()), Some(Err(Error::CANCELED)));
        assert_eq!(done(range(&node, message(json!({"key": "l/a"})))).unwrap().count, keys);
    }
}

#[test]
fn an_observer_sees_each_value_and_each_leader() {
    let node = with_leases();
    let name = || LeaderRequest { name: "e".into() };
    let run_for_leader = |lease, value: &'static str| {
        campaign(&node, CampaignRequest { name: "e".into(), lease, value: value.into() })
    };
    assert_eq!(done(leader(&node, name())), Err(Error::ELECTION_NO_LEADER));
    let mut observer = ElectionObserver::new(name());
    let mut seen = || poll(pin!(observer.next(&node))).map(|next| next.unwrap().kv.unwrap().value);
    assert_eq!(seen(), None);
    let first = done(run_for_leader(10, "one")).unwrap().leader;
    assert_eq!((seen(), seen()), (Some("one".into()), None));
    let mut second = pin!(run_for_leader(11, "four"));
    assert_eq!(poll(second.as_mut()), None);
    let announce = || done(proclaim(&node, ProclaimRequest { leader: first.clone(), value: "two".into() }));
    announce().unwrap();
    assert_eq!(done(run_for_leader(10, "three")).unwrap().leader, first);
    done(resign(&node, ResignRequest { leader: first.clone() })).unwrap();
    assert_eq!([seen(), seen(), seen()], ["two", "three", "four"].map(|value| Some(value.into())));
    assert_eq!(poll(second).unwrap().unwrap().leader.unwrap().key, "e/b");
    assert_eq!(announce(), Err(Error::ELECTION_NOT_LEADER));
    assert_eq!(done(leader(&node, name())).unwrap().kv.unwrap().value, "four");
}

#[test]
fn each_of_many_waiters_reads_only_a_few_keys() {
    const WAITERS: usize = 200;
    let node = SingleNodeBackend::new();
    let mut held = done(lock(&node, contender(0))).unwrap();
    let mut calls: Vec<_> = (0..WAITERS).map(|_| Box::pin(lock(&node, contender(0)))).collect();
    assert!(calls.iter_mut().all(|call| poll(call.as_mut()).is_none()));
    for mut call in calls {
        assert_eq!(poll(call.as_mut()), None);
        done(unlock(&node, UnlockRequest { key: held.key })).unwrap();
        held = poll(call.as_mut()).unwrap().unwrap();
    }
    let bytes_read = node.state.lock().unwrap().bytes_read;
    assert!(bytes_read < 300 * WAITERS, "{bytes_read} bytes");
}
