//! The objects and versions that nodes advertise in the connection handshake, and their compatibility check.

use std::collections::BTreeMap;

use super::running_objects::{RunningObject, RunningObjects};

/// The name of an object, and the highest version that a node supports.
pub(crate) type ObjectVersion = (String, u32);

/// The objects of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SupportedObjects {
    default_object: Option<ObjectVersion>,
    shared: Vec<ObjectVersion>,
    /// The fingerprints of their code, by name. Only Python's objects have one.
    codes: BTreeMap<String, u64>,
}

impl SupportedObjects {
    pub(crate) fn of(objects: &RunningObjects) -> SupportedObjects {
        let supported = |object: &RunningObject| (object.name().to_owned(), object.latest);
        // A peer that is behind still requires a removed object.
        let shared = objects.including_removed().filter(|object| !object.address.is_default());
        SupportedObjects {
            default_object: objects.default_object().map(supported),
            shared: shared.map(supported).collect(),
            codes: objects.iter().filter_map(|it| Some((it.name().to_owned(), it.code?))).collect(),
        }
    }

    /// Parses the results of [`SupportedObjects::texts`].
    pub(crate) fn parse(default_object: Option<&str>, shared: Option<&str>) -> SupportedObjects {
        let supported = |text: &str| {
            let (name, version) = text.split_once(' ')?;
            Some((name.to_owned(), version.parse().unwrap_or(0)))
        };
        let shared = shared.unwrap_or_default().split(',').filter_map(supported).collect();
        SupportedObjects {
            default_object: default_object.and_then(supported),
            shared,
            codes: BTreeMap::new(),
        }
    }

    /// Adds the fingerprints from the result of [`SupportedObjects::codes_text`].
    pub(crate) fn with_codes(self, text: Option<&str>) -> SupportedObjects {
        let codes = self.all().zip(text.unwrap_or_default().split(','));
        let codes =
            codes.filter_map(|((name, _), code)| Some((name.clone(), u64::from_str_radix(code, 16).ok()?)));
        SupportedObjects { codes: codes.collect(), ..self }
    }

    /// Returns the fingerprints in hexadecimal, in the order of [`SupportedObjects::all`]: `1f,,c0`.
    pub(crate) fn codes_text(&self) -> Option<String> {
        let text =
            |(name, _): &ObjectVersion| self.code_of(name).map_or(String::new(), |it| format!("{it:x}"));
        (!self.codes.is_empty()).then(|| self.all().map(text).collect::<Vec<_>>().join(","))
    }

    /// The fingerprint of an object's code, if the node has advertised one.
    pub(crate) fn code_of(&self, name: &str) -> Option<u64> {
        self.codes.get(name).copied()
    }

    /// Returns the texts for the default object and for the shared ones: `bank 2` and `hits 1,users 3`.
    pub(crate) fn texts(&self) -> (Option<String>, Option<String>) {
        let text = |(name, version): &ObjectVersion| format!("{name} {version}");
        let shared: Vec<String> = self.shared.iter().map(text).collect();
        (self.default_object.as_ref().map(text), (!shared.is_empty()).then(|| shared.join(",")))
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &ObjectVersion> {
        self.default_object.iter().chain(&self.shared)
    }

    /// The highest version that the node supports, if it has the object.
    pub(crate) fn version_of(&self, name: &str) -> Option<u32> {
        self.all().find(|(other, _)| other == name).map(|(_, version)| *version)
    }

    /// Checks that the node can be in one cluster with this node, which has `ours`. Either may have shared
    /// objects that the cluster does not run yet.
    ///
    /// # Errors
    /// Why it cannot, from this node's point of view.
    pub(crate) fn check(&self, ours: &RunningObjects) -> Result<(), String> {
        let their_name = self.default_object.as_ref().map(|(name, _)| name.as_str());
        let our_name = ours.default_object().map(RunningObject::name);
        if their_name != our_name {
            return Err(format!(
                "it runs {}, and this node runs {}: all nodes of a cluster run the same one. A running \
                 cluster can only get shared objects",
                describe_default_object(their_name),
                describe_default_object(our_name)
            ));
        }
        ours.iter().try_for_each(|object| self.check_object(object))
    }

    fn check_object(&self, object: &RunningObject) -> Result<(), String> {
        let name = object.name();
        let current = object.current();
        match self.version_of(name) {
            None if current > 0 => Err(format!(
                "it lacks the object {name}, which the cluster runs: start it with the same objects as the \
                 other members"
            )),
            Some(version) if version < current => Err(format!(
                "it supports the state machine {name} up to version {version}, and the cluster runs version \
                 {current}: install the code of the other members on it"
            )),
            _ => Ok(()),
        }
    }
}

fn describe_default_object(name: Option<&str>) -> String {
    name.map_or("the key-value store".to_owned(), |name| format!("the state machine {name}"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use raft_core::parts::Address;

    use super::*;

    fn objects(addresses: &[Address]) -> RunningObjects {
        RunningObjects::new(
            addresses.iter().map(|address| Arc::new(RunningObject::new(address.clone(), 3))).collect(),
        )
    }

    #[test]
    fn nodes_of_one_cluster_have_one_default_object() {
        let bank = objects(&[Address::default_object("bank").unwrap()]);
        let check = |ours, theirs| SupportedObjects::parse(theirs, None).check(ours);
        let none = RunningObjects::default();
        assert_eq!(check(&none, None), Ok(()));
        assert_eq!(check(&bank, Some("bank 1")), Ok(()));
        assert!(check(&none, Some("bank 1")).unwrap_err().contains("it runs the state machine bank"));
        assert!(check(&bank, None).unwrap_err().contains("it runs the key-value store"));
        assert!(check(&bank, Some("shop 1")).unwrap_err().contains("shop"));
        bank.default_object().unwrap().switch(2);
        assert!(check(&bank, Some("bank 1")).unwrap_err().contains("up to version 1"));
        assert_eq!(check(&bank, Some("bank 2")), Ok(()));
    }

    #[test]
    fn fingerprints_are_optional_for_each_object() {
        let parse = |codes| SupportedObjects::parse(Some("bank 1"), Some("hits 1,users 3")).with_codes(codes);
        let codes = |objects: &SupportedObjects| ["bank", "hits", "users"].map(|name| objects.code_of(name));
        let objects = parse(Some("1f,,c0"));
        assert_eq!(codes(&objects), [Some(0x1f), None, Some(0xc0)]);
        assert_eq!(objects.codes_text().as_deref(), Some("1f,,c0"));
        assert_eq!((codes(&parse(None)), parse(None).codes_text()), ([None; 3], None));
        assert_eq!(codes(&parse(Some("no,2"))), [None, Some(2), None]);
    }

    #[test]
    fn a_node_may_lack_a_shared_object_until_the_cluster_runs_it() {
        let ours = objects(&["users", "hits"].map(|name| Address::shared(name).unwrap()));
        let (default_object, shared) = SupportedObjects::of(&ours).texts();
        assert_eq!((default_object, shared.as_deref()), (None, Some("hits 3,users 3")));
        let check = |theirs| SupportedObjects::parse(None, theirs).check(&ours);
        assert_eq!(check(None), Ok(()));
        ours.named("users").unwrap().switch(2);
        assert!(check(Some("hits 3")).unwrap_err().contains("it lacks the object users"));
        assert!(check(Some("users 1")).unwrap_err().contains("users up to version 1"));
        assert_eq!(check(Some("orders 1,users 2")), Ok(()));
    }
}
