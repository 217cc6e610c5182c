use std::collections::{BTreeMap, HashMap};

use raft_core::types::LogIndex;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::*;

/// serde_json reads this with a wrong last bit.
const HARD_TO_PARSE: f64 = 0.014_285_714_285_714_285;

/// Keeps each command, and answers with it.
#[derive(Default, Serialize, Deserialize)]
struct Echo<T> {
    last: T,
}

impl<T: Clone + Serialize + DeserializeOwned + Send + 'static> App for Echo<T> {
    const NAME: &'static str = "echo";
    type Command = T;
    type Answer = T;
    type Question = T;
    type Reply = T;

    fn apply(&mut self, command: T) -> T {
        self.last = command.clone();
        command
    }

    fn query(&self, question: T) -> T {
        question
    }
}

fn machine<A: App>(app: A, level: Level) -> Box<dyn StateMachine> {
    let mut machine = app.into_state_machine();
    machine.level_raised(level);
    machine
}

fn apply(machine: &mut dyn StateMachine, command: &Bytes) -> Bytes {
    machine.apply(&[Committed { index: LogIndex(1), command }]).remove(0)
}

#[test]
fn equal_maps_have_equal_snapshots() {
    let ascending: HashMap<(u8, String), f64> = (0..50).map(|n| ((n, n.to_string()), 0.5)).collect();
    let descending: HashMap<(u8, String), f64> = (0..50).rev().map(|n| ((n, n.to_string()), 0.5)).collect();
    let taken = exact_snapshot(&[], &ascending).unwrap();
    assert_eq!(taken, exact_snapshot(&[], &descending).unwrap());
    let restored: HashMap<(u8, String), f64> = ciborium::from_reader(&taken[..]).unwrap();
    assert_eq!(restored, ascending);
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Shape {
    None,
    One(Option<f64>),
    Two(f32, u128),
    Named { z: Vec<f64>, a: Json, text: String },
}

#[test]
fn floats_arrive_exactly() {
    let mut echo = machine(Echo { last: Vec::<Shape>::new() }, Level::RIGHTS);
    let any_bits = (1..2000_u64).map(|n| f64::from_bits(n.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    for x in any_bits.chain([HARD_TO_PARSE, f64::MAX, f64::MIN_POSITIVE, 5e-324]).filter(|x| x.is_finite()) {
        let named = Shape::Named { z: vec![x, -x], a: json!({ "1.5": [x, 1] }), text: "2.5e\"".into() };
        let sent = vec![Shape::None, Shape::One(Some(x)), Shape::Two(0.1, u128::MAX), named];
        let json = encode(&sent).unwrap();
        assert_eq!(decode::<Vec<Shape>>(&apply(&mut *echo, &json)).unwrap(), sent);
        assert_eq!(echo.query(&json), json);
        assert_eq!(decode(&encode(&x).unwrap()), Ok(x));
    }
}

#[test]
fn the_level_decides_how_commands_are_applied_also_after_a_snapshot() {
    let command = encode(&HARD_TO_PARSE).unwrap();
    let as_released = encode(&serde_json::from_slice::<f64>(&command).unwrap()).unwrap();
    assert_ne!(as_released, command);
    let levels = [(Level::TRANSACTIONS, Level::RIGHTS), (Level::RIGHTS, Level::TRANSACTIONS)];
    for ((level, other), expected) in levels.into_iter().zip([as_released, command.clone()]) {
        let mut first = machine(Echo { last: 0.0 }, level);
        first.freeze();
        let piece = first.next_piece().unwrap();
        assert_eq!(piece == exact_snapshot(&[], &Echo { last: 0.0 }).unwrap(), level < Level::RIGHTS);
        let mut second = machine(Echo { last: 1.0 }, other);
        second.restore_piece(&piece).unwrap();
        second.restored().unwrap();
        assert_eq!(apply(&mut *first, &command), expected);
        assert_eq!(apply(&mut *second, &command), expected);
    }
}

#[test]
fn results_have_sorted_keys_once_the_level_allows_it() {
    let entries: Vec<String> = (0..30).map(|n| format!(r#""{n}":[{{"\"":1,"a":2,"a b":3}}]"#)).collect();
    let sorted = Bytes::from(format!("{{{}}}", entries.join(",")));
    let echo = Echo::<HashMap<u8, Vec<HashMap<String, u8>>>>::default;
    assert_eq!(apply(&mut *machine(echo(), Level::RIGHTS), &sorted), sorted);

    let fields = Bytes::from(r#"{"Named":{"z":[],"a":{"k":1},"text":""}}"#);
    let answer = |level, command| apply(&mut *machine(Echo { last: Shape::None }, level), command);
    assert_eq!(answer(Level::TRANSACTIONS, &fields), fields);
    let without_map = Bytes::from(r#"{"Named":{"z":[],"a":1,"text":""}}"#);
    assert_eq!(answer(Level::RIGHTS, &without_map), without_map);
}

#[test]
fn a_command_that_does_not_round_trip_is_refused() {
    let refused = encode(&[Shape::None, Shape::One(Some(f64::INFINITY))]).unwrap_err();
    assert!(refused.contains("[1].One is infinite or NaN"), "{refused}");
    assert!(encode(&f32::NAN).unwrap_err().contains("the value is infinite or NaN"));
    assert!(encode(&Some(None::<u8>)).unwrap_err().contains("would be read as `None`"));
    assert_eq!(encode(&(None::<()>, Some(1), ())).unwrap(), "[null,1,null]");
}

#[test]
fn a_type_may_read_some_none_with_code_of_its_own() {
    #[derive(Serialize, Deserialize)]
    struct Patch {
        #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
        name: Option<Option<u8>>,
    }
    fn present<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<Option<u8>>, D::Error> {
        Option::deserialize(from).map(Some)
    }
    assert_eq!(encode(&Patch { name: Some(None) }).unwrap(), r#"{"name":null}"#);
    assert!(exact_snapshot(&[], &Patch { name: Some(None) }).is_ok());
}

#[test]
fn a_snapshot_that_would_lose_a_part_is_refused() {
    let last = BTreeMap::from([(6, None), (7, Some(Json::Null))]);
    let mut echo = machine(Echo { last }, Level::RIGHTS);
    echo.freeze();
    let problem = echo.snapshot_problem().unwrap();
    assert!(problem.contains("last[7] is `Some` of"), "{problem}");
    assert_eq!(echo.next_piece(), None);
    assert!(exact_snapshot(&[], &Some(f64::NAN)).is_ok(), "CBOR has all floats");
}

#[test]
fn a_result_that_json_cannot_hold_names_the_cause() {
    assert!(encode_sorted(&BTreeMap::from([((1, 2), 3)])).is_err());
    assert!(decode::<u8>(&Bytes::new()).unwrap_err().contains("such as tuples"));
    assert!(decode::<f64>(&"null".into()).unwrap_err().contains("infinite or NaN"));
}

/// The peak memory belongs to the whole process, so the test runs again in a process of its own.
#[cfg(target_os = "linux")]
#[test]
fn a_snapshot_needs_memory_in_proportion_to_the_state() {
    const IS_ALONE: &str = "RAFT_TEST_IS_ALONE";
    const STATE_KIB: usize = 2048;
    if std::env::var_os(IS_ALONE).is_none() {
        let mut test = std::process::Command::new(std::env::current_exe().unwrap());
        let output = test.arg("a_snapshot_needs_memory_in_proportion").env(IS_ALONE, "1").output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        return assert!(printed.contains("ok. 1 passed"), "{printed}");
    }
    let peak_kib = || -> usize {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        status.split_once("VmHWM:").unwrap().1.split_whitespace().next().unwrap().parse().unwrap()
    };
    let last: HashMap<usize, Vec<u8>> = (0..STATE_KIB / 64).map(|n| (n, vec![b'x'; 64 << 10])).collect();
    let mut echo = machine(Echo { last }, Level::RIGHTS);
    let before = peak_kib();
    echo.freeze();
    assert_eq!(echo.snapshot_problem(), None);
    let extra = peak_kib() - before;
    assert!(extra < 12 * STATE_KIB, "{STATE_KIB} KiB of state needed {extra} KiB");
}

#[test]
fn a_restored_snapshot_and_a_new_version_are_changes() {
    let mut echo = AppMachine::new(Echo { last: 1 }, ErrorSlot::panicking());
    let mut changes = echo.info().changes;
    echo.freeze();
    let piece = echo.next_piece().unwrap();
    echo.restore_piece(&piece).unwrap();
    assert!(!changes.has_changed().unwrap());
    echo.restored().unwrap();
    assert!(changes.borrow_and_update().has_changed());
    echo.version_raised(2);
    assert!(changes.has_changed().unwrap());
}
