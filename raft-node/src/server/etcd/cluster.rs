//! etcd's Cluster and Maintenance services, and gRPC's health service.

use raft_core::access::TokenRole;
use raft_core::types::{LogIndex, NodeId};
use raft_etcd::messages::{
    AlarmAction, AlarmMember, AlarmRequest, AlarmResponse, AlarmType, Empty, HashKvRequest, HashResponse,
    HeaderResponse, HealthCheckRequest, HealthCheckResponse, Member, MemberListRequest, MemberPromoteRequest,
    MemberRemoveRequest, MembersResponse, MoveLeaderRequest, ResponseHeader, ServingStatus, StatusResponse,
};
use raft_etcd::{Backend as _, Code, Error, VERSION, calls, member_id};

use super::call::Call;
use super::codec::BidiStream;
use crate::client;
use crate::node::access::RequiredAccess;
use crate::node::{Change, Consistency, MemberStatus, Node, ReadOptions};
use crate::settings::config::TlsMode;

/// Returns the header of a response that is not about the store.
fn header(call: &Call) -> Option<ResponseHeader> {
    call.origin().header(LogIndex::ZERO).map(|header| ResponseHeader { revision: 0, ..header })
}

fn is_learner(member: &MemberStatus) -> bool {
    member.role == "learner"
}

fn members(call: &Call) -> MembersResponse {
    let scheme = if call.node.handle().config().tls.mode == TlsMode::Required { "https" } else { "http" };
    let member = |member: MemberStatus| {
        let urls = vec![format!("{scheme}://{}", member.address)];
        Member {
            id: member_id(&member.node_id),
            name: member.node_id.to_string(),
            peer_urls: urls.clone(),
            client_urls: urls,
            is_learner: is_learner(&member),
        }
    };
    MembersResponse {
        header: header(call),
        members: call.node.handle().members().members.into_iter().map(member).collect(),
    }
}

fn find(call: &Call, id: u64) -> Option<MemberStatus> {
    call.node.handle().members().members.into_iter().find(|member| member_id(&member.node_id) == id)
}

/// Waits until this node knows the members of the moment of the call.
async fn catch_up(call: &Call) -> Result<(), Error> {
    Ok(call.node.handle().catch_up(ReadOptions { timeout: call.timeout(), ..ReadOptions::default() }).await?)
}

/// Lists the members. As in etcd, that needs no token: some clients ask before they log in, and
/// `etcdctl endpoint health --cluster` checks only the members that it gets without one.
pub(super) async fn member_list(call: &Call, request: MemberListRequest) -> Result<MembersResponse, Error> {
    if call.metadata.authorization.is_some() {
        call.node.handle().admit(call.metadata.credentials(), RequiredAccess::Token(TokenRole::Read)).await?;
    }
    if request.linearizable {
        catch_up(call).await?;
    }
    Ok(members(call))
}

pub(super) async fn member_remove(
    call: &Call,
    request: MemberRemoveRequest,
) -> Result<MembersResponse, Error> {
    catch_up(call).await?;
    let id = find(call, request.id).ok_or(Error::MEMBER_NOT_FOUND)?.node_id;
    call.node.handle().change_members(Change::Remove { id, force: false }, call.timeout()).await?;
    // This node may not have heard of the change yet, and never will if it was removed.
    let mut left = members(call);
    left.members.retain(|member| member.id != request.id);
    Ok(left)
}

pub(super) async fn member_promote(
    call: &Call,
    request: MemberPromoteRequest,
) -> Result<MembersResponse, Error> {
    catch_up(call).await?;
    let member = find(call, request.id).ok_or(Error::MEMBER_NOT_FOUND)?;
    if !is_learner(&member) {
        return Err(Error::MEMBER_NOT_LEARNER);
    }
    // The node would promote it whenever it has caught up, long after the client has seen an error.
    if !has_caught_up(call.node.handle(), &member.node_id).await.ok_or(Error::NO_LEADER)? {
        return Err(Error::LEARNER_NOT_READY);
    }
    call.node.handle().change_members(Change::Promote { id: member.node_id }, call.timeout()).await?;
    let mut all = members(call);
    all.members.iter_mut().for_each(|member| member.is_learner &= member.id != request.id);
    Ok(all)
}

/// Whether the leader hears a member, and that has nine tenths of the log, as etcd asks.
async fn has_caught_up(node: &Node, id: &NodeId) -> Option<bool> {
    let (committed, matched) = if node.leader().is_leader {
        let status = node.status().await;
        let peer = status.peers.get(id).filter(|peer| peer.reachable);
        (status.commit_index.0, peer.map(|peer| peer.match_index.0))
    } else {
        let status: client::Status = node.ask_leader("/api/status".to_owned()).await?;
        let peer = status.peers.get(id.as_str()).filter(|peer| peer.reachable);
        (status.commit_index, peer.map(|peer| peer.match_index))
    };
    Some(matched.is_some_and(|matched| matched >= committed - committed / 10))
}

