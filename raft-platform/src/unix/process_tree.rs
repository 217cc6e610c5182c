//! Finds and stops a child and all its descendants.
//!
//! A process group cannot do that: a command in a group of its own loses the terminal, and programs such as
//! `timeout` and `setsid` leave the group. So the tree follows parent IDs, and finds orphans by the
//! [`TAG_VARIABLE`] that they have inherited.

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;

use super::watchdog::{TAG_VARIABLE, Watchdog};

/// A child and its descendants. Dropping it leaves them running.
#[derive(Debug)]
pub struct ProcessTree {
    /// The processes of the last scan, parents before their children.
    members: Vec<u32>,
    /// `NAME=VALUE`.
    variable: String,
    _watchdog: Option<Watchdog>,
}

/// A process that has not exited.
struct Process {
    id: u32,
    parent: u32,
    has_tag: bool,
}

impl ProcessTree {
    /// `tag` is the child's value of [`TAG_VARIABLE`], and `watchdog` watches the child.
    #[must_use]
    pub fn new(child: &Child, tag: &str, watchdog: Option<Watchdog>) -> ProcessTree {
        let variable = format!("{TAG_VARIABLE}={tag}");
        ProcessTree { members: child.id().into_iter().collect(), variable, _watchdog: watchdog }
    }

    /// Sends SIGTERM to every process.
    pub fn request_stop(&mut self, child: &Child) {
        self.signal(child, Signal::TERM);
    }

    /// Sends SIGKILL to every process. It can miss one that starts meanwhile.
    pub fn kill(&mut self, child: &mut Child) {
        self.signal(child, Signal::KILL);
    }

    /// Whether any process still runs.
    pub fn is_running(&mut self) -> bool {
        self.scan();
        !self.members.is_empty()
    }

    /// Parents come first, so that a script does not continue with its next command.
    fn signal(&mut self, child: &Child, signal: Signal) {
        self.scan();
        // The scan finds nothing if `/proc` is not mounted.
        let descendants = self.members.iter().copied().filter(|id| Some(*id) != child.id());
        for id in child.id().into_iter().chain(descendants) {
            // This fails if the process has just exited, or belongs to another user.
            let _ = Pid::from_raw(id.cast_signed()).map(|pid| kill_process(pid, signal));
        }
    }

    fn scan(&mut self) {
        let all = processes(&self.variable);
        let known: Vec<&Process> =
            all.iter().filter(|process| process.has_tag || self.members.contains(&process.id)).collect();
        let roots = known.iter().filter(|process| known.iter().all(|other| other.id != process.parent));
        self.members = roots.map(|process| process.id).collect();
        let mut next = 0;
        while let Some(&parent) = self.members.get(next) {
            for child in all.iter().filter(|process| process.parent == parent) {
                if !self.members.contains(&child.id) {
                    self.members.push(child.id);
                }
            }
            next += 1;
        }
    }
}

/// Lists the processes that started after this one.
#[cfg(target_os = "linux")]
fn processes(variable: &str) -> Vec<Process> {
    use super::procfs::{has_variable, process_ids, stat};
    let Some(own) = stat(std::process::id()) else { return Vec::new() };
    let process = |id| {
        let stat = stat(id).filter(|stat| !stat.has_exited && stat.start_time >= own.start_time)?;
        Some(Process { id, parent: stat.parent, has_tag: has_variable(id, variable) })
    };
    process_ids().filter_map(process).collect()
}

/// Lists all processes. On macOS, `-E` appends the environment to the command.
#[cfg(not(target_os = "linux"))]
fn processes(variable: &str) -> Vec<Process> {
    let options = if cfg!(target_os = "macos") { "-AEww" } else { "-A" };
    let ps = std::process::Command::new("/bin/ps").args([options, "-o", "pid,ppid,state,command"]).output();
    let process = |line: &str| {
        let mut words = line.split_ascii_whitespace();
        let id = words.next()?.parse().ok()?;
        let parent = words.next()?.parse().ok()?;
        words.next().filter(|state| !state.starts_with('Z'))?;
        Some(Process { id, parent, has_tag: words.any(|word| word == variable) })
    };
    let table = ps.map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&table).lines().filter_map(process).collect()
}
