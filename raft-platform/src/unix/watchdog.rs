//! Stops a child if this process dies, even by SIGKILL.

use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The second `read` returns when the kernel closes the pipe of the dead parent. A shell, unlike a copy of
/// this program, survives `killall raft-server`. If the parent dies after starting the command and before
/// sending its process id, the script finds the command by its [`TAG_VARIABLE`].
const SCRIPT: &str = r#"trap '' HUP INT QUIT TERM USR1 USR2
read -r pids || pids=$(sleep "$1"; grep -lzxF "$2" /proc/[0-9]*/environ | cut -d/ -f3)
read -r eof
kill -TERM $pids || exit
sleep "$1"
kill -KILL $pids"#;

/// The environment variable that identifies the command.
pub const TAG_VARIABLE: &str = "LOCK_WATCHDOG_TAG";

/// A process that waits for the death of this one. Dropping it leaves the command running.
#[derive(Debug)]
pub struct Watchdog(Child);

impl Watchdog {
    /// `grace` is the time between SIGTERM and SIGKILL. `tag` is the command's value of [`TAG_VARIABLE`].
    pub fn start(grace: Duration, tag: &str) -> io::Result<Watchdog> {
        Command::new("/bin/sh")
            .args(["-c", SCRIPT, "lock-watchdog"])
            .arg(format!("{:.3}", grace.as_secs_f64()))
            .arg(format!("{TAG_VARIABLE}={tag}"))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .map(Watchdog)
            .map_err(|error| io::Error::new(error.kind(), format!("cannot run /bin/sh: {error}")))
    }

    /// Sets the process to stop.
    pub fn watch(mut self, child: &tokio::process::Child) -> io::Result<Watchdog> {
        if let (Some(pipe), Some(pid)) = (self.0.stdin.as_mut(), child.id()) {
            pipe.write_all(format!("{pid}\n").as_bytes())?;
        }
        Ok(self)
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // Before the pipe closes: another process may get the command's id.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
