//! Describes failures to the author of a state machine.

use bytes::Bytes;
use raft_core::types::LogIndex;

use super::diagnosis::FailureCause;
use crate::under_test::{Defect, InstanceId, MachineCall, OutputPair};

/// The maximum number of bytes shown of a command, a result or a snapshot.
const MAX_SHOWN_BYTES: usize = 160;

/// The maximum number of commands shown of a batch.
const MAX_SHOWN_COMMANDS: usize = 5;

const EXTERNAL_INPUT_ADVICE: &str = "\
The same commands must give the same answers and the same state on every server. The usual cause is a state
machine that reads a clock, draws random numbers, iterates over a hash set or a hash map, or shares a variable
with other instances. Put times and random numbers into the command, and sort before you iterate.";

const BATCHING_ADVICE: &str = "\
New instances agreed when they applied these commands one at a time. So the result may also depend on how the
commands are divided into batches.";

const QUERY_ADVICE: &str = "\
Without queries, this does not happen. So a query changes the state. It must not, because only one server
answers it.";

const FREEZE_ADVICE: &str = "\
The pieces must show the state at `freeze`, although commands are applied before `next_piece` and between the
calls.";

/// Describes a defect. `steps` ends with the last command that the state machine applied.
pub(super) fn describe_defect(defect: &Defect, steps: &[MachineCall], cause: FailureCause) -> String {
    match defect {
        Defect::Answers { gave, .. } => {
            let [(a, first), (b, second)] = gave;
            let title = format!("{} and {} answered the same command differently.", name(a), name(b));
            let at = first_difference(first, second);
            let results = [(a, format_bytes(first, at)), (b, format_bytes(second, at))];
            compared(&title, steps, "answered", results, cause)
        }
        Defect::Queries { query, gave: [(a, first), (b, second)], .. } => {
            let names = format!("{} and {}", name(a), name(b));
            let title = format!(
                "{names} answered the same query differently after the same commands.\n  query: {}",
                format_bytes(query, 0)
            );
            let at = first_difference(first, second);
            let results = [(a, format_bytes(first, at)), (b, format_bytes(second, at))];
            compared(&title, steps, "answered", results, cause)
        }
        Defect::Digests { gave: [(a, first), (b, second)], .. } => {
            let title = format!("{} and {} have different digests of the same state.", name(a), name(b));
            let digests = [(a, format!("{first:#018x}")), (b, format!("{second:#018x}"))];
            compared(&title, steps, "computed", digests, cause)
        }
        Defect::Snapshots { index, gave } => describe_snapshot_mismatch(*index, gave, steps, cause),
        Defect::Panic { by, doing, words, steps: during, .. } => {
            let mut text = format!("the state machine panicked on {} while {doing}: {words}", name(by));
            text.extend(during.iter().take(MAX_SHOWN_COMMANDS).filter_map(line_of));
            if during.len() > MAX_SHOWN_COMMANDS {
                text += &format!("\n  and {} more commands", during.len() - MAX_SHOWN_COMMANDS);
            }
            if during.is_empty() {
                text += &last_command(steps);
            }
            match cause {
                FailureCause::Outside | FailureCause::Unclear => text,
                _ => text + &advice(cause),
            }
        }
        Defect::Rule { by, what, .. } => {
            format!("the state machine broke a rule on {}: {what}.{}", name(by), last_command(steps))
        }
    }
}

/// Describes a failure that has nothing to do with the state machine.
pub(super) fn describe_cluster_failure(words: &str) -> String {
    format!("the simulated cluster failed. This is a bug in Raft or its simulator: {words}")
}

fn describe_snapshot_mismatch(
    index: LogIndex,
    gave: &OutputPair<Vec<Bytes>>,
    steps: &[MachineCall],
    cause: FailureCause,
) -> String {
    let [(a, first), (b, second)] = gave;
    let title = if b.restored.is_some_and(|last| last == index) {
        format!("{} restored a snapshot, and its next snapshot is different.", name(b))
    } else {
        format!("{} and {} took different snapshots of the same state.", name(a), name(b))
    };
    let whole_a = first.concat();
    let whole_b = second.concat();
    if whole_a == whole_b {
        let sizes = |pieces: &[Bytes]| {
            let sizes: Vec<String> = pieces.iter().map(|piece| piece.len().to_string()).collect();
            format!("pieces of {} bytes", sizes.join(", "))
        };
        return compared(&title, steps, "took", [(a, sizes(first)), (b, sizes(second))], cause);
    }
    let at = first_difference(&whole_a, &whole_b);
    let title = format!("{title} They first differ at byte {at}.");
    compared(&title, steps, "took", [(a, format_bytes(&whole_a, at)), (b, format_bytes(&whole_b, at))], cause)
}

