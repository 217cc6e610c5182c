//! Names settings in messages as the user's program does. Messages are written with the flags of
//! `raft-server`, whereas Rust, Python and C programs use the settings' keys.

use std::sync::atomic::{AtomicBool, Ordering};

use super::Setting;

static HAS_FLAGS: AtomicBool = AtomicBool::new(false);

/// Declares that this process takes its settings as flags, so that messages keep them.
pub fn name_settings_as_flags() {
    HAS_FLAGS.store(true, Ordering::Relaxed);
}

/// Whether this process is `raft-server`, which also takes its settings from the environment.
pub(crate) fn has_flags() -> bool {
    HAS_FLAGS.load(Ordering::Relaxed)
}

/// Replaces the flags of settings in a message with their keys, unless this process has the flags.
pub(crate) fn with_setting_names(message: &str) -> String {
    if has_flags() {
        return message.to_owned();
    }
    let rename = |word: &str| {
        let flag = word.trim_end_matches([' ', ',', '.', ':', ';', ')']);
        let setting = Setting::named(flag.strip_prefix("--")?).ok()?;
        Some(format!("`{}`{}", setting.key(), &word[flag.len()..]))
    };
    message.split_inclusive(' ').map(|word| rename(word).unwrap_or_else(|| word.to_owned())).collect()
}
