//! The messages of etcd's v3 API. Each is a [`Message`](crate::Message) of protobuf, and has the [`Json`] of
//! etcd's gateway.
//!
//! A `oneof` is a struct with a field for each choice. That has the same encodings.
#![allow(missing_docs, reason = "etcd's API reference describes the fields")]

#[macro_use]
mod macros;

use bytes::Bytes;

use crate::json::{self, Json};

enumerations! {
    /// The order of the keys in a [`RangeResponse`].
    SortOrder { NONE = 0, ASCEND = 1, DESCEND = 2 }
    /// The property by which keys are sorted.
    SortTarget { KEY = 0, VERSION = 1, CREATE = 2, MOD = 3, VALUE = 4 }
    /// How a key's property must compare with the operand.
    CompareResult { EQUAL = 0, GREATER = 1, LESS = 2, NOT_EQUAL = 3 }
    /// The property that a [`Compare`] looks at.
    CompareTarget { VERSION = 0, CREATE = 1, MOD = 2, VALUE = 3, LEASE = 4 }
    /// The kind of an [`Event`].
    EventType { PUT = 0, DELETE = 1 }
    /// The events that a watch leaves out.
    FilterType { NOPUT = 0, NODELETE = 1 }
    /// The purpose of an [`AlarmRequest`].
    AlarmAction { GET = 0, ACTIVATE = 1, DEACTIVATE = 2 }
    /// The cause of an alarm.
    AlarmType { NONE = 0, NOSPACE = 1, CORRUPT = 2 }
    /// The result of gRPC's health check.
    ServingStatus { UNKNOWN = 0, SERVING = 1, NOT_SERVING = 2, SERVICE_UNKNOWN = 3 }
}

// All services.
messages! {
    /// Any request without fields.
    Empty {}
    /// Names the member that answers, and the store's revision.
    ResponseHeader { 1 cluster_id: u64, 2 member_id: u64, 3 revision: i64, 4 raft_term: u64, }
    /// Any response that has only a header.
    HeaderResponse { 1 header: Option<ResponseHeader>, }
    /// A key with its value and its properties.
    KeyValue {
        1 key: Bytes, 2 create_revision: i64, 3 mod_revision: i64, 4 version: i64, 5 value: Bytes,
        6 lease: i64,
    }
}

// The service KV.
messages! {
    /// Reads keys.
    RangeRequest {
        1 key: Bytes, 2 range_end: Bytes, 3 limit: i64, 4 revision: i64,
        5 sort_order: enum SortOrder, 6 sort_target: enum SortTarget,
        7 serializable: bool, 8 keys_only: bool, 9 count_only: bool,
        10 min_mod_revision: i64, 11 max_mod_revision: i64,
        12 min_create_revision: i64, 13 max_create_revision: i64,
    }
    /// The keys. `count` ignores the limit and the filters.
    RangeResponse { 1 header: Option<ResponseHeader>, 2 kvs: Vec<KeyValue>, 3 more: bool, 4 count: i64, }
    /// Sets a key.
    PutRequest {
        1 key: Bytes, 2 value: Bytes, 3 lease: i64, 4 prev_kv: bool, 5 ignore_value: bool,
        6 ignore_lease: bool,
    }
    /// The key was set.
    PutResponse { 1 header: Option<ResponseHeader>, 2 prev_kv: Option<KeyValue>, }
    /// Deletes keys.
    DeleteRangeRequest { 1 key: Bytes, 2 range_end: Bytes, 3 prev_kv: bool, }
    /// The keys were deleted.
    DeleteRangeResponse { 1 header: Option<ResponseHeader>, 2 deleted: i64, 3 prev_kvs: Vec<KeyValue>, }
    /// A condition of a transaction. `target` chooses the field that is the operand.
    Compare [oneof version, create_revision, mod_revision, value, lease] {
        1 result: enum CompareResult, 2 target: enum CompareTarget, 3 key: Bytes,
        4 version: i64, 5 create_revision: i64, 6 mod_revision: i64, 7 value: Bytes, 8 lease: i64,
        64 range_end: Bytes,
    }
    /// An operation of a transaction: one of these.
    RequestOp [oneof request_range, request_put, request_delete_range, request_txn] {
        1 request_range: Option<RangeRequest>, 2 request_put: Option<PutRequest>,
        3 request_delete_range: Option<DeleteRangeRequest>, 4 request_txn: Option<TxnRequest>,
    }
    /// The result of an operation: one of these.
    ResponseOp {
        1 response_range: Option<RangeResponse>, 2 response_put: Option<PutResponse>,
        3 response_delete_range: Option<DeleteRangeResponse>, 4 response_txn: Option<TxnResponse>,
    }
    /// A transaction.
    TxnRequest { 1 compare: Vec<Compare>, 2 success: Vec<RequestOp>, 3 failure: Vec<RequestOp>, }
    /// The results of the branch that ran.
    TxnResponse { 1 header: Option<ResponseHeader>, 2 succeeded: bool, 3 responses: Vec<ResponseOp>, }
    /// Compacts the revisions below this one.
    CompactionRequest { 1 revision: i64, 2 physical: bool, }
}

