//! Bounds the memory of a decoded request before it is decoded. An empty operation has two bytes in a
//! transaction, and hundreds in memory.

use raft_etcd::Error;

use crate::settings::config::MAX_TXN_OPS;

/// The maximum number of conditions and operations in a transaction, nested ones included, and of objects and
/// arrays in a JSON request.
const MAX_ELEMENTS: usize = MAX_TXN_OPS;
/// The approximate memory of one of them.
const ELEMENT_BYTES: usize = 1 << 10;
/// The maximum nesting of transactions. The protobuf decoder accepts no more.
const MAX_DEPTH: usize = 50;

/// Returns the approximate memory for decoding a `TxnRequest` in protobuf.
pub(super) fn of_transaction(message: &[u8]) -> Result<usize, Error> {
    memory(count_elements(message, MAX_DEPTH))
}

/// Returns the approximate memory for decoding JSON. Keys and values are in Base64, so they contain none of
/// the characters that are counted.
pub(super) fn of_json(text: &[u8]) -> Result<usize, Error> {
    // A number or string needs far less memory than an object.
    let values = memchr::memchr_iter(b',', text).count() / 8;
    memory(memchr::memchr2_iter(b'{', b'[', text).count() + values)
}

fn memory(elements: usize) -> Result<usize, Error> {
    if elements > MAX_ELEMENTS { Err(Error::TOO_MANY_OPERATIONS) } else { Ok(elements * ELEMENT_BYTES) }
}

fn count_elements(transaction: &[u8], depth: usize) -> usize {
    let nested = |operation| {
        let transactions = fields(operation).filter(|(number, _)| *number == 4 && depth > 0);
        transactions.map(|(_, nested)| count_elements(nested, depth - 1)).sum::<usize>()
    };
    fields(transaction)
        .map(|(number, field)| 1 + if matches!(number, 2 | 3) { nested(field) } else { 0 })
        .sum()
}

/// Returns the number of each field, with its content if it is length-delimited. Stops at invalid data, as
/// the decoder does.
fn fields(mut message: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    std::iter::from_fn(move || {
        let key = varint(&mut message)?;
        let length = match key & 7 {
            0 => varint(&mut message).map(|_| 0)?,
            1 => 8,
            2 => usize::try_from(varint(&mut message)?).ok()?,
            5 => 4,
            // The start or end of a group.
            _ => 0,
        };
        Some((key >> 3, message.split_off(..length)?))
    })
}

fn varint(data: &mut &[u8]) -> Option<u64> {
    let length = data.iter().take(10).position(|byte| *byte < 0x80)? + 1;
    Some(data.split_off(..length)?.iter().rfold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}

#[cfg(test)]
mod tests {
    use raft_etcd::Message as _;
    use raft_etcd::messages::{RequestOp, TxnRequest};

    use super::*;

    #[test]
    fn nested_operations_count() {
        let nested = |count| {
            let inner = TxnRequest { failure: vec![RequestOp::default(); count], ..TxnRequest::default() };
            let success = vec![RequestOp { request_txn: Some(inner), ..RequestOp::default() }];
            // An unknown field comes first.
            [&b"\x78\x81\x01"[..], &TxnRequest { success, ..TxnRequest::default() }.encode_to_vec()].concat()
        };
        assert_eq!(of_transaction(&nested(200)), Ok(202 * ELEMENT_BYTES));
        assert_eq!(of_transaction(&nested(MAX_ELEMENTS)), Err(Error::TOO_MANY_OPERATIONS));
        assert_eq!(of_json(&b"{},".repeat(MAX_ELEMENTS)), Err(Error::TOO_MANY_OPERATIONS));
    }
}
