//! The encoding of [`DiskRecords`]: a map from each server's id to its record. From
//! [`Level::FORK_DETECTION`](crate::types::Level::FORK_DETECTION) on, the map may also have a lineage, under
//! the empty key, which is no server's id. From level 6 on, it may have an extension, under the key `+`.

use alloc::boxed::Box;
use alloc::string::String;
use core::fmt;

use serde::de::{Error, MapAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::DiskRecords;
use crate::types::NodeId;

const LINEAGE: &str = "";
const EXTENSION: &str = "+";

impl Serialize for DiskRecords {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let length =
            self.members.len() + usize::from(self.lineage.is_some()) + usize::from(self.extension.is_some());
        let mut map = serializer.serialize_map(Some(length))?;
        for (id, record) in &self.members {
            map.serialize_entry(id, record)?;
        }
        if let Some(lineage) = &self.lineage {
            map.serialize_entry(LINEAGE, lineage)?;
        }
        if let Some(extension) = &self.extension {
            map.serialize_entry(EXTENSION, extension)?;
        }
        map.end()
    }
}

impl<'de> Deserialize<'de> for DiskRecords {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<DiskRecords, D::Error> {
        deserializer.deserialize_map(RecordsVisitor)
    }
}

struct RecordsVisitor;

impl<'de> Visitor<'de> for RecordsVisitor {
    type Value = DiskRecords;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map from server ids to disk records")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<DiskRecords, A::Error> {
        let mut records = DiskRecords::default();
        while let Some(key) = map.next_key::<String>()? {
            if key == LINEAGE {
                records.lineage = Some(Box::new(map.next_value()?));
            } else if key == EXTENSION {
                records.extension = Some(Box::new(map.next_value()?));
            } else {
                records.members.insert(NodeId::new(&key).map_err(Error::custom)?, map.next_value()?);
            }
        }
        Ok(records)
    }
}

impl fmt::Debug for DiskRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut tuple = f.debug_tuple("DiskRecords");
        tuple.field(&self.members);
        if let Some(lineage) = &self.lineage {
            tuple.field(lineage);
        }
        if let Some(extension) = &self.extension {
            tuple.field(extension);
        }
        tuple.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::extension::{Extension, ReadmissionRequest, ReadmissionVote};
    use crate::lineage::{Lineage, TermId, TermStart, Terms};
    use crate::types::{ClusterId, EntryId, LogIndex, Term};

    #[test]
    fn the_encoding_of_extensions_is_stable() {
        let last = EntryId { index: LogIndex(7), term: Term(2) };
        let request = ReadmissionRequest { id: 9, term: Some(Term(3)), last };
        let vote =
            ReadmissionVote { request: 9, term: Term(3), is_admitted: false, is_electable: true, last };
        for (extension, bytes) in [
            (Extension::ReadmissionRequest(request), &[1, 1, b'+', 0, 9, 1, 3, 7, 2][..]),
            (Extension::ReadmissionVote(vote), &[1, 1, b'+', 1, 9, 3, 0, 1, 7, 2]),
            (Extension::SyncTime(100), &[1, 1, b'+', 4, 100]),
        ] {
            let records = DiskRecords { extension: Some(Box::new(extension)), ..DiskRecords::default() };
            assert_eq!(postcard::to_vec(&records).unwrap(), bytes);
            assert_eq!(postcard::from_bytes(bytes), Ok(records));
        }
    }

    /// Logs and messages have these bytes. If this test fails, undo the change that made it fail.
    #[test]
    fn the_encoding_of_a_lineage_is_stable() {
        let entry = |index, term| EntryId { index: LogIndex(index), term: Term(term) };
        let mut terms = Terms::default();
        terms.insert(Term(3), TermStart { id: TermId::from_random(5 << 40), after: entry(7, 2) });
        let records = DiskRecords::default().with_lineage(Some(Lineage {
            cluster_id: Some(ClusterId(4)),
            terms,
            committed: entry(9, 3),
        }));
        let bytes = [1, 0, 1, 4, 1, 3, 5, 7, 2, 9, 3];
        assert_eq!(postcard::to_vec(&records).unwrap(), bytes);
        assert_eq!(postcard::from_bytes(&bytes), Ok(records));
    }
}
