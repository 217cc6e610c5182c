//! Checks that the stored formats do not change, and that this build still reads all older versions.
//!
//! `tests/golden/FORMAT/vVERSION/` holds golden files, as they were written in that version of a format, with
//! a description in `content.txt`. The tests check that
//!
//! - this build writes the latest version's files, byte for byte, so nobody changes a format without giving
//!   it a new version;
//! - this build reads the files of every version as their description says.
//!
//! `UPDATE_GOLDEN=1` writes the files of a version that has none yet, and changes no others. See
//! docs/internals/formats.md for how to change a format. The golden files of the connections between nodes
//! are in `raft-node/tests/golden`.

mod data_directory;
mod describe;
mod files;
mod job_queues;
mod log;
mod members;
mod objects;
mod recording;
