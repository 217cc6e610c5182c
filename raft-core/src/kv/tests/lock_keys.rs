//! Tests that the index of lock keys always equals what a visit of all leases finds.

use super::*;

/// The ID `10` in a key names the first lease in decimal, and the second in hexadecimal.
const LEASES: [u64; 2] = [10, 16];
/// Their order differs from that of their keys, because `.` is less than `/`.
const NAMES: [&str; 4] = ["a", "a.b", "a/b", "é"];
const IDS: [&str; 4] = ["10", "16", "a", "other"];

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

fn any_command() -> impl Strategy<Value = Command> {
    let lease = || prop::sample::select(LEASES.to_vec()).prop_map(LeaseId);
    let parts = || (prop::sample::select(NAMES.to_vec()), prop::sample::select(IDS.to_vec()));
    let key = || parts().prop_map(|(name, id)| format!("{name}/{id}"));
    let single = |operation| Command::Transact(Transaction::new(vec![], vec![operation], vec![]));
    let attach = prop_oneof![
        4 => lease().prop_map(Attach::Lease),
        1 => Just(Attach::Nothing),
        1 => Just(Attach::Same),
        1 => Just(Attach::New { ttl_ms: 1000 }),
    ];
    prop_oneof![
        2 => lease().prop_map(|lease| Command::Grant { lease: Some(lease), ttl_ms: 1000 }),
        1 => lease().prop_map(|lease| Command::Revoke { lease }),
        1 => key().prop_map(move |key| single(delete(Keys::One(key.into())))),
        10 => (key(), attach).prop_map(move |(key, attach)| single(attached(&key, "1", attach))),
    ]
}

#[test]
fn a_key_that_moves_between_two_leases_that_it_names_stays_in_the_index() {
    let mut store = store();
    for (index, lease) in (1..).step_by(2).zip(LEASES.map(LeaseId)) {
        run(&mut store, index, &Command::Grant { lease: Some(lease), ttl_ms: 1000 });
        transact(&mut store, index + 1, vec![], vec![attached("a/10", "1", Attach::Lease(lease))]);
        assert_eq!(indexed(&store, ""), [("a".into(), bytes("a/10"))]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn the_index_follows_writes_and_snapshots(commands in prop::collection::vec(any_command(), 60)) {
        let mut store = store();
        for (index, command) in (1..).zip(&commands) {
            run(&mut store, index, command);
            for prefix in ["", "a", "a/", "b"] {
                prop_assert_eq!(indexed(&store, prefix), from_all_leases(&store, prefix));
            }
        }
        prop_assert_eq!(indexed(&store.copied(), ""), indexed(&store, ""));
    }
}
