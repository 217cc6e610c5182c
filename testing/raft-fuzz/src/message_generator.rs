//! Creates messages that a hostile peer might send. Their numbers are close to the receiver's own, because
//! random ones would be refused at once.

use std::time::Duration;

use arbitrary::{Arbitrary, Unstructured};
use bytes::Bytes;
use raft_core::consensus::Configuration;
use raft_core::consensus::Consensus;
use raft_core::entry::{ClientId, Command, Entry, Genesis, Payload, Sequence, SessionStep};
use raft_core::kv;
use raft_core::message::{
    AppendEntries, AppendReply, AppendResult, ForwardOutcome, Hello, HelloRejection, IncarnationSource,
    Message, RequestId, RequestVote, Round, TaskOutcome, VoteRefusal, VoteReply,
};
use raft_core::replica::{CommandResult, Outcome, Replica, TaskRefused, TaskResult};
use raft_core::types::{Applied, ClusterId, Incarnation, LogIndex, StateHash, Term};

use crate::world::{incarnation, member, task};

/// The maximum number of entries in a message.
const MAX_ENTRIES: usize = 8;

/// A number relative to one of the receiver's.
#[derive(Arbitrary, Clone, Copy, Debug)]
pub(crate) enum RelativeNumber {
    It,
    Off(i8),
    Zero,
    Most,
    Any(u64),
}

impl RelativeNumber {
    pub(crate) fn to(self, number: u64) -> u64 {
        match self {
            RelativeNumber::It => number,
            RelativeNumber::Off(by) => number.saturating_add_signed(by.into()),
            RelativeNumber::Zero => 0,
            RelativeNumber::Most => 1 << 62,
            RelativeNumber::Any(any) => any,
        }
    }
}

#[derive(Arbitrary, Debug)]
enum PayloadSpec {
    Noop,
    Genesis(u8),
    Set { key: u8, value: u8 },
    Session { client: u8, sequence: SessionStepSpec, key: u8 },
    Bytes([u8; 4]),
}

#[derive(Arbitrary, Debug)]
enum SessionStepSpec {
    Only,
    Open,
    Number(u8, u8),
    Any(u64, u64),
}

#[derive(Arbitrary, Debug)]
enum MessageSpec {
    Append {
        term: RelativeNumber,
        prev: RelativeNumber,
        prev_term: Option<RelativeNumber>,
        commit: RelativeNumber,
        round: RelativeNumber,
        loads: Vec<(bool, PayloadSpec)>,
    },
    AppendReply {
        term: RelativeNumber,
        round: RelativeNumber,
        result: ReplySpec,
        applied: RelativeNumber,
        hash: Option<u64>,
    },
    RequestVote {
        term: RelativeNumber,
        last: RelativeNumber,
        last_term: RelativeNumber,
        pre_vote: bool,
        transfer: bool,
    },
    VoteReply {
        term: RelativeNumber,
        pre_vote: bool,
        refusal: Option<u8>,
    },
    Hello {
        cluster: Option<bool>,
        members: u8,
    },
    Welcome {
        same: bool,
    },
    HelloRejected {
        kind: u8,
    },
    TimeoutNow {
        term: RelativeNumber,
    },
    ReadIndex {
        request: u64,
    },
    ReadIndexReply {
        request: u64,
        index: Option<RelativeNumber>,
    },
    Forward {
        request: u64,
        load: PayloadSpec,
    },
    ForwardReply {
        request: u64,
        outcome: u8,
    },
    Diverged {
        term: RelativeNumber,
        index: RelativeNumber,
        hash: Option<u64>,
    },
    Administer {
        request: u64,
        to: Option<u8>,
    },
    AdministerReply {
        request: u64,
        outcome: u8,
    },
}

#[derive(Arbitrary, Debug)]
enum ReplySpec {
    Matched(RelativeNumber),
    Conflict { rejected: RelativeNumber, hint: RelativeNumber, hint_term: RelativeNumber },
    StaleTerm,
}

/// Creates one message from the input.
pub(crate) fn read(from: &mut Unstructured<'_>, replica: &Replica) -> arbitrary::Result<Message> {
    Ok(MessageBuilder { replica, consensus: replica.consensus() }.make(MessageSpec::arbitrary(from)?))
}

struct MessageBuilder<'a> {
    replica: &'a Replica,
    consensus: &'a Consensus,
}

