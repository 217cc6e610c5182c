//! The requests that simulated etcd clients send, and their responses.

use raft_etcd::messages::{
    CampaignRequest, CampaignResponse, CompactionRequest, DeleteRangeRequest, DeleteRangeResponse,
    HashKvRequest, HashKvResponse, HeaderResponse, LeaderRequest, LeaderResponse, LeaseGrantRequest,
    LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, LockRequest, LockResponse, ProclaimRequest, PutRequest,
    PutResponse, RangeRequest, RangeResponse, ResignRequest, ResponseHeader, ResponseOp, TxnRequest,
    TxnResponse, UnlockRequest,
};
use raft_etcd::{Backend, Error, calls};

#[derive(Clone, Debug)]
pub(crate) enum Call {
    Range(RangeRequest),
    Put(PutRequest),
    Delete(DeleteRangeRequest),
    Txn(TxnRequest),
    Compact(CompactionRequest),
    Hash(HashKvRequest),
    Grant(LeaseGrantRequest),
    Revoke(LeaseRevokeRequest),
    KeepAlive(Vec<i64>),
    TimeToLive(LeaseTimeToLiveRequest),
    Leases,
    Lock(LockRequest),
    Unlock(UnlockRequest),
    Campaign(CampaignRequest),
    Proclaim(ProclaimRequest),
    Resign(ResignRequest),
    Leader(LeaderRequest),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Response {
    Range(RangeResponse),
    Put(PutResponse),
    Delete(DeleteRangeResponse),
    Txn(TxnResponse),
    Header(HeaderResponse),
    Hash(HashKvResponse),
    Grant(LeaseGrantResponse),
    KeepAlive(Vec<Result<LeaseKeepAliveResponse, Error>>),
    TimeToLive(LeaseTimeToLiveResponse),
    Leases(LeaseLeasesResponse),
    Lock(LockResponse),
    Campaign(CampaignResponse),
    Leader(LeaderResponse),
}

impl Call {
    pub(crate) async fn run(self, node: impl Backend) -> Result<Response, Error> {
        let node = &node;
        Ok(match self {
            Call::Range(request) => Response::Range(calls::range(node, request).await?),
            Call::Put(request) => Response::Put(calls::put(node, request).await?),
            Call::Delete(request) => Response::Delete(calls::delete_range(node, request).await?),
            Call::Txn(request) => Response::Txn(calls::txn(node, request).await?),
            Call::Compact(request) => Response::Header(calls::compact(node, request).await?),
            Call::Hash(request) => Response::Hash(calls::hash_kv(node, request).await?),
            Call::Grant(request) => Response::Grant(calls::lease_grant(node, request).await?),
            Call::Revoke(request) => Response::Header(calls::lease_revoke(node, request).await?),
            Call::KeepAlive(ids) => Response::KeepAlive(calls::lease_keep_alive(node, &ids).await?),
            Call::TimeToLive(request) => {
                Response::TimeToLive(calls::lease_time_to_live(node, request).await?)
            }
            Call::Leases => Response::Leases(calls::lease_leases(node).await?),
            Call::Lock(request) => Response::Lock(calls::lock(node, request).await?),
            Call::Unlock(request) => Response::Header(calls::unlock(node, request).await?),
            Call::Campaign(request) => Response::Campaign(calls::campaign(node, request).await?),
            Call::Proclaim(request) => Response::Header(calls::proclaim(node, request).await?),
            Call::Resign(request) => Response::Header(calls::resign(node, request).await?),
            Call::Leader(request) => Response::Leader(calls::leader(node, request).await?),
        })
    }

    /// Whether the call may commit several commands. Then it has no single place in the log.
    pub(crate) fn has_steps(&self) -> bool {
        matches!(self, Call::KeepAlive(_) | Call::Lock(_) | Call::Campaign(_))
    }

    /// The ranges of the call, in all branches.
    pub(crate) fn ranges(&self) -> Vec<&RangeRequest> {
        let mut ranges = Vec::new();
        let mut open = match self {
            Call::Range(range) => return vec![range],
            Call::Txn(txn) => vec![txn],
            _ => Vec::new(),
        };
        while let Some(txn) = open.pop() {
            for operation in txn.success.iter().chain(&txn.failure) {
                ranges.extend(&operation.request_range);
                open.extend(&operation.request_txn);
            }
        }
        ranges
    }
}

impl Response {
    /// All headers that have a revision, those within a transaction too.
    pub(crate) fn headers(&mut self) -> Vec<&mut Option<ResponseHeader>> {
        let header = match self {
            Response::Txn(TxnResponse { header, responses, .. }) => {
                return std::iter::once(header).chain(headers_within(responses)).collect();
            }
            Response::KeepAlive(all) => {
                return all.iter_mut().flatten().map(|kept| &mut kept.header).collect();
            }
            Response::Range(response) => &mut response.header,
            Response::Put(response) => &mut response.header,
            Response::Delete(response) => &mut response.header,
            Response::Header(response) => &mut response.header,
            Response::Hash(response) => &mut response.header,
            Response::Grant(response) => &mut response.header,
            Response::TimeToLive(response) => &mut response.header,
            Response::Leases(response) => &mut response.header,
            Response::Lock(response) => &mut response.header,
            Response::Campaign(response) => &mut response.header,
            Response::Leader(response) => &mut response.header,
        };
        vec![header]
    }
}

fn headers_within(responses: &mut [ResponseOp]) -> Vec<&mut Option<ResponseHeader>> {
    let mut headers = Vec::new();
    for ResponseOp { response_range, response_put, response_delete_range, response_txn } in responses {
        headers.extend(response_range.iter_mut().map(|response| &mut response.header));
        headers.extend(response_put.iter_mut().map(|response| &mut response.header));
        headers.extend(response_delete_range.iter_mut().map(|response| &mut response.header));
        headers.extend(response_txn.iter_mut().flat_map(|nested| headers_within(&mut nested.responses)));
    }
    headers
}
