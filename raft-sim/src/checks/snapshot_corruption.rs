//! Checks that a server detects a missing or corrupt snapshot file at startup, and does not use the corrupt
//! state. The production replica is started from copies of the disk with a corrupted file.

use raft_core::consensus::{Configuration, Timing};
use raft_core::disk::SnapshotFile;
use raft_core::log::{LogOptions, Recovered, Recovery, recover};
use raft_core::replica::{Action, Event, Options, RecoveredState, SnapshotEvery};
use raft_core::types::{Applied, NodeId, Time};

use crate::disk::Files;
use crate::fault::{Fault, FaultInjector};
use crate::objects::Objects;
use crate::rng::SeededRng;

/// Corrupts the snapshot in copies of the disk of a stopped server, and checks how a replica starts from
/// them. `whole` is the result of recovery from the intact disk.
pub(crate) fn check(
    seen: &Files,
    whole: &Recovered,
    log: LogOptions,
    objects: &Objects,
    faults: &mut FaultInjector,
) {
    let Some(snapshot) = whole.snapshot else { return };
    let file = SnapshotFile::Whole(snapshot.index).file_name();
    for fault in [Fault::RotSnapshot, Fault::SnapshotCut, Fault::SnapshotGone] {
        if faults.strikes(fault) {
            let mut damaged = seen.clone();
            let content = damaged.remove(&file).expect("recovery has seen it");
            damaged
                .extend(corrupt(content, fault, faults.dice(fault)).map(|content| (file.clone(), content)));
            check_start(seen, damaged, &whole.identity.node_id, log, objects, fault);
        }
    }
}

/// Returns the corrupted file, or `None` if the fault removes it.
fn corrupt(mut content: Vec<u8>, fault: Fault, rng: &mut SeededRng) -> Option<Vec<u8>> {
    let at = rng.index(content.len());
    match fault {
        Fault::RotSnapshot => content[at] ^= 1 << rng.below(8),
        Fault::SnapshotCut => content.truncate(at),
        _ => return None,
    }
    Some(content)
}

fn check_start(seen: &Files, corrupt: Files, id: &NodeId, log: LogOptions, objects: &Objects, fault: Fault) {
    // Without this file, a server may start from an earlier snapshot if its log still has all entries after
    // that.
    if let Ok(state) = start(corrupt, id, log, objects) {
        let sound = start(seen.clone(), id, log, objects);
        assert!(
            sound.as_ref() == Ok(&state),
            "Snapshot Damage: {} went unnoticed on {id}: its state is {state:?} instead of {sound:?}",
            fault.name()
        );
    }
}

/// Starts a replica from these files. Returns the state that it reaches by itself, or why it fails.
fn start(mut files: Files, id: &NodeId, log: LogOptions, objects: &Objects) -> Result<Applied, String> {
    let found = match recover(&files, id, log).map_err(|error| error.to_string())? {
        Recovery::Found(found) => *found,
        Recovery::Empty => return Err("nothing is there".to_owned()),
    };
    run_alone(found, &mut files, objects)
}

/// As [`start`], with a log that was recovered already.
pub(super) fn run_alone(found: Recovered, files: &mut Files, objects: &Objects) -> Result<Applied, String> {
    let options = Options {
        level: raft_core::types::Level::LATEST,
        configuration: Configuration::new([found.identity.node_id.clone()]),
        timing: Timing::default(),
        seed: 0,
        snapshot_every: SnapshotEvery { bytes: u64::MAX, entries: u64::MAX },
        now: Time::ZERO,
    };
    let mut replica = objects.strict_replica(RecoveredState::from(found), options);
    loop {
        let mut has_reply = false;
        for action in replica.drain() {
            if let Action::Background { seq, op } = action {
                let outcome = op.carry_out(files);
                replica.step(Time::ZERO, Event::BackgroundDone { seq, outcome });
                has_reply = true;
            }
        }
        if let Some(reason) = replica.failed() {
            return Err(reason.to_owned());
        }
        if !has_reply && replica.deadline() > Time::ZERO {
            return Ok(Applied { index: replica.last_applied(), hash: replica.applied_hash() });
        }
    }
}
