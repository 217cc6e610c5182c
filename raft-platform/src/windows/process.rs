//! This process and its children.

use std::io::{self, ErrorKind};
use std::os::windows::io::AsRawHandle as _;
use std::process::ExitStatus;

use tokio::process::{Child, Command};
use windows_sys::Win32::System::Console::{
    CTRL_BREAK_EVENT, ENABLE_PROCESSED_OUTPUT, ENABLE_VIRTUAL_TERMINAL_PROCESSING, GenerateConsoleCtrlEvent,
    GetConsoleMode, SetConsoleMode,
};
use windows_sys::Win32::System::Threading::CREATE_NEW_PROCESS_GROUP;

use super::check;

/// Whether [`pause`] works. Windows has no documented way to suspend a process.
pub const CAN_PAUSE: bool = false;

/// Returns `None`: only Linux needs the parent's ID, to tell who listens on a port.
#[must_use]
pub fn parent_id() -> Option<u32> {
    None
}

/// Returns the name of this host.
#[must_use]
pub fn host_name() -> Option<String> {
    std::env::var("COMPUTERNAME").ok()
}

/// Returns `None`: the memory of this process is not measured.
#[must_use]
pub fn resident_bytes() -> Option<u64> {
    None
}

/// Does nothing: there is no limit to raise.
pub fn raise_open_file_limit() -> io::Result<()> {
    Ok(())
}

/// Returns `None`: a process can have millions of handles.
#[must_use]
pub fn open_file_limit() -> Option<usize> {
    None
}

/// Makes the console interpret the escape sequences for colours.
pub fn enable_terminal_escapes() {
    for handle in [io::stdout().as_raw_handle(), io::stderr().as_raw_handle()] {
        let mut mode = 0;
        // SAFETY: both functions fail for a handle that is not a console. The first writes one integer.
        unsafe {
            if GetConsoleMode(handle, &raw mut mode) != 0 {
                SetConsoleMode(handle, mode | ENABLE_PROCESSED_OUTPUT | ENABLE_VIRTUAL_TERMINAL_PROCESSING);
            }
        }
    }
}

/// Starts a child in its own process group, so that it does not receive the console's Ctrl-C.
pub fn detach_from_terminal_signals(command: &mut Command) {
    command.creation_flags(CREATE_NEW_PROCESS_GROUP);
}

/// Lets [`request_stop`] reach a child: it needs its own process group.
pub fn allow_stop_request(command: &mut Command) {
    detach_from_terminal_signals(command);
}

/// Sends Ctrl-Break to the child's process group. That fails if this process has no console.
pub fn request_stop(child: &Child) -> io::Result<()> {
    let group = child.id().ok_or_else(|| io::Error::new(ErrorKind::NotFound, "the process has ended"))?;
    // SAFETY: it takes only numbers.
    check(unsafe { GenerateConsoleCtrlEvent(CTRL_BREAK_EVENT, group) })
}

/// Fails.
pub fn pause(_: &Child) -> io::Result<()> {
    Err(io::Error::new(ErrorKind::Unsupported, "Windows cannot pause a process"))
}

/// Returns false.
#[must_use]
pub fn is_paused(_: &Child) -> bool {
    false
}

/// Does nothing: no process is paused.
pub fn resume(_: &Child) -> io::Result<()> {
    Ok(())
}

/// Does nothing: no process is paused.
pub fn resume_after_parent() {}

/// Returns `None`: every process has an exit code.
#[must_use]
pub fn exit_signal(_: ExitStatus) -> Option<i32> {
    None
}

/// Returns false: only a write shows that a pipe has lost its reader.
#[must_use]
pub fn is_output_closed(_output: impl std::io::Write) -> bool {
    false
}

/// Quotes a word for both `cmd` and PowerShell. They have no common way to escape `$` or `%`.
#[must_use]
pub fn quote(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || r"_-./:=+\".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return word.to_owned();
    }
    // Backslashes before the closing quote would escape it.
    let trailing = &word[word.trim_end_matches('\\').len()..];
    format!("\"{}{trailing}\"", word.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_survive_a_shell() {
        for (word, want) in [(r"C:\a", r"C:\a"), ("", r#""""#), ("a,b", r#""a,b""#), (r"a b\", r#""a b\\""#)]
        {
            assert_eq!(quote(word), want);
        }
    }
}