/// Transfers leadership. Unlike etcd, any node accepts this.
pub(super) async fn move_leader(call: &Call, request: MoveLeaderRequest) -> Result<HeaderResponse, Error> {
    let to: NodeId = find(call, request.target_id).ok_or(Error::BAD_TRANSFEREE)?.node_id;
    call.node.handle().transfer(Some(to), call.timeout()).await?;
    Ok(HeaderResponse { header: header(call) })
}

pub(super) async fn status(call: &Call, _: Empty) -> Result<StatusResponse, Error> {
    let revision = calls::revision(call, Consistency::Stale).await?;
    let status = call.node.status_report().await.status;
    let mut errors: Vec<String> =
        status.leader_id.is_none().then(|| Error::NO_LEADER.to_string()).into_iter().collect();
    errors.extend(alarms(call).iter().map(|alarm| format!("memberID:{} alarm:NOSPACE ", alarm.member_id)));
    // Tools divide by the size.
    let db_size = call.node.handle().node_metrics().store_bytes.get().max(1).cast_signed();
    let origin = call.origin();
    let own = status.members.iter().find(|member| member.node_id == status.node_id);
    Ok(StatusResponse {
        header: origin.header(revision),
        version: VERSION.to_owned(),
        db_size,
        leader: status.leader_id.as_ref().map_or(0, member_id),
        raft_index: status.commit_index.0,
        raft_term: origin.term,
        raft_applied_index: status.last_applied.0,
        errors,
        db_size_in_use: db_size,
        is_learner: own.is_some_and(is_learner),
        db_size_quota: max_store_bytes(call.node.handle()).cast_signed(),
    })
}

/// Returns the alarms of this node.
fn alarms(call: &Call) -> Vec<AlarmMember> {
    let no_space = AlarmMember { member_id: call.origin().member_id, alarm: AlarmType::NOSPACE };
    let is_full = call.node.handle().node_metrics().disk_full.get() > 0 || is_store_full(call.node.handle());
    is_full.then_some(no_space).into_iter().collect()
}

/// Returns the store's quota, or 0 if it has none.
fn max_store_bytes(node: &Node) -> u64 {
    (node.config().limits.store_mib as u64) << 20
}

/// Whether the store's quota leaves no room for another key, or for a large value.
fn is_store_full(node: &Node) -> bool {
    let config = node.config();
    let metrics = node.node_metrics();
    let max_keys = config.limits.keys as u64;
    let max_bytes = max_store_bytes(node);
    let large_value = (config.max_value_bytes as u64).min(max_bytes / 10);
    (max_keys > 0 && metrics.store_keys.get() >= max_keys)
        || (max_bytes > 0 && metrics.store_bytes.get() + large_value > max_bytes)
}

pub(super) async fn alarm(call: &Call, request: AlarmRequest) -> Result<AlarmResponse, Error> {
    let alarms = alarms(call);
    if request.action == AlarmAction::GET || request.action == AlarmAction::DEACTIVATE && alarms.is_empty() {
        return Ok(AlarmResponse { header: header(call), alarms });
    }
    let advice = "an alarm begins and ends with its cause here: see raft-server client why";
    Err(Error::new(Code::Unimplemented, advice))
}

pub(super) async fn hash(call: &Call, _: Empty) -> Result<HashResponse, Error> {
    let found = calls::hash_kv(call, HashKvRequest::default()).await?;
    Ok(HashResponse { header: found.header, hash: found.hash })
}

/// The store has no file with free pages, so there is nothing to do. etcd's response has no header.
pub(super) async fn defragment(_: &Call, _: Empty) -> Result<Empty, Error> {
    Ok(Empty::default())
}

/// gRPC's own health check. As in etcd, it does not ask for a leader.
pub(super) async fn health(call: &Call, request: HealthCheckRequest) -> Result<HealthCheckResponse, Error> {
    if !request.service.is_empty() {
        return Err(Error::new(Code::NotFound, "unknown service"));
    }
    let status =
        if call.node.handle().is_serving() { ServingStatus::SERVING } else { ServingStatus::NOT_SERVING };
    Ok(HealthCheckResponse { status })
}

/// Reports that the node serves. The stream ends when it no longer does.
pub(super) async fn watch_health(call: Call, mut stream: BidiStream) -> Result<(), Error> {
    let request: HealthCheckRequest = stream.requests().await?.pop().unwrap_or_default();
    let status =
        if request.service.is_empty() { ServingStatus::SERVING } else { ServingStatus::SERVICE_UNKNOWN };
    stream.push(&HealthCheckResponse { status });
    stream.flush().await;
    call.node.handle().until_not_serving().await;
    Err(Error::STOPPED)
}
