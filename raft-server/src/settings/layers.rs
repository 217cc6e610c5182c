//! Combines the sources of settings. Flags override the environment, which overrides the file.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use raft_common::system::secrets::shown;
use raft_common::system::setting_text::trim_setting;
use raft_common::system::{setting_file, text};

use super::file::read_file;
use super::{CONFIG, SETTINGS};
use crate::path_expansion;

/// The default configuration file.
pub(crate) const DEFAULT_FILE: &str = "raft.toml";

/// Texts by the name of the setting.
pub(super) type RawValues = BTreeMap<&'static str, String>;

/// Why a setting cannot be used. Each message names its source.
pub(crate) type SettingsError = String;

/// The sources of settings. Later ones override earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SettingSource {
    File,
    Environment,
    Flag,
}

/// The given settings, by source.
#[derive(Debug, Default)]
pub(crate) struct SettingLayers {
    flags: RawValues,
    /// What the user wrote for a flag, if it was translated.
    flag_origins: RawValues,
    environment: RawValues,
    file: RawValues,
    /// The path of the file.
    pub(crate) path: PathBuf,
}

impl SettingLayers {
    /// Reads the flags, the `RAFT_` environment variables and the file. Empty variables count as unset.
    ///
    /// # Errors
    /// When the file cannot be read or contains an unknown key, or when a variable is not text.
    pub(crate) fn load(
        flags: &RawValues,
        variable: impl Fn(&str) -> Option<OsString>,
    ) -> Result<SettingLayers, SettingsError> {
        let layers = SettingLayers::without_file(flags, variable)?;
        let named = layers.effective_value(CONFIG).is_some();
        match setting_file::read(&layers.path) {
            Ok(bytes) => {
                let text =
                    text::decode(&bytes).map_err(|reason| format!("{} {reason}", layers.path.display()))?;
                layers.with_file(&text)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound && !named => Ok(layers),
            Err(error) => Err(format!("cannot read {}: {error}", layers.path.display())),
        }
    }

    /// Reads the flags and environment variables, and determines the path of the file.
    pub(crate) fn without_file(
        flags: &RawValues,
        variable: impl Fn(&str) -> Option<OsString>,
    ) -> Result<SettingLayers, SettingsError> {
        let mut layers = SettingLayers { flags: flags.clone(), ..SettingLayers::default() };
        for setting in SETTINGS {
            let Some(value) = variable(&setting.variable()) else { continue };
            let not_utf8 =
                |value: OsString| format!("{}: {} is not UTF-8", setting.variable(), value.display());
            let text = value.into_string().map_err(not_utf8)?;
            if !trim_setting(&text).is_empty() {
                layers.environment.insert(setting.name, text);
            }
        }
        layers.path = layers.read_path(CONFIG)?.unwrap_or_else(|| DEFAULT_FILE.into());
        Ok(layers)
    }

    /// Makes messages name these origins instead of the flags.
    pub(crate) fn with_flag_origins(self, flag_origins: RawValues) -> SettingLayers {
        SettingLayers { flag_origins, ..self }
    }

    /// Adds the settings of the file.
    pub(crate) fn with_file(mut self, text: &str) -> Result<SettingLayers, SettingsError> {
        self.file = read_file(&self.path, text)?;
        Ok(self)
    }

    /// Returns the value that applies, without surrounding characters that the user did not mean, and its
    /// source.
    pub(crate) fn effective_value(&self, name: &str) -> Option<(SettingSource, &str)> {
        self.given(name).map(|(layer, text)| (layer, trim_setting(text)))
    }

    /// Returns the value that applies, unchanged, and its source.
    fn given(&self, name: &str) -> Option<(SettingSource, &str)> {
        debug_assert!(SETTINGS.iter().any(|setting| setting.name == name), "{name} is not in the table");
        let layers = [
            (SettingSource::Flag, &self.flags),
            (SettingSource::Environment, &self.environment),
            (SettingSource::File, &self.file),
        ];
        layers.into_iter().find_map(|(layer, texts)| Some((layer, texts.get(name)?.as_str())))
    }

    /// Parses the value that applies. Returns `None` if there is none.
    ///
    /// # Errors
    /// When `read` refuses the value. The error names the flag, the variable, or the file and its key.
    pub(crate) fn read<T, E: ToString>(
        &self,
        name: &str,
        read: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, SettingsError> {
        self.read_given(name, |text| read(trim_setting(text)).map_err(|error| error.to_string()))
    }

    /// Parses a path. The unchanged text is checked too, because a file may have exactly this name.
    ///
    /// # Errors
    /// As [`SettingLayers::read`].
    pub(crate) fn read_path(&self, name: &str) -> Result<Option<PathBuf>, SettingsError> {
        // Programs that read a file of variables may keep a comment after a value. A path would silently
        // include it, while all other kinds of value would be invalid.
        if let Some((SettingSource::Environment, text)) = self.given(name)
            && text.split_once('#').is_some_and(|(before, _)| before.ends_with(char::is_whitespace))
            && !Path::new(text).exists()
        {
            let reason = format!("{:?} contains a comment: put it on a line of its own", shown(text));
            return Err(format!("{}: {reason}", self.origin(name)));
        }
        self.read_given(name, path_expansion::parse)
    }

    fn read_given<T>(
        &self,
        name: &str,
        read: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<Option<T>, SettingsError> {
        let Some((_, text)) = self.given(name) else { return Ok(None) };
        let value =
            if trim_setting(text).is_empty() { Err("must not be empty".to_owned()) } else { read(text) };
        value.map(Some).map_err(|reason| format!("{}: {reason}", self.origin(name)))
    }

    /// Returns the name of a setting in the source whose value applies, for messages.
    pub(super) fn origin(&self, name: &str) -> String {
        let Some((layer, _)) = self.given(name) else { return String::new() };
        let key = name.replace('-', "_");
        match layer {
            SettingSource::Flag => {
                self.flag_origins.get(name).cloned().unwrap_or_else(|| format!("--{name}"))
            }
            SettingSource::Environment => format!("RAFT_{}", key.to_uppercase()),
            SettingSource::File => format!("{}: {key}", self.path.display()),
        }
    }
}
