//! The two calls of etcd that are measured, with the fields that they need. `rpc.proto` has the others.

use http::uri::PathAndQuery;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct PutResponse {}

/// Without `serializable`, the read is linearizable.
#[derive(Clone, PartialEq, prost::Message)]
struct RangeRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct KeyValue {
    #[prost(bytes = "vec", tag = "5")]
    value: Vec<u8>,
}

/// Sets a key.
pub(crate) async fn put(channel: &Channel, key: Vec<u8>, value: Vec<u8>) -> Result<(), Status> {
    let PutResponse {} = call(channel, "/etcdserverpb.KV/Put", PutRequest { key, value }).await?;
    Ok(())
}

/// Reads a key.
pub(crate) async fn get(channel: &Channel, key: Vec<u8>) -> Result<Option<Vec<u8>>, Status> {
    let answer: RangeResponse = call(channel, "/etcdserverpb.KV/Range", RangeRequest { key }).await?;
    Ok(answer.kvs.into_iter().next().map(|found| found.value))
}

async fn call<Q, A>(channel: &Channel, path: &'static str, request: Q) -> Result<A, Status>
where
    Q: prost::Message + 'static,
    A: prost::Message + Default + 'static,
{
    let mut client = Grpc::new(channel.clone());
    client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let codec = ProstCodec::<Q, A>::default();
    client.unary(Request::new(request), PathAndQuery::from_static(path), codec).await.map(|a| a.into_inner())
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn messages_are_those_of_etcd() {
        let request = PutRequest { key: b"k".into(), value: b"v".into() };
        assert_eq!(request.encode_to_vec(), b"\x0a\x01k\x12\x01v");
        // A header, then a pair with its revision.
        let answer =
            RangeResponse::decode(&b"\x0a\x02\x10\x01\x12\x08\x0a\x01k\x18\x02\x2a\x01v"[..]).unwrap();
        assert_eq!(answer.kvs, [KeyValue { value: b"v".into() }]);
    }
}
