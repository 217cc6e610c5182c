//! What this crate was built with. Constants, not `#[cfg]`, switch code off: so the compiler checks it in
//! every build, and leaves it out of the program.

/// Whether nodes serve the dashboard.
pub(crate) const DASHBOARD: bool = cfg!(feature = "dashboard");
/// Whether nodes can record what they do.
pub(crate) const RECORDER: bool = cfg!(feature = "recorder");
