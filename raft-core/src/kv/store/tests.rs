use alloc::string::{String, ToString};
use alloc::vec;

use super::super::command::{Answer, Command, Excerpt};
use super::super::value::{Item, Value};
use super::*;

fn key(name: &str) -> Key {
    Key::new(name).unwrap()
}

fn run(store: &mut Store, index: u64, command: &Command) -> Answer {
    let data = command.encode();
    let results = store.apply(&[Committed { index: LogIndex(index), command: &data }]);
    assert_eq!(results.len(), 1);
    Answer::decode(&results[0])
}

fn set(store: &mut Store, index: u64, name: &str, text: &'static str) -> Answer {
    run(
        store,
        index,
        &Command::Set { key: key(name), value: Value::Json(Bytes::from_static(text.as_bytes())) },
    )
}

fn get(store: &Store, name: &str) -> Option<Item> {
    match QueryAnswer::decode(&store.query(&Query::Get { key: key(name) }.encode())) {
        QueryAnswer::Item(item) => item,
        other => panic!("not an item: {other:?}"),
    }
}

fn names(store: &Store, prefix: &str, after: Option<&str>, limit: u32) -> (Vec<String>, bool) {
    let page = store.list(prefix, after, limit, false);
    (page.entries.iter().map(|(key, _)| key.to_string()).collect(), page.more)
}

#[test]
fn a_value_keeps_its_type_and_its_revision() {
    let mut store = Store::new();
    assert_eq!(set(&mut store, 3, "version", "\"1.0\""), Answer::Set);
    let blob = Value::Bytes(Bytes::from_static(&[0, 255]));
    run(&mut store, 4, &Command::Set { key: key("blob"), value: blob.clone() });
    let item = get(&store, "version").unwrap();
    assert_eq!(item, Item { value: Value::Json(Bytes::from_static(b"\"1.0\"")), revision: LogIndex(3) });
    assert_eq!(get(&store, "blob").unwrap().value, blob);
    assert_eq!(get(&store, "missing"), None);
}

#[test]
fn a_delete_reports_whether_the_key_existed() {
    let mut store = Store::new();
    set(&mut store, 1, "a", "1");
    assert_eq!(run(&mut store, 2, &Command::Delete { key: key("a") }), Answer::Deleted(true));
    assert_eq!(run(&mut store, 3, &Command::Delete { key: key("a") }), Answer::Deleted(false));
    assert_eq!(store.revision, LogIndex(2), "removing nothing is no change");
}

/// Computes the digest from the current items alone.
fn digest_afresh(store: &Store) -> u64 {
    let revision = hash::of_words([store.revision.0]);
    store
        .items
        .range((Bound::Unbounded, Bound::Unbounded))
        .fold(revision, |sum, stored| sum.wrapping_add(stored.digest()))
}

#[test]
fn the_digest_depends_on_the_content_and_not_on_the_history() {
    let mut store = Store::new();
    let mut seen = alloc::collections::BTreeSet::from([store.digest()]);
    for index in 1..=200_u64 {
        let name = ["a", "b", "c", "d", "e"][index as usize * 7 % 5];
        match index % 4 {
            0 => run(&mut store, index, &Command::Delete { key: key(name) }),
            1 => set(&mut store, index, name, "1"),
            2 => set(&mut store, index, name, "2"),
            _ => {
                let value = Value::Bytes(Bytes::from_static(b"2"));
                run(&mut store, index, &Command::Set { key: key(name), value })
            }
        };
        assert_eq!(store.digest(), digest_afresh(&store), "at {index}");
        let changed = store.revision == LogIndex(index);
        assert_eq!(seen.insert(store.digest()), changed, "at {index}");
    }
}

#[test]
fn a_bit_flip_is_detected_once_its_item_changes() {
    let changes: [fn(&mut Store) -> Answer; 2] =
        [|store| set(store, 3, "a", "5"), |store| run(store, 3, &Command::Delete { key: key("a") })];
    let damages: [fn(&mut Item); 3] = [
        |item| item.value = Value::Json(Bytes::from_static(b"0")),
        |item| item.value = Value::Bytes(Bytes::from_static(b"1")),
        |item| item.revision = LogIndex(0),
    ];
    for change in changes {
        for damage in damages {
            let mut sound = Store::new();
            let mut corrupt = Store::new();
            for store in [&mut sound, &mut corrupt] {
                set(store, 1, "a", "1");
                set(store, 2, "b", "2");
            }
            let stored = corrupt.items.remove(&b"a"[..]).unwrap();
            let mut item = stored.item();
            damage(&mut item);
            corrupt.items.insert(stored.damaged(item));
            assert_eq!(corrupt.digest(), sound.digest(), "nobody has looked yet");
            change(&mut sound);
            change(&mut corrupt);
            assert_ne!(corrupt.digest(), sound.digest());
        }
    }
}