fn compared(
    title: &str,
    steps: &[MachineCall],
    verb: &str,
    [(a, first), (b, second)]: [(&InstanceId, String); 2],
    cause: FailureCause,
) -> String {
    format!(
        "{title}{}\n  {} {verb}: {first}\n  {} {verb}: {second}{}",
        last_command(steps),
        name(a),
        name(b),
        advice(cause)
    )
}

fn advice(cause: FailureCause) -> String {
    match cause {
        FailureCause::Outside => format!("\n{EXTERNAL_INPUT_ADVICE}"),
        FailureCause::Unclear => format!("\n{EXTERNAL_INPUT_ADVICE}\n{BATCHING_ADVICE}"),
        FailureCause::Query => format!("\n{QUERY_ADVICE}"),
        FailureCause::Freeze => format!("\n{FREEZE_ADVICE}"),
        FailureCause::Snapshot(by) => format!(
            "\n{} had restored a snapshot, with the commands up to log index {}. Without the snapshot,\n\
             this does not happen. So the state machine forgets something in its snapshots, or restores it\n\
             wrongly.",
            name(&by),
            by.restored.unwrap_or_default()
        ),
    }
}

fn last_command(steps: &[MachineCall]) -> String {
    steps.iter().rev().find_map(line_of).unwrap_or_default()
}

fn line_of(step: &MachineCall) -> Option<String> {
    match step {
        MachineCall::Command(index, command) => {
            Some(format!("\n  command at log index {index}: {}", format_bytes(command, 0)))
        }
        MachineCall::Query(query) => Some(format!("\n  query: {}", format_bytes(query, 0))),
        MachineCall::Level(_) => None,
    }
}

fn name(instance: &InstanceId) -> String {
    match instance {
        InstanceId { server: None, .. } => "a new instance, a second later,".to_owned(),
        InstanceId { server: Some(server), generation: 1, .. } => format!("n{}", server + 1),
        InstanceId { server: Some(server), .. } => format!("n{} (restarted)", server + 1),
    }
}

fn first_difference(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

/// Returns bytes as text if they are text, otherwise in hexadecimal. Of long ones, returns the part around
/// `at`, which must not be beyond the end.
fn format_bytes(bytes: &[u8], at: usize) -> String {
    let is_text = |text: &&str| !text.chars().any(|c| c.is_control() && !c.is_whitespace());
    let text = std::str::from_utf8(bytes).ok().filter(is_text);
    let from = if at < MAX_SHOWN_BYTES { 0 } else { at - MAX_SHOWN_BYTES / 4 };
    let to = (from + MAX_SHOWN_BYTES).min(bytes.len());
    let part = match text {
        Some("") => "(empty)".to_owned(),
        Some(text) => text[text.floor_char_boundary(from)..text.floor_char_boundary(to)].replace('\n', "\\n"),
        None => bytes[from..to].iter().fold("0x".to_owned(), |hex, byte| format!("{hex}{byte:02x}")),
    };
    let before = if from > 0 { "…" } else { "" };
    let after = if to < bytes.len() { "…" } else { "" };
    format!("{before}{part}{after}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_shown_as_text_and_other_bytes_in_hexadecimal() {
        assert_eq!(format_bytes("add\n5 €".as_bytes(), 0), "add\\n5 €");
        assert_eq!(format_bytes(&[0, 200, 7], 0), "0x00c807");
        assert_eq!(format_bytes(b"", 0), "(empty)");
    }

    #[test]
    fn of_long_text_the_part_around_the_difference_is_shown() {
        let long = format!("{}here{}", "é".repeat(500), "é".repeat(500));
        let part = format_bytes(long.as_bytes(), 1000);
        assert!(part.starts_with("…é") && part.contains("here") && part.ends_with("é…"), "{part}");
        assert!(part.chars().count() < MAX_SHOWN_BYTES);
        assert!(format_bytes(&[0; 1000], 0).ends_with("00…"));
    }

    #[test]
    fn pieces_of_other_sizes_are_shown_by_their_sizes() {
        let a = InstanceId { server: Some(0), generation: 1, restored: None };
        let b = InstanceId::default();
        let piece = Bytes::from_static;
        let gave = [(a, vec![piece(b"ab"), piece(b"c")]), (b, vec![piece(b"abc")])];
        let text =
            describe_defect(&Defect::Snapshots { index: LogIndex(3), gave }, &[], FailureCause::Outside);
        assert!(
            text.contains("n1 took: pieces of 2, 1 bytes") && text.contains("pieces of 3 bytes"),
            "{text}"
        );
    }
}