impl MessageBuilder<'_> {
    fn term(&self, near: RelativeNumber) -> Term {
        Term(near.to(self.consensus.term().0))
    }

    fn index(&self, near: RelativeNumber) -> LogIndex {
        LogIndex(near.to(self.consensus.log().last_index().0))
    }

    fn applied(&self, index: RelativeNumber, hash: Option<u64>) -> Applied {
        let index = LogIndex(index.to(self.replica.last_applied().0));
        Applied { index, hash: hash.map_or(self.replica.applied_hash(), StateHash) }
    }

    fn make(&self, draft: MessageSpec) -> Message {
        match draft {
            MessageSpec::Append { .. } => self.append(draft),
            MessageSpec::AppendReply { term, round, result, applied, hash } => {
                Message::AppendReply(AppendReply {
                    term: self.term(term),
                    round: Round(round.to(0)),
                    result: self.result(&result),
                    applied: self.applied(applied, hash),
                })
            }
            MessageSpec::RequestVote { term, last, last_term, pre_vote, transfer } => {
                let last_log_term = Term(last_term.to(self.consensus.log().last_term().0));
                let term = self.term(term);
                let last_log_index = self.index(last);
                Message::RequestVote(RequestVote { term, last_log_index, last_log_term, pre_vote, transfer })
            }
            MessageSpec::VoteReply { term, pre_vote, refusal } => Message::VoteReply(VoteReply {
                term: self.term(term),
                pre_vote,
                refusal: refusal.map(refused),
            }),
            MessageSpec::Hello { cluster, members } => {
                let cluster_id = cluster.map(|same| match self.consensus.cluster_id().filter(|_| same) {
                    Some(id) => id,
                    None => ClusterId(members.into()),
                });
                let count = if members < 0xf0 { 3 } else { members & 0xf };
                let configuration_index = LogIndex((members % 4).into());
                let members = (0..count).map(member).collect();
                Message::Hello(Hello { cluster_id, members, configuration_index, ..Hello::default() })
            }
            MessageSpec::Welcome { same } => {
                Message::Welcome { known: incarnation(u8::from(!same)), by: IncarnationSource::Record }
            }
            MessageSpec::HelloRejected { kind } => Message::HelloRejected(unwelcome(kind)),
            MessageSpec::TimeoutNow { term } => Message::TimeoutNow { term: self.term(term) },
            MessageSpec::ReadIndex { request } => Message::ReadIndex { request: RequestId(request) },
            MessageSpec::ReadIndexReply { request, index } => {
                let index = index.map(|index| self.index(index));
                Message::ReadIndexReply { request: RequestId(request), index }
            }
            MessageSpec::Forward { request, load } => {
                Message::Forward { request: RequestId(request), command: command(&load) }
            }
            MessageSpec::ForwardReply { request, outcome } => {
                Message::ForwardReply { request: RequestId(request), outcome: self.outcome(outcome) }
            }
            MessageSpec::Diverged { term, index, hash } => {
                Message::Diverged { term: self.term(term), at: self.applied(index, hash) }
            }
            MessageSpec::Administer { request, to } => {
                Message::Administer { request: RequestId(request), task: task(to) }
            }
            MessageSpec::AdministerReply { request, outcome } => {
                let outcome = self.task_outcome(outcome);
                Message::AdministerReply { request: RequestId(request), outcome }
            }
        }
    }

    fn append(&self, draft: MessageSpec) -> Message {
        let MessageSpec::Append { term, prev, prev_term, commit, round, loads } = draft else {
            unreachable!("called for nothing else")
        };
        let term = self.term(term);
        let prev_log_index = self.index(prev);
        let known = self.consensus.log().term_at(prev_log_index).unwrap_or_default();
        let prev_log_term = prev_term.map_or(known, |near| Term(near.to(known.0)));
        let mut entries = Vec::new();
        let mut at = (prev_log_index, prev_log_term);
        for (next_term, load) in loads.iter().take(MAX_ENTRIES) {
            at = (LogIndex(at.0.0.wrapping_add(1)), if *next_term { term } else { at.1 });
            entries.push(Entry { index: at.0, term: at.1, payload: payload(load) });
        }
        let leader_commit = LogIndex(commit.to(at.0.0));
        let round = Round(round.to(0));
        Message::AppendEntries(AppendEntries {
            term,
            prev_log_index,
            prev_log_term,
            entries,
            leader_commit,
            round,
        })
    }

    fn result(&self, reply: &ReplySpec) -> AppendResult {
        match *reply {
            ReplySpec::Matched(index) => AppendResult::Matched { match_index: self.index(index) },
            ReplySpec::Conflict { rejected, hint, hint_term } => AppendResult::Conflict {
                rejected: self.index(rejected),
                hint_index: self.index(hint),
                hint_term: self.term(hint_term),
            },
            ReplySpec::StaleTerm => AppendResult::StaleTerm,
        }
    }

    fn task_outcome(&self, kind: u8) -> TaskOutcome {
        let node_id = member(kind);
        match kind % 5 {
            0 => TaskOutcome::Done(TaskResult::Transferred { leader: node_id, term: self.consensus.term() }),
            4 => {
                let index = LogIndex(kind.into());
                let bytes = 100;
                let took = Duration::from_millis(10);
                TaskOutcome::Done(TaskResult::SnapshotTaken { index, bytes, took })
            }
            1 => TaskOutcome::Refused(TaskRefused::NotTakenOver { node_id }),
            2 => TaskOutcome::NotLeader,
            _ => TaskOutcome::Overloaded,
        }
    }

    fn outcome(&self, kind: u8) -> ForwardOutcome {
        match kind % 4 {
            0 => {
                let index = self.consensus.log().last_index();
                ForwardOutcome::Done(Outcome { index, result: CommandResult::SessionOpen })
            }
            1 => ForwardOutcome::NotLeader,
            2 => ForwardOutcome::Overloaded,
            3 if kind < 128 => ForwardOutcome::Unknown,
            _ => ForwardOutcome::DiskFull,
        }
    }
}

