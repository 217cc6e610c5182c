//! Conditions on JSON values of different types.

use super::*;

/// Two values of each type, the lesser one first.
const TYPES: [[&str; 2]; 6] = [
    ["null", " null"],
    ["false", "true"],
    ["-5", "\n100"],
    ["\"\"", " \"500\""],
    ["[1]", "[2]"],
    ["{\"a\":1}", "{\"a\":2}"],
];

fn store_at(level: Level, value: &str) -> Store {
    let mut store = Store::new();
    store.level_raised(level);
    transact(&mut store, 4, vec![], vec![set("key", value)]);
    store
}

/// Returns whether `less`, `greater`, `equal` and `not` hold.
fn outcomes(store: &mut Store, operand: &Value) -> [bool; 4] {
    [Comparison::Less, Comparison::Greater, Comparison::Equal, Comparison::Not].map(|is| {
        let conditions = vec![condition("key", is, Operand::Value(operand.clone()))];
        match transact(store, 5, conditions, vec![]) {
            Answer::Transacted(result) => result.succeeded,
            other => panic!("{other:?}"),
        }
    })
}

#[test]
fn only_values_of_one_type_have_an_order() {
    let values = || TYPES.iter().enumerate().flat_map(|(kind, values)| values.map(|value| (kind, value)));
    for (kind, stored) in values() {
        for (other_kind, operand) in values() {
            let before = outcomes(&mut store_at(Level::UNRENEWED_TTLS, stored), &json(operand));
            assert_eq!(before[0] || before[1], before[3], "{stored} {operand}: earlier entries replay alike");
            let expected = if kind == other_kind { before } else { [false, false, false, true] };
            let found = outcomes(&mut store_at(Level::TYPED_ORDER, stored), &json(operand));
            assert_eq!(found, expected, "{stored} {operand}");
        }
    }
}

#[test]
fn bytes_have_an_order_with_any_value() {
    let mut store = store_at(Level::TYPED_ORDER, "\"500\"");
    assert_eq!(outcomes(&mut store, &Value::Bytes(bytes("100"))), [true, false, false, true]);
}

#[test]
fn a_snapshot_keeps_the_rule_of_its_level() {
    for (level, is_less) in [(Level::UNRENEWED_TTLS, true), (Level::TYPED_ORDER, false)] {
        let mut store = store_at(level, "\"500\"");
        assert_eq!(outcomes(&mut store.copied(), &json("100"))[0], is_less);

        // A disaster recovery rewrites the first piece.
        let mut recovered = store_at(Level::LATEST, "1");
        store.freeze();
        while let Some(piece) = store.next_piece() {
            let piece = raise_revision(&piece, LogIndex(4)).unwrap_or(piece);
            recovered.restore_piece(&piece).unwrap();
        }
        recovered.restored().unwrap();
        assert_eq!(outcomes(&mut recovered, &json("100"))[0], is_less);
    }
}
