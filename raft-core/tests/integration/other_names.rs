//! Some items have a second name, which older programs use. They must keep compiling.

#![allow(unused_imports, reason = "it is enough that the imports compile")]

use raft_core::chronicle::{Chronicle, Happening};
use raft_core::log::{Inheritance, Recovered, RefoundError, Refounded, Refounding, refound};
use raft_core::record::Told;
use raft_core::run::Writers;
use raft_core::story::{action, event, message, notice};

#[test]
fn the_old_log_has_two_names() {
    let _: for<'a> fn(&'a Recovered) -> Inheritance<'a> = Recovered::inheritance;
}
