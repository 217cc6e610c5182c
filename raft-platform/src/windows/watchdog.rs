//! Ends a child if this process dies. The child is in a job object, whose only handle this process has.

use std::io;
use std::os::windows::io::{AsRawHandle as _, FromRawHandle as _, OwnedHandle};
use std::ptr::null;
use std::time::Duration;

use tokio::process::Child;
use windows_sys::Win32::System::JobObjects::{
    AssignProcessToJobObject, CreateJobObjectW, JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE,
    JOBOBJECT_EXTENDED_LIMIT_INFORMATION, JobObjectExtendedLimitInformation, SetInformationJobObject,
};

use super::check;

/// The environment variable that identifies the command.
pub const TAG_VARIABLE: &str = "LOCK_WATCHDOG_TAG";

/// The job object. Dropping it leaves the command running.
#[derive(Debug)]
pub struct Watchdog(pub(super) OwnedHandle);

impl Watchdog {
    /// Creates the job object. Windows ends its processes without a grace period, and needs no tag.
    pub fn start(_grace: Duration, _tag: &str) -> io::Result<Watchdog> {
        // SAFETY: both arguments are optional.
        let job = unsafe { CreateJobObjectW(null(), null()) };
        check((!job.is_null()).into())?;
        // SAFETY: the handle is new, and nothing else owns it.
        let watchdog = Watchdog(unsafe { OwnedHandle::from_raw_handle(job) });
        watchdog.set_limits(JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE)?;
        Ok(watchdog)
    }

    /// Sets the process to end. Processes that it starts later end too.
    pub fn watch(self, child: &Child) -> io::Result<Watchdog> {
        if let Some(process) = child.raw_handle() {
            // SAFETY: both handles are open.
            check(unsafe { AssignProcessToJobObject(self.0.as_raw_handle(), process) })?;
        }
        Ok(self)
    }

    fn set_limits(&self, flags: u32) -> io::Result<()> {
        let mut limits = JOBOBJECT_EXTENDED_LIMIT_INFORMATION::default();
        limits.BasicLimitInformation.LimitFlags = flags;
        let job = self.0.as_raw_handle();
        let size = size_of_val(&limits) as u32;
        // SAFETY: the handle is open, and the structure is the one that this class expects.
        check(unsafe {
            SetInformationJobObject(job, JobObjectExtendedLimitInformation, (&raw const limits).cast(), size)
        })
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // If this fails, processes that the command has left behind end too.
        let _ = self.set_limits(0);
    }
}
