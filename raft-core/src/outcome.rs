//! The result of a command.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::LogIndex;

/// The effect of a committed command.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Outcome {
    /// The log index at which the command took effect. A retried command gets the index of its first copy.
    pub index: LogIndex,
    /// The command's result.
    pub result: CommandResult,
}

/// The result of a committed command.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CommandResult {
    /// The state machine's response.
    Answer(Bytes),
    /// The session was opened.
    SessionOpen,
    /// The session is unknown or has expired. The command had no effect.
    SessionExpired,
    /// The client already reported this number as answered. The command had no effect.
    SequenceReused,
    /// The client already used this key or number for another command. This one had no effect.
    CommandDiffers,
}
