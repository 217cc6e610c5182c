//! Hashes the snapshot of an in-memory object, for the comparison with its replicas.
//!
//! Equal states can have different snapshots, so the digest leaves out the order of dictionaries, shared
//! references, and whatever `raft_py._objects.snapshots` excludes.

use twox_hash::XxHash3_64;

/// For each part of an object, the attributes to leave out, or `None` to leave out the whole part.
pub(crate) type Exclusions = Vec<Option<Vec<String>>>;

/// Returns the digest of `[head,part,…]` or `{"state":[head,part,…],…}`, or `None` if no part counts.
pub(crate) fn of_snapshot(snapshot: &[u8], exclusions: &Exclusions) -> Option<u64> {
    let last = exclusions.iter().rposition(Option::is_some)?;
    let mut json = Json(snapshot.strip_prefix(br#"{"state":"#).unwrap_or(snapshot));
    json.skip(b'[');
    json.value(&[]);
    let mut digest = 0;
    for excluded in &exclusions[..=last] {
        json.skip(b',');
        let part = json.value(excluded.as_deref().unwrap_or_default());
        digest = combine(digest, if excluded.is_some() { part } else { 0 });
    }
    Some(digest)
}

fn combine(first: u64, second: u64) -> u64 {
    XxHash3_64::oneshot([first, second].map(u64::to_le_bytes).as_flattened())
}

/// The rest of a text that the codec has written: JSON without white space.
struct Json<'a>(&'a [u8]);

impl<'a> Json<'a> {
    fn skip(&mut self, byte: u8) -> bool {
        self.0.strip_prefix(&[byte]).map(|rest| self.0 = rest).is_some()
    }

    /// Hashes the next value. If it is an object, the `excluded` keys do not count.
    fn value(&mut self, excluded: &[String]) -> u64 {
        match self.0.first() {
            Some(b'[') => self.fold(b']', |json, hash| combine(hash, json.value(&[]))),
            Some(b'{') => self.fold(b'}', |json, sum| sum.wrapping_add(json.member(excluded))),
            _ => XxHash3_64::oneshot(self.scalar()),
        }
    }

    /// Visits the elements of the array or object that begins here.
    fn fold(&mut self, end: u8, mut add: impl FnMut(&mut Self, u64) -> u64) -> u64 {
        self.0 = self.0.get(1..).unwrap_or_default();
        let mut hash = u64::from(end);
        while !self.skip(end) && !self.0.is_empty() {
            self.skip(b',');
            hash = add(self, hash);
        }
        hash
    }

    fn member(&mut self, excluded: &[String]) -> u64 {
        let key = self.scalar();
        self.skip(b':');
        let value = match key {
            br#""$dict""# if self.0.starts_with(b"[") => {
                self.fold(b']', |json, sum| sum.wrapping_add(json.value(&[])))
            }
            _ => self.value(&[]),
        };
        let is_excluded = excluded
            .iter()
            .any(|name| key.get(1..=name.len()) == Some(name.as_bytes()) && key.len() == name.len() + 2);
        if is_excluded { 0 } else { combine(XxHash3_64::oneshot(key), value) }
    }

    /// Takes a string with its quotes, a number or a literal. It has at least one byte, unless the text ends.
    fn scalar(&mut self) -> &'a [u8] {
        let mut end = 1;
        if self.0.starts_with(b"\"") {
            while let Some(byte) = self.0.get(end) {
                end += if *byte == b'\\' { 2 } else { 1 };
                if *byte == b'"' {
                    break;
                }
            }
        } else {
            end += self.0.iter().skip(1).take_while(|byte| !matches!(byte, b',' | b']' | b'}')).count();
        }
        let (scalar, rest) = self.0.split_at(end.min(self.0.len()));
        self.0 = rest;
        scalar
    }
}