fn refused(kind: u8) -> VoteRefusal {
    match kind % 6 {
        0 => VoteRefusal::OldTerm,
        1 => VoteRefusal::LeaderAlive { leader: member(kind) },
        2 => VoteRefusal::VotedFor { candidate: member(kind) },
        3 => VoteRefusal::LogBehind { last_log_index: LogIndex(kind.into()), last_log_term: Term(1) },
        4 => VoteRefusal::NotAdmitted,
        _ => VoteRefusal::CannotStore,
    }
}

fn unwelcome(kind: u8) -> HelloRejection {
    match kind % 4 {
        0 => {
            HelloRejection::OtherIncarnation { known: Incarnation(kind.into()), shown: incarnation(kind / 3) }
        }
        1 => HelloRejection::OtherCluster { theirs: ClusterId(kind.into()), yours: ClusterId(7) },
        2 => HelloRejection::Removed { index: LogIndex(kind.into()) },
        _ => HelloRejection::OtherMembers { theirs: "a".repeat(kind.into()), yours: "b".to_owned() },
    }
}

fn payload(load: &PayloadSpec) -> Payload {
    match load {
        PayloadSpec::Noop => Payload::Noop,
        PayloadSpec::Genesis(id) => {
            let configuration = Configuration::new((0..id % 4).map(member));
            Payload::Genesis(Box::new(Genesis { cluster_id: ClusterId((*id).into()), configuration }))
        }
        other => Payload::Command(command(other)),
    }
}

fn command(load: &PayloadSpec) -> Command {
    let set = |key: u8, value: u8| {
        let key = kv::Key::new(&format!("k{}", key % 4)).expect("a valid key");
        kv::Command::Set { key, value: kv::Value::Bytes(Bytes::copy_from_slice(&[value])) }.encode()
    };
    match load {
        PayloadSpec::Noop | PayloadSpec::Genesis(_) => Command { session: None, data: Bytes::new() },
        PayloadSpec::Set { key, value } => Command { session: None, data: set(*key, *value) },
        PayloadSpec::Bytes(bytes) => Command { session: None, data: Bytes::copy_from_slice(bytes) },
        PayloadSpec::Session { client, sequence, key } => {
            let client = ClientId::new(format!("c{}", client % 4).as_bytes()).expect("a valid id");
            let sequence = match *sequence {
                SessionStepSpec::Only => Sequence::Only,
                SessionStepSpec::Open => Sequence::Open,
                SessionStepSpec::Number(number, answered_below) => {
                    Sequence::Number { number: number.into(), answered_below: answered_below.into() }
                }
                SessionStepSpec::Any(number, answered_below) => Sequence::Number { number, answered_below },
            };
            Command { session: Some(Box::new(SessionStep { client, sequence })), data: set(*key, *key) }
        }
    }
}
