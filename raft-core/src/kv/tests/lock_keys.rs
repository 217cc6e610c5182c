//! Tests that the index of lock keys always equals what a visit of all leases finds.

use super::*;

const LEASES: [LeaseId; 2] = [LeaseId(10), LeaseId(16)];
/// The ID `10` names the first lease in decimal, and the second in hexadecimal. The name `a` comes before
/// `a.b`, although its keys come after those of `a.b`.
const KEYS: [&str; 5] = ["a/10", "a/a", "a.b/10", "a/b/16", "b/other"];

fn indexed(store: &Store, prefix: &str) -> Vec<(String, Bytes)> {
    store.lock_keys(prefix).map(|(name, key)| (name.into(), key.clone())).collect()
}

fn from_all_leases(store: &Store, prefix: &str) -> Vec<(String, Bytes)> {
    let query = Query::Leases { after: LeaseId(0), limit: u32::MAX, keys: true };
    let QueryAnswer::Leases(leases) = ask(store, &query) else { panic!("no leases") };
    let mut found = Vec::new();
    for info in &leases {
        for key in &info.keys {
            let name = lock_name(key, info.lease).filter(|name| name.starts_with(prefix));
            found.extend(name.map(|name| (name.into(), key.clone())));
        }
    }
    found.sort();
    found
}

/// Each way to give a key a lease, or to take it away.
fn commands() -> Vec<Command> {
    let single = |operation| Command::Transact(Transaction::new(vec![], vec![operation], vec![]));
    let [first, second] = LEASES.map(Attach::Lease);
    let mut commands = Vec::from(LEASES.map(|lease| Command::Revoke { lease }));
    for key in KEYS {
        for attach in [first, second, Attach::Nothing, Attach::Same, Attach::New { ttl_ms: 1000 }] {
            commands.push(single(attached(key, "1", attach)));
        }
        commands.push(single(delete(Keys::One(bytes(key)))));
    }
    commands
}

fn store_with_contenders() -> Store {
    let mut store = store();
    for (index, lease) in (1..).zip(LEASES) {
        run(&mut store, index, &Command::Grant { lease: Some(lease), ttl_ms: 1000 });
    }
    let sets = KEYS.map(|key| attached(key, "1", Attach::Lease(LEASES[0])));
    transact(&mut store, 3, vec![], sets.into());
    store
}

#[test]
fn contenders_are_ordered_by_the_name_of_their_lock() {
    let expected = [("a", "a/10"), ("a", "a/a"), ("a.b", "a.b/10")];
    let expected = expected.map(|(name, key)| (String::from(name), bytes(key)));
    assert_eq!(indexed(&store_with_contenders(), ""), expected);
}

#[test]
fn the_index_follows_any_two_commands_and_a_snapshot() {
    let commands = commands();
    for first in &commands {
        for second in &commands {
            let mut store = store_with_contenders();
            run(&mut store, 4, first);
            run(&mut store, 5, second);
            for prefix in ["", "a/", "a."] {
                assert_eq!(indexed(&store, prefix), from_all_leases(&store, prefix), "{first:?}, {second:?}");
            }
            assert_eq!(indexed(&store.copied(), ""), indexed(&store, ""));
        }
    }
}
