//! Checks that recovery detects log corruption. If flushed data is missing or has changed, the server must
//! not start.
//!
//! Recovery can distinguish corruption from a torn write only if a later frame records that the corrupt part
//! was flushed. So only such parts are corrupted here.

use raft_core::log::{LogOptions, Recovered, Recovery, recover};
use raft_core::types::NodeId;

use crate::disk::{Disk, Files, SECTOR};
use crate::fault::{Fault, FaultInjector};

/// Recovers the log from an intact disk.
pub(crate) fn recover_intact(disk: &Files, id: &NodeId, log: LogOptions) -> Option<Recovered> {
    match recover(disk, id, log) {
        Ok(Recovery::Found(found)) => Some(*found),
        Ok(Recovery::Empty) => None,
        Err(error) => panic!("Damage: {id} refuses a sound disk: {error}"),
    }
}

/// Corrupts copies of the disk of a stopped server, and checks the result of recovery. `whole` is the result
/// for the intact disk.
pub(crate) fn check(
    disk: &Disk,
    seen: &Files,
    whole: &Recovered,
    log: LogOptions,
    faults: &mut FaultInjector,
) {
    for fault in [Fault::RotBit, Fault::RotSector, Fault::RotIdentity, Fault::SegmentGone, Fault::SegmentCut]
    {
        if faults.strikes(fault) {
            let mut damaged = seen.clone();
            if corrupt(&mut damaged, disk, fault, faults) {
                check_recovery(&damaged, whole, log, fault);
            }
        }
    }
}

fn corrupt(files: &mut Files, disk: &Disk, fault: Fault, faults: &mut FaultInjector) -> bool {
    let rng = faults.dice(fault);
    match fault {
        Fault::RotIdentity => {
            let Some(file) = files.get_mut(raft_core::log::IDENTITY_FILE) else { return false };
            let at = rng.index(file.len());
            file[at] ^= 1 << rng.below(8);
            true
        }
        Fault::RotBit | Fault::RotSector => {
            let Some(piece) = rng.pick(&disk.provably_flushed()) else { return false };
            let Some(file) = files.get_mut(&piece.file) else { return false };
            let at = piece.offset + rng.index(piece.length);
            if fault == Fault::RotBit {
                file[at] ^= 1 << rng.below(8);
            } else {
                let sector = at / SECTOR * SECTOR;
                let end = file.len().min(sector + SECTOR);
                file[sector..end].fill(0);
            }
            true
        }
        _ => {
            // The last segment may be unused, so that nothing would be lost.
            let mut segments: Vec<String> =
                files.keys().filter(|name| name.starts_with("log-")).cloned().collect();
            segments.sort();
            segments.pop();
            let Some(name) = segments.get(rng.index(segments.len())) else { return false };
            let Some(file) = files.get_mut(name) else { return false };
            if fault == Fault::SegmentCut {
                file.truncate(rng.index(file.len()));
            } else {
                files.remove(name);
            }
            true
        }
    }
}

fn check_recovery(corrupt: &Files, whole: &Recovered, log: LogOptions, fault: Fault) {
    let id = &whole.identity.node_id;
    let Ok(recovery) = recover(corrupt, id, log) else { return };
    let Recovery::Found(found) = recovery else {
        panic!("Damage: {} went unnoticed on {id}: recovery takes the disk for empty", fault.name());
    };
    // The removed segment may have been one that the server no longer needed.
    let has_log = whole.entries.ends_with(&found.entries)
        && found.snapshot == whole.snapshot
        && (found.base == whole.base
            || found.snapshot.is_some_and(|snapshot| found.base.index <= snapshot.index));
    let is_whole = found.identity == whole.identity
        && found.hard_state == whole.hard_state
        && has_log
        && found.peers == whole.peers
        && found.admitted == whole.admitted;
    assert!(
        is_whole,
        "Damage: {} went unnoticed on {id}: {} entries instead of {}, {:?} instead of {:?}, torn: {:?}",
        fault.name(),
        found.entries.len(),
        whole.entries.len(),
        found.hard_state,
        whole.hard_state,
        found.torn
    );
}
