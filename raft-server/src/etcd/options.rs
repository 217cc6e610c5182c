//! Parses etcd's command line and variables, and ignores or refuses the flags that are not mapped.

use std::collections::BTreeMap;
use std::ffi::OsString;

use raft_common::system::setting_text::trim_setting;
use raft_node::settings::switch;

use crate::settings::etcd_flags::{EtcdFlag, Handling, split_flag};
use crate::settings::is_kubernetes_variable;

/// What a command line asks for.
pub(super) enum Invocation {
    Help,
    Version,
    Run(EtcdOptions),
}

/// The value of a flag or variable.
#[derive(Clone)]
pub(super) struct OptionValue {
    flag: EtcdFlag,
    /// The flag or variable, as messages name it.
    pub(super) origin: String,
    pub(super) text: String,
}

impl OptionValue {
    /// Prefixes a message with the flag or variable.
    pub(super) fn message(&self, text: impl std::fmt::Display) -> String {
        format!("{}: {text}", self.origin)
    }

    /// The items of a comma-separated list.
    pub(super) fn items(&self) -> impl Iterator<Item = &str> {
        self.text.split(',').map(str::trim)
    }

    /// Parses a switch. Go also accepts `t` and `f`.
    fn is_on(&self) -> Result<bool, String> {
        match self.text.as_str() {
            "t" | "T" => Ok(true),
            "f" | "F" => Ok(false),
            text => switch(text).map_err(|reason| self.message(reason)),
        }
    }
}

/// The options of a node.
#[derive(Default)]
pub(super) struct EtcdOptions {
    /// The mapped options by name, without empty values and switches that are off.
    pub(super) mapped: BTreeMap<&'static str, OptionValue>,
    pub(super) warnings: Vec<String>,
    /// Whether the setup is for Bitnami's image, which has other defaults for the address and the data.
    pub(super) is_bitnami: bool,
}

impl Invocation {
    /// # Errors
    /// When a flag is unknown, incomplete or refused.
    pub(super) fn parse(
        words: &[String],
        variables: impl Iterator<Item = (OsString, OsString)>,
    ) -> Result<Invocation, String> {
        let mut given = BTreeMap::new();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            let (name, inline) = split_flag(word).ok_or_else(|| {
                format!("{word:?} is not a flag: write --NAME=VALUE (see raft-server etcd --help)")
            })?;
            let flag = match name {
                "h" | "help" => return Ok(Invocation::Help),
                "version" => return Ok(Invocation::Version),
                _ => EtcdFlag::named(name)
                    .ok_or_else(|| format!("unknown flag --{name} (see raft-server etcd --help)"))?,
            };
            let text = match inline {
                Some(text) => text,
                None if flag.is_switch => "true",
                // An ignored flag without a value must not consume a security flag.
                None => words
                    .next()
                    .filter(|next| split_flag(next).is_none_or(|(name, _)| EtcdFlag::named(name).is_none()))
                    .ok_or_else(|| format!("--{name} needs a value"))?,
            };
            given.insert(flag.name, OptionValue { flag, origin: format!("--{name}"), text: text.to_owned() });
        }
        let mut options = EtcdOptions::default();
        for (name, value) in variables {
            let origin = trim_setting(&name.to_string_lossy()).to_owned();
            match EtcdFlag::of_variable(&origin) {
                Some(flag) if given.contains_key(flag.name) => {
                    options.warnings.push(format!("{origin} is ignored: --{} overrides it", flag.name));
                }
                Some(flag) => {
                    let text = trim_setting(value.to_str().ok_or_else(|| format!("{origin} is not UTF-8"))?);
                    if !text.is_empty() {
                        options.add(OptionValue { flag, origin, text: text.to_owned() })?;
                    }
                }
                // Without it, Bitnami's image requires a password.
                None if origin == "ALLOW_NONE_AUTHENTICATION" => {
                    match switch(trim_setting(&value.to_string_lossy())) {
                        Ok(false) => {
                            return Err(format!(
                                "{origin} is not supported: unset it, and use RAFT_TOKEN_FILE"
                            ));
                        }
                        is_on => options.is_bitnami = is_on.is_ok(),
                    }
                }
                None if origin.starts_with("ETCD_") && !is_kubernetes_variable(&origin) => {
                    options.warnings.push(format!("{origin} is ignored: it names no known flag of etcd"));
                }
                None => {}
            }
        }
        given.into_values().try_for_each(|value| options.add(value))?;
        Ok(Invocation::Run(options))
    }
}

impl EtcdOptions {
    fn add(&mut self, value: OptionValue) -> Result<(), String> {
        let OptionValue { flag, origin, text } = &value;
        let is_set = if flag.is_switch { value.is_on()? } else { !text.is_empty() };
        match flag.group.handling {
            Handling::Ignored => self.warnings.push(format!("{origin} is ignored: {}", flag.group.advice)),
            _ if !is_set => {}
            Handling::Mapped => drop(self.mapped.insert(flag.name, value)),
            Handling::Refused(except) if !flag.is_switch && except.contains(&text.as_str()) => {}
            Handling::Refused(_) => return Err(format!("{origin} is not supported: {}", flag.group.advice)),
        }
        Ok(())
    }
}
