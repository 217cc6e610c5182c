//! Stops a child and all its descendants. They are in the watchdog's job object.

use std::os::windows::io::AsRawHandle as _;
use std::ptr::null_mut;

use tokio::process::Child;
use windows_sys::Win32::System::JobObjects::{
    JOBOBJECT_BASIC_ACCOUNTING_INFORMATION, JobObjectBasicAccountingInformation, QueryInformationJobObject,
    TerminateJobObject,
};

use super::process::request_stop;
use super::watchdog::Watchdog;

/// Never exists: orphans stay in the job object.
#[derive(Debug)]
pub struct Subreaper(());

impl Subreaper {
    /// Returns `None`.
    #[must_use]
    pub fn start() -> Option<Subreaper> {
        None
    }
}

/// Returns false: this process adopts no orphans.
pub fn reap_orphans() -> bool {
    false
}

/// A child and its descendants. Dropping it leaves them running.
#[derive(Debug)]
pub struct ProcessTree(Option<Watchdog>);

impl ProcessTree {
    /// `watchdog` watches the child. Without it, only the child can be killed.
    #[must_use]
    pub fn new(_child: &Child, _tag: &str, watchdog: Option<Watchdog>, _: Option<Subreaper>) -> ProcessTree {
        ProcessTree(watchdog)
    }

    /// Does nothing: this process adopts no orphans.
    pub fn update_orphans(&mut self, _: &Child) {}

    /// Does nothing: a child receives Ctrl-Break instead.
    pub fn forward_ctrl_c(&mut self, _: &Child) {}

    /// Does nothing, for the same reason.
    pub fn stop_those_ignoring_ctrl_c(&mut self, _: &Child) {}

    /// Sends Ctrl-Break to the child's process group. Without a console, it terminates every process.
    pub fn request_stop(&mut self, child: &Child) {
        if request_stop(child).is_err() {
            self.terminate_job();
        }
    }

    /// Terminates every process.
    pub fn kill(&mut self, child: &mut Child) {
        self.terminate_job();
        // This fails if the child has exited.
        let _ = child.start_kill();
    }

    /// Whether any process still runs.
    pub fn is_running(&mut self) -> bool {
        let Some(Watchdog(job)) = &self.0 else { return false };
        let mut counts = JOBOBJECT_BASIC_ACCOUNTING_INFORMATION::default();
        let class = JobObjectBasicAccountingInformation;
        let size = size_of_val(&counts) as u32;
        // SAFETY: the handle is open, and the structure is the one that this class expects.
        unsafe {
            QueryInformationJobObject(job.as_raw_handle(), class, (&raw mut counts).cast(), size, null_mut());
        }
        counts.ActiveProcesses > 0
    }

    fn terminate_job(&self) {
        if let Some(Watchdog(job)) = &self.0 {
            // SAFETY: the handle is open.
            unsafe { TerminateJobObject(job.as_raw_handle(), 1) };
        }
    }
}
