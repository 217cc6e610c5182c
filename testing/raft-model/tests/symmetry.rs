//! Checks the names of servers, and that symmetric states are searched for under all of them.

use std::collections::BTreeSet;

use raft_model::{Permutation, ServerIndex};

#[test]
fn all_renamings_are_there_once_and_the_first_changes_nothing() {
    let all = Permutation::all(3);
    assert!(ServerIndex::all(3).all(|place| all[0].of(place) == place.0));
    assert_eq!((all.len(), all.iter().collect::<BTreeSet<_>>().len()), (6, 6));
    assert_eq!(Permutation::all(4).len(), 24);
}

#[test]
fn names_lead_back() {
    assert!(ServerIndex::all(5).all(|place| ServerIndex::of(&place.id()) == place));
}
