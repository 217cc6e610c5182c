//! Snapshots that free disk space.

use super::*;

fn idle_for_a_minute(server: &mut Server) {
    for _ in 0..60 {
        server.now = server.now + Duration::from_secs(1);
        server.happens(Event::Tick);
    }
}

fn disk_usage(server: &Server) -> usize {
    server.files.values().map(Vec::len).sum()
}

#[test]
fn an_emptied_store_frees_its_disk_space() {
    let mut server = Server::new(EVERY);
    let key = |n: u64| kv::Key::new(&format!("{n}")).unwrap();
    for n in 0..100 {
        let value: Vec<u8> = (0..500).flat_map(|word| hash::of_words([n, word]).to_le_bytes()).collect();
        server.propose(None, &kv::Command::Set { key: key(n), value: kv::Value::Bytes(value.into()) });
    }
    let taken = server.replica.snapshots().taken;
    idle_for_a_minute(&mut server);
    assert!(disk_usage(&server) > 400_000);
    assert_eq!(server.replica.snapshots().taken, taken, "the store has not shrunk");

    (0..100).for_each(|n| server.propose(None, &kv::Command::Delete { key: key(n) }));
    idle_for_a_minute(&mut server);
    assert!(disk_usage(&server) < 20_000, "{} bytes", disk_usage(&server));
    assert_eq!(server.replica.snapshots().taken, taken + 2, "one in place of each kept snapshot");
}
