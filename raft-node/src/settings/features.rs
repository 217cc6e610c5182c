//! The enabled Cargo features. They are constants instead of `#[cfg]`, so that every build type-checks the
//! disabled code, which the compiler then removes.

/// Whether nodes serve the dashboard.
pub(crate) const DASHBOARD: bool = cfg!(feature = "dashboard");
/// Whether nodes can record what they do.
pub(crate) const RECORDER: bool = cfg!(feature = "recorder");