// The service Watch.
messages! {
    /// A request on a stream of watches: one of these.
    WatchRequest [oneof create_request, cancel_request, progress_request] {
        1 create_request: Option<WatchCreateRequest>, 2 cancel_request: Option<WatchCancelRequest>,
        3 progress_request: Option<Empty>,
    }
    /// Begins a watch.
    WatchCreateRequest {
        1 key: Bytes, 2 range_end: Bytes, 3 start_revision: i64, 4 progress_notify: bool,
        5 filters: enums FilterType, 6 prev_kv: bool, 7 watch_id: i64, 8 fragment: bool,
    }
    /// Cancels a watch.
    WatchCancelRequest { 1 watch_id: i64, }
    /// Reports the beginning, the events, the progress or the end of a watch.
    WatchResponse {
        1 header: Option<ResponseHeader>, 2 watch_id: i64, 3 created: bool, 4 canceled: bool,
        5 compact_revision: i64, 6 cancel_reason: String, 7 fragment: bool, 11 events: Vec<Event>,
    }
    /// The change of one key.
    Event { 1 kind as "type": enum EventType, 2 kv: Option<KeyValue>, 3 prev_kv: Option<KeyValue>, }
}

// The service Lease. Times are in seconds.
messages! {
    /// Creates a lease. The id 0 asks for a random one.
    LeaseGrantRequest { 1 ttl as "TTL": i64, 2 id as "ID": i64, }
    /// The new lease.
    LeaseGrantResponse { 1 header: Option<ResponseHeader>, 2 id as "ID": i64, 3 ttl as "TTL": i64, }
    /// Revokes a lease, and deletes its keys.
    LeaseRevokeRequest { 1 id as "ID": i64, }
    /// Renews a lease.
    LeaseKeepAliveRequest { 1 id as "ID": i64, }
    /// The lease's time; 0 if it does not exist.
    LeaseKeepAliveResponse { 1 header: Option<ResponseHeader>, 2 id as "ID": i64, 3 ttl as "TTL": i64, }
    /// Asks about a lease.
    LeaseTimeToLiveRequest { 1 id as "ID": i64, 2 keys: bool, }
    /// The lease's remaining time; -1 if it does not exist.
    LeaseTimeToLiveResponse {
        1 header: Option<ResponseHeader>, 2 id as "ID": i64, 3 ttl as "TTL": i64,
        4 granted_ttl as "grantedTTL": i64, 5 keys: Vec<Bytes>,
    }
    /// A lease in a list.
    LeaseStatus { 1 id as "ID": i64, }
    /// All leases.
    LeaseLeasesResponse { 1 header: Option<ResponseHeader>, 2 leases: Vec<LeaseStatus>, }
}

