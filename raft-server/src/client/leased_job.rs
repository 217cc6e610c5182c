//! Runs the command of `lock`, `elect` or `queue work`, and stops it before its lease can expire.

use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use raft_platform::child::Command;
use raft_platform::process::exit_signal;
use raft_platform::signals::SuspendGuard;
use tokio::time::{sleep, timeout};

use super::job::{FirstSignal, Job, JobExit, MIN_GRACE_PERIOD, StopTimeouts};
use crate::failure::{EXIT_INTERRUPTED, Failure, print_notice};
use crate::signals::Signals;

/// The variable in which the command gets its fencing token.
pub(super) const TOKEN_VARIABLE: &str = "RAFT_FENCING_TOKEN";
/// How long to wait for killed processes once the lease is lost. Those of another user cannot be killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// A command that may run only while a lease lasts.
pub(super) struct LeasedJob {
    pub(super) job: Job,
    ttl: Duration,
    /// A suspended process could neither renew the lease nor stop the command.
    _guard: Option<SuspendGuard>,
}

impl LeasedJob {
    /// Starts a command under a lease with this TTL.
    pub(super) fn spawn(command: &mut Command, token: u64, ttl: Duration) -> io::Result<LeasedJob> {
        let guard = SuspendGuard::ignore_suspend()?;
        let job = Job::spawn(command.env(TOKEN_VARIABLE, token.to_string()), MIN_GRACE_PERIOD.min(ttl / 10))?;
        Ok(LeasedJob { job, ttl, _guard: Some(guard) })
    }

    /// Waits for the command. Returns `None` if it was stopped, because the lease was about to end.
    pub(super) async fn run(
        &mut self,
        remaining: impl Fn() -> Duration,
        first_signal: FirstSignal,
        signals: &mut Signals,
    ) -> io::Result<Option<JobExit>> {
        let ttl = self.ttl;
        let job = &mut self.job;
        let timeouts = StopTimeouts { grace_period: ttl, command: Duration::MAX };
        tokio::select! {
            exit = job.supervise(timeouts, first_signal, signals) => return exit.map(Some),
            // The job gets the last fifth of the time to exit gracefully.
            () = lease_nearly_expired(ttl, &remaining, ttl / 5) => {}
        }
        job.request_stop();
        // The job ends even if the lease is renewed meanwhile. The margin is for finding its processes.
        let over = timeout(remaining(), lease_nearly_expired(ttl, &remaining, ttl / 50));
        let grace_period = sleep(MIN_GRACE_PERIOD.min(ttl / 10));
        tokio::select! {
            () = job.wait_for_all(Duration::MAX) => {}
            _ = async { tokio::join!(over, grace_period) } => {}
        }
        if timeout(KILL_TIMEOUT, job.wait_for_all(Duration::ZERO)).await.is_err() {
            print_notice("some processes of the command could not be killed, and still run");
        }
        Ok(None)
    }
}

/// Returns once no more than `margin` remains of the lease. Polls, because timers stop while the host is
/// suspended.
async fn lease_nearly_expired(ttl: Duration, remaining: impl Fn() -> Duration, margin: Duration) {
    while let Some(left) = remaining().checked_sub(margin).filter(|left| !left.is_zero()) {
        sleep(left.min(ttl / 20).min(MIN_GRACE_PERIOD)).await;
    }
}

/// Makes this process end as its command has.
pub(super) fn exit_like(status: ExitStatus, signals: &Signals) -> Result<(), Failure> {
    match exit_code(status) {
        0 => Ok(()),
        // As in a shell, a command that has handled Ctrl-C lets the calling script continue.
        EXIT_INTERRUPTED if signals.was_ctrl_c() && exit_signal(status).is_some() => {
            Err(Failure::signal(EXIT_INTERRUPTED))
        }
        code => Err(Failure::silent(code)),
    }
}

/// The exit code as a shell reports it.
pub(super) fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| Some(128 + exit_signal(status)?));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use raft_common::leases::keep_alive::{LeaseBackend, LeaseState};
    use raft_node::blocking;
    use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};

    use super::*;

    /// How long a test waits for anything.
    const TEST_TIMEOUT: Duration = Duration::from_mins(1);

    /// A cluster that renews every lease.
    struct AlwaysRenews;

    impl LeaseBackend for AlwaysRenews {
        async fn keep(&self, _: u64, _: Duration) -> Result<(), blocking::Failure> {
            Ok(())
        }

        async fn revoke(&self, _: u64, _: Duration) -> Result<(), blocking::Failure> {
            unreachable!("the tests only run the command")
        }
    }

    /// Runs a script that prints `ready`, with a lease of which so much is left. Soon after, `meanwhile` does
    /// something to the lease. Returns whether the lease lasted, and what else the script printed.
    fn run_script(
        script: &str,
        ttl: Duration,
        left: Duration,
        meanwhile: impl AsyncFnOnce(&LeaseState),
    ) -> (bool, String) {
        let work = async {
            let mut signals = Signals::install().expect("signals");
            let mut shell = Command::new("sh");
            shell.args(["-c", script]).stdout(Stdio::piped()).kill_on_drop(true);
            let mut child = shell.spawn().expect("a shell");
            let mut output = BufReader::new(child.stdout.take().expect("its output"));
            let mut text = String::new();
            output.read_line(&mut text).await.expect("it is ready");
            let lease = LeaseState::new(1, ttl, ttl - left);
            assert!(lease.rely());
            let later = async {
                sleep(Duration::from_millis(100)).await;
                meanwhile(&lease).await;
                std::future::pending().await
            };
            let mut job = LeasedJob { job: Job::of(child), ttl, _guard: None };
            let lasted = tokio::select! {
                exit = job.run(|| lease.left(), FirstSignal::Stops, &mut signals) => {
                    exit.expect("no failure").is_some()
                }
                never = later => never,
            };
            text.clear();
            output.read_to_string(&mut text).await.expect("it has ended");
            (lasted, text)
        };
        let runtime = crate::runtime().expect("a runtime");
        runtime.block_on(async { timeout(TEST_TIMEOUT, work).await }).expect("it ends in time")
    }

    /// The lease is renewed during the command's grace period.
    #[test]
    fn a_late_renewal_does_not_prevent_stopping_the_command() {
        let ttl = Duration::from_secs(2);
        let script = "trap '' TERM; echo ready; exec sleep 120";
        let keep = async |lease: &LeaseState| lease.keep(&AlwaysRenews, ttl / 100).await;
        assert_eq!(run_script(script, ttl, ttl / 5, keep), (false, String::new()));
    }

    /// When the host resumes, the clock has jumped, and the timers have not.
    #[test]
    fn a_command_is_stopped_after_a_host_suspend_and_can_clean_up() {
        let script = "trap 'kill $!; echo clean; exit' TERM; sleep 30 >/dev/null & echo ready; wait";
        let ttl = Duration::from_secs(30);
        let (lasted, output) = run_script(script, ttl, ttl, async |lease| assert!(lease.lose()));
        assert_eq!((lasted, output.as_str()), (false, "clean\n"));
    }
}
