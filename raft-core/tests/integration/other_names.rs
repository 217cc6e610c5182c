//! Some items have a second name, which older programs use. They must keep compiling.

#![allow(unused_imports, reason = "it is enough that the imports compile")]

use raft_core::describe::{action, event, message, notice};
use raft_core::event_history::{EventHistory, HistoryEvent};
use raft_core::log::{NewCluster, OldLog, RebuildBatches, RebuildError, Recovered, rebuild};
use raft_core::recording::ReplayStep;
use raft_core::rollback_detection::Writers;

#[test]
fn the_old_log_has_two_names() {
    let _: for<'a> fn(&'a Recovered) -> OldLog<'a> = Recovered::inheritance;
}