// The services Cluster, Maintenance and Auth, and gRPC's health check.
messages! {
    /// A member of the cluster.
    Member {
        1 id as "ID": u64, 2 name: String, 3 peer_urls as "peerURLs": Vec<String>,
        4 client_urls as "clientURLs": Vec<String>, 5 is_learner as "isLearner": bool,
    }
    /// Lists the members.
    MemberListRequest { 1 linearizable: bool, }
    /// Removes a member.
    MemberRemoveRequest { 1 id as "ID": u64, }
    /// Makes a learner a voter.
    MemberPromoteRequest { 1 id as "ID": u64, }
    /// The members: the response to `MemberList`, `MemberRemove` and `MemberPromote`.
    MembersResponse { 1 header: Option<ResponseHeader>, 2 members: Vec<Member>, }
    /// The state of one member.
    StatusResponse {
        1 header: Option<ResponseHeader>, 2 version: String, 3 db_size as "dbSize": i64, 4 leader: u64,
        5 raft_index as "raftIndex": u64, 6 raft_term as "raftTerm": u64,
        7 raft_applied_index as "raftAppliedIndex": u64, 8 errors: Vec<String>,
        9 db_size_in_use as "dbSizeInUse": i64, 10 is_learner as "isLearner": bool,
        12 db_size_quota as "dbSizeQuota": i64,
    }
    /// Lists, raises or clears alarms.
    AlarmRequest { 1 action: enum AlarmAction, 2 member_id as "memberID": u64, 3 alarm: enum AlarmType, }
    /// An alarm of a member.
    AlarmMember { 1 member_id as "memberID": u64, 2 alarm: enum AlarmType, }
    /// The alarms.
    AlarmResponse { 1 header: Option<ResponseHeader>, 2 alarms: Vec<AlarmMember>, }
    /// A hash of the store.
    HashResponse { 1 header: Option<ResponseHeader>, 2 hash: u32, }
    /// Asks for a hash of the keys at a revision.
    HashKvRequest { 1 revision: i64, }
    /// A hash of the keys.
    HashKvResponse {
        1 header: Option<ResponseHeader>, 2 hash: u32, 3 compact_revision: i64, 4 hash_revision: i64,
    }
    /// A part of a snapshot.
    #[non_exhaustive]
    SnapshotResponse { 1 header: Option<ResponseHeader>, 2 remaining_bytes: u64, 3 blob: Bytes, }
    /// Transfers leadership.
    MoveLeaderRequest { 1 target_id as "targetID": u64, }
    /// Asks for a token.
    AuthenticateRequest { 1 name: String, 2 password: String, }
    /// The token for further requests.
    AuthenticateResponse { 1 header: Option<ResponseHeader>, 2 token: String, }
    /// Whether requests need a token.
    AuthStatusResponse {
        1 header: Option<ResponseHeader>, 2 enabled: bool, 3 auth_revision as "authRevision": u64,
    }
    /// Asks whether a service works. An empty name means the server.
    HealthCheckRequest { 1 service: String, }
    /// Whether the service works.
    HealthCheckResponse { 1 status: enum ServingStatus, }
}

// The services Lock and Election.
messages! {
    /// Waits for a lock.
    LockRequest { 1 name: Bytes, 2 lease: i64, }
    /// The caller has the lock while this key exists.
    LockResponse { 1 header: Option<ResponseHeader>, 2 key: Bytes, }
    /// Releases a lock.
    UnlockRequest { 1 key: Bytes, }
    /// Waits to win an election.
    CampaignRequest { 1 name: Bytes, 2 lease: i64, 3 value: Bytes, }
    /// The caller leads.
    CampaignResponse { 1 header: Option<ResponseHeader>, 2 leader: Option<LeaderKey>, }
    /// The proof of leadership: a key, and the revision that created it.
    LeaderKey { 1 name: Bytes, 2 key: Bytes, 3 rev: i64, 4 lease: i64, }
    /// Asks for the leader of an election, once or at each change.
    LeaderRequest { 1 name: Bytes, }
    /// The leader's key and value.
    LeaderResponse { 1 header: Option<ResponseHeader>, 2 kv: Option<KeyValue>, }
    /// Changes the leader's value.
    ProclaimRequest { 1 leader: Option<LeaderKey>, 2 value: Bytes, }
    /// Resigns the leadership of an election.
    ResignRequest { 1 leader: Option<LeaderKey>, }
}