#[test]
fn unreadable_commands_change_nothing() {
    let mut store = Store::new();
    let whole = Command::Set { key: key("a"), value: Value::Json(Bytes::from_static(b"1")) }.encode();
    let mut bad: Vec<Vec<u8>> = (0..whole.len()).map(|cut| whole[..cut].to_vec()).collect();
    bad.push([&whole[..], b"x"].concat());
    bad.push(vec![9; 4]);
    for data in bad {
        let data = Bytes::from(data);
        let results = store.apply(&[Committed { index: LogIndex(1), command: &data }]);
        assert_eq!(Answer::decode(&results[0]), Answer::Unreadable, "{data:?}");
    }
    assert!(store.items.is_empty());
    assert_eq!(QueryAnswer::decode(&store.query(&Bytes::from_static(b"?"))), QueryAnswer::Unreadable);
}

#[test]
fn listing_pages_through_a_prefix_in_order() {
    let mut store = Store::new();
    for (index, name) in ["b/2", "a", "b/1", "b/3", "c"].into_iter().enumerate() {
        set(&mut store, index as u64 + 1, name, "1");
    }
    let all: Vec<_> = ["a", "b/1", "b/2", "b/3", "c"].map(String::from).to_vec();
    assert_eq!(names(&store, "", None, 10), (all, false));
    assert_eq!(names(&store, "b/", None, 2), (vec!["b/1".into(), "b/2".into()], true));
    assert_eq!(names(&store, "b/", Some("b/2"), 2), (vec!["b/3".into()], false));
    assert_eq!(names(&store, "b/", Some("a"), 9).0.len(), 3, "an `after` before the prefix is no bound");
    assert_eq!(names(&store, "b/", Some("0"), 9).0.len(), 3, "nor where other keys lie between");
    assert_eq!(names(&store, "", None, 0), (vec![], true));
    assert_eq!(store.list("b/", None, 1, false).keys, 5, "of the whole store");
}

#[test]
fn a_value_that_is_too_long_is_not_returned() {
    let mut store = Store::new();
    set(&mut store, 1, "a", "[1,2]");
    let get = |name, max_bytes| {
        QueryAnswer::decode(&store.query(&Query::GetShort { key: key(name), max_bytes }.encode()))
    };
    assert_eq!(get("a", 4), QueryAnswer::Long);
    assert_eq!(get("b", 4), QueryAnswer::Item(None));
    assert_eq!(get("a", 5), QueryAnswer::decode(&store.query(&Query::Get { key: key("a") }.encode())));
}

#[test]
fn excerpts_hold_the_beginning_of_each_value() {
    let mut store = Store::new();
    set(&mut store, 1, "a", "[1,2]");
    run(&mut store, 2, &Command::Set { key: key("b"), value: Value::Bytes(vec![7; 1 << 20].into()) });
    set(&mut store, 3, "c", "1");
    let query = Query::Excerpts { prefix: String::new(), after: None, limit: 2, max_bytes: 3 };
    let result = store.query(&query.encode());
    assert!(result.len() < 100, "{} bytes", result.len());
    let excerpt = |start, length, revision| {
        let revision = LogIndex(revision);
        Excerpt { start, length, revision, version: 1, lease: None }
    };
    let entries = vec![
        (key("a"), excerpt(Value::Json(Bytes::from_static(b"[1,")), 5, 1)),
        (key("b"), excerpt(Value::Bytes(Bytes::from_static(&[7; 3])), 1 << 20, 2)),
    ];
    let page = ExcerptPage { entries, more: true, revision: LogIndex(3) };
    assert_eq!(QueryAnswer::decode(&result), QueryAnswer::Excerpts(page));
    let rest = store.excerpts("", Some("b"), 2, 3);
    assert_eq!((rest.entries.len(), rest.more), (1, false));
}

/// A client that asks for everything gets pages that fit into memory.
#[test]
fn a_page_is_limited_in_bytes() {
    let mut store = Store::new();
    let value = Value::Bytes(vec![0; 3 << 20].into());
    for (index, name) in ["aa", "bb", "cc", "dd"].into_iter().enumerate() {
        run(&mut store, index as u64 + 1, &Command::Set { key: key(name), value: value.clone() });
    }
    let page = store.list("", None, 10, true);
    assert_eq!((page.entries.len(), page.more), (3, true), "9 MiB of values");
    let page = store.list("", None, 10, false);
    assert_eq!((page.entries.len(), page.more), (4, false), "only what is asked for counts");

    let mut store = Store::new();
    let whole = Store::PAGE_BYTES / Key::MAX_LEN;
    for n in 0..=whole {
        set(&mut store, n as u64 + 1, &alloc::format!("{n:04096}"), "1");
    }
    let page = store.list("", None, u32::MAX, false);
    assert_eq!((page.entries.len(), page.more), (whole, true), "8 MiB of keys");
}
