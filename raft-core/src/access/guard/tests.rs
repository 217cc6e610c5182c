use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec;
use core::assert_matches;

use proptest::prelude::*;

use super::super::{Token, TokenId, TokenRole, is_refusal};
use super::*;
use crate::kv::{
    Answer, Attach, Command, Key, LeaseId, Operation, Query, QueryAnswer, Refusal, Set, Store, Transaction,
    Value,
};

fn guard() -> AccessGuard {
    let mut guard = AccessGuard::new(Box::new(Store::new()));
    guard.level_raised(Level::TRANSACTIONS);
    guard
}

fn run(guard: &mut AccessGuard, index: u64, command: &Bytes) -> Bytes {
    let results = guard.apply(&[Committed { index: LogIndex(index), command }]);
    assert_eq!(results.len(), 1);
    results[0].clone()
}

fn change(guard: &mut AccessGuard, index: u64, change: &Change) -> TokenChangeResult {
    TokenChangeResult::decode(&run(guard, index, &Caller::Member.call(&change.encode()))).unwrap()
}

fn token(hash: u8) -> Token {
    Token { role: TokenRole::Write, prefixes: vec![], hash: [hash; 32] }
}

fn add(name: impl ToString) -> Change {
    Change::Add { name: name.to_string(), token: token(1) }
}

fn revoke(name: &str) -> Change {
    Change::Revoke { name: name.to_string() }
}

fn set(value: u64) -> Bytes {
    let value = Value::Json(format!("{value}").into());
    Command::Set { key: Key::new("k").unwrap(), value }.encode()
}

fn get(guard: &AccessGuard, caller: Option<Caller>) -> Option<u64> {
    let query = Query::Get { key: Key::new("k").unwrap() }.encode();
    let result = guard.query(&caller.map_or(query.clone(), |caller| caller.call(&query)));
    if is_refusal(&result) {
        return None;
    }
    let QueryAnswer::Item(Some(item)) = QueryAnswer::decode(&result) else { panic!("no item: {result:?}") };
    item.value.whole_number().map(|number| number as u64)
}

fn token_id(guard: &AccessGuard, name: &str) -> Option<Caller> {
    guard.tokens().named(name).map(|(id, _)| Caller::Token(id))
}

#[test]
fn a_revoked_token_is_rejected_from_that_entry_on() {
    let mut guard = guard();
    run(&mut guard, 1, &set(1));
    assert_eq!(change(&mut guard, 2, &add("app")), TokenChangeResult::Yes);
    let app = token_id(&guard, "app").unwrap();
    assert_eq!(app, Caller::Token(TokenId(LogIndex(2))));
    assert!(!is_refusal(&run(&mut guard, 3, &app.call(&set(3)))));
    assert_eq!(get(&guard, Some(app)), Some(3));
    assert_eq!(change(&mut guard, 4, &revoke("app")), TokenChangeResult::Yes);
    assert!(is_refusal(&run(&mut guard, 5, &app.call(&set(5)))));
    assert!(is_refusal(&run(&mut guard, 6, &app.call(&add("another").encode()))));
    assert_eq!((get(&guard, Some(app)), get(&guard, None)), (None, Some(3)));
    // A new token of the same name is another one.
    assert_eq!(change(&mut guard, 7, &add("app")), TokenChangeResult::Yes);
    assert!(is_refusal(&run(&mut guard, 8, &app.call(&set(8)))));
}

#[test]
fn anonymous_commands_are_rejected_once_tokens_are_required() {
    let mut guard = guard();
    run(&mut guard, 1, &set(1));
    assert_eq!(change(&mut guard, 2, &Change::Require(true)), TokenChangeResult::Yes);
    assert_eq!(change(&mut guard, 3, &Change::Require(true)), TokenChangeResult::No);
    assert!(is_refusal(&run(&mut guard, 4, &set(4))));
    assert!(is_refusal(&run(&mut guard, 5, &add("app").encode())));
    assert_eq!((get(&guard, None), get(&guard, Some(Caller::Member))), (None, Some(1)));
    run(&mut guard, 6, &Caller::Member.call(&set(6)));
    assert_eq!(get(&guard, Some(Caller::Member)), Some(6));
    assert_eq!(change(&mut guard, 7, &Change::Require(false)), TokenChangeResult::Yes);
    assert_eq!(get(&guard, None), Some(6));
}

#[test]
fn changes_that_break_a_rule_change_nothing() {
    let mut guard = guard();
    assert_eq!(change(&mut guard, 1, &add("app")), TokenChangeResult::Yes);
    let before = guard.tokens().clone();
    assert_eq!(change(&mut guard, 2, &add("app")), TokenChangeResult::NameTaken);
    assert_eq!(change(&mut guard, 3, &revoke("nobody")), TokenChangeResult::No);
    for name in ["", "a b", "ä"] {
        assert_eq!(change(&mut guard, 4, &add(name)), TokenChangeResult::Invalid, "{name:?}");
    }
    let long = |length| Change::Add {
        name: "long".to_string(),
        token: Token { prefixes: vec![vec![b'x'; length].into()], ..token(2) },
    };
    assert_eq!(change(&mut guard, 5, &long(Tokens::MAX_PREFIX_BYTES + 1)), TokenChangeResult::Invalid);
    let whole = add("b").encode();
    for cut in MAGIC.len()..whole.len() {
        let result = run(&mut guard, 6, &whole.slice(..cut));
        assert_eq!(TokenChangeResult::decode(&result), Some(TokenChangeResult::Invalid), "cut at {cut}");
    }
    assert_eq!(guard.tokens(), &before);
    assert_eq!(change(&mut guard, 7, &long(Tokens::MAX_PREFIX_BYTES)), TokenChangeResult::Yes);
    for n in 2..Tokens::MOST {
        assert_eq!(change(&mut guard, 8 + n as u64, &add(n)), TokenChangeResult::Yes);
    }
    assert_eq!(change(&mut guard, 5000, &add("one-more")), TokenChangeResult::TooMany);
}

#[test]
fn a_cluster_without_tokens_stores_and_compares_what_older_releases_do() {
    let mut guard = guard();
    let mut store = Store::new();
    store.level_raised(Level::TRANSACTIONS);
    run(&mut guard, 1, &set(1));
    store.apply(&[Committed { index: LogIndex(1), command: &set(1) }]);
    assert_eq!(guard.digest(), store.digest());
    guard.freeze();
    store.freeze();
    while let Some(piece) = store.next_piece() {
        assert_eq!(guard.next_piece(), Some(piece));
    }
    assert_eq!(guard.next_piece(), None);
    // As it does again when it has removed its tokens.
    change(&mut guard, 2, &add("app"));
    assert_ne!(guard.digest(), store.digest());
    change(&mut guard, 3, &revoke("app"));
    assert_eq!(guard.digest(), store.digest());
}

#[test]
fn a_snapshot_contains_the_tokens_at_its_index() {
    let mut guard = guard();
    change(&mut guard, 1, &add("app"));
    change(&mut guard, 2, &Change::Require(true));
    let tokens = guard.tokens().clone();
    let digest = guard.digest();
    guard.freeze();
    change(&mut guard, 3, &revoke("app"));
    let pieces: Vec<Bytes> = core::iter::from_fn(|| guard.next_piece()).collect();
    guard.thaw();
    let mut other = self::guard();
    change(&mut other, 1, &add("old"));
    for piece in &pieces {
        other.restore_piece(piece).unwrap();
    }
    other.restored().unwrap();
    assert_eq!((other.tokens(), other.digest()), (&tokens, digest));
    let corrupt = pieces[0].slice(..pieces[0].len() - 1);
    assert_eq!(other.restore_piece(&corrupt).unwrap_err().to_string(), "the tokens cannot be read");
    other.abandon_restore();
    assert_eq!(other.tokens(), &tokens);
    // A snapshot of an older release has none.
    let mut store = Store::new();
    store.freeze();
    while let Some(piece) = store.next_piece() {
        other.restore_piece(&piece).unwrap();
    }
    other.restored().unwrap();
    assert_eq!(**other.tokens(), Tokens::default());
}

/// Answers with the command, later.
#[derive(Default)]
struct DeferredEcho {
    answers: Option<Vec<Bytes>>,
}

impl StateMachine for DeferredEcho {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        batch.iter().map(|committed| committed.command.clone()).collect()
    }

    fn submit(&mut self, batch: &[Committed<'_>]) -> Option<Vec<Bytes>> {
        self.answers = Some(self.apply(batch));
        None
    }

    fn answers(&mut self) -> Option<Vec<Bytes>> {
        self.answers.take()
    }

    fn query(&self, query: &Bytes) -> Bytes {
        query.clone()
    }
}

#[test]
fn deferred_results_keep_their_order() {
    let mut guard = AccessGuard::new(Box::<DeferredEcho>::default());
    let commands = [
        Caller::Member.call(&add("app").encode()),
        "a".into(),
        Caller::Token(TokenId(LogIndex(9))).call(&"b".into()),
        Caller::Token(TokenId(LogIndex(1))).call(&"c".into()),
    ];
    let batch: Vec<_> =
        (1..).zip(&commands).map(|(index, command)| Committed { index: LogIndex(index), command }).collect();
    assert_eq!(guard.submit(&batch), None);
    let results = guard.answers().unwrap();
    assert_eq!(TokenChangeResult::decode(&results[0]), Some(TokenChangeResult::Yes));
    assert_eq!((&results[1][..], is_refusal(&results[2]), &results[3][..]), (&b"a"[..], true, &b"c"[..]));
    assert_eq!(guard.submit(&batch[1..2]), None);
    assert_eq!(guard.answers().unwrap(), ["a"]);
    assert!(guard.submit(&batch[2..3]).is_some(), "there is nothing to wait for");
}

proptest! {
    /// The division into batches differs from server to server.
    #[test]
    fn results_do_not_depend_on_batch_boundaries(
        steps in proptest::collection::vec((0..7_u8, 0..4_u64, any::<bool>()), 1..40),
    ) {
        let commands: Vec<Bytes> = steps.iter().enumerate().map(|(n, (kind, which, _))| {
            let name: String = format!("t{}", which % 2);
            let change = match kind {
                0 => add(&name),
                1 => revoke(&name),
                2 => Change::Require(which % 2 == 0),
                3 => return set(n as u64),
                4 => return Caller::Member.call(&set(n as u64)),
                _ => return Caller::Token(TokenId(LogIndex(which * 3 + 1))).call(&set(n as u64)),
            };
            Caller::Member.call(&change.encode())
        }).collect();
        let mut together = guard();
        let mut alone = guard();
        let mut batch: Vec<Committed<'_>> = vec![];
        let mut all: Vec<Bytes> = vec![];
        for ((index, command), (.., ends)) in (1..).zip(&commands).zip(&steps) {
            batch.push(Committed { index: LogIndex(index), command });
            if *ends {
                all.extend(together.apply(&core::mem::take(&mut batch)));
            }
        }
        all.extend(together.apply(&batch));
        let expected: Vec<Bytes> =
            (1..).zip(&commands).map(|(index, command)| run(&mut alone, index, command)).collect();
        prop_assert_eq!(all, expected);
        prop_assert_eq!((together.tokens(), together.digest()), (alone.tokens(), alone.digest()));
    }
}

/// It answers later, as one on a thread of its own.
struct DeferredMachine(Vec<Bytes>);

impl StateMachine for DeferredMachine {
    fn apply(&mut self, _: &[Committed<'_>]) -> Vec<Bytes> {
        vec![]
    }

    fn submit(&mut self, batch: &[Committed<'_>]) -> Option<Vec<Bytes>> {
        self.0 = vec![Bytes::from_static(b"done"); batch.len()];
        None
    }

    fn answers(&mut self) -> Option<Vec<Bytes>> {
        Some(core::mem::take(&mut self.0))
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        Ok(())
    }
}

#[test]
fn a_batch_that_a_snapshot_replaces_leaves_no_pending_results() {
    let mut guard = AccessGuard::new(Box::new(DeferredMachine(vec![])));
    guard.level_raised(Level::TRANSACTIONS);
    let change = Caller::Member.call(&add("app").encode());
    let plain = Bytes::from_static(b"command");
    let committed = |index, command| Committed { index: LogIndex(index), command };
    assert_eq!(guard.submit(&[committed(1, &change), committed(2, &plain)]), None);
    guard.restored().unwrap();
    assert_eq!(guard.submit(&[committed(5, &plain), committed(6, &plain), committed(7, &plain)]), None);
    assert_eq!(guard.answers().unwrap().len(), 3);
}

fn with_prefix(role: TokenRole, prefix: &'static str) -> Token {
    Token { role, prefixes: vec![Bytes::from_static(prefix.as_bytes())], hash: [7; 32] }
}

/// A guard with two writers: the token `jobs` is for keys with `jobs/`, and `app` for those with `app/`.
fn teams(level: Level) -> (AccessGuard, Caller, Caller) {
    let mut guard = guard();
    guard.level_raised(level);
    for (index, name, prefix) in [(1, "jobs", "jobs/"), (2, "app", "app/")] {
        let add = Change::Add { name: name.to_string(), token: with_prefix(TokenRole::Write, prefix) };
        assert_eq!(change(&mut guard, index, &add), TokenChangeResult::Yes);
    }
    let [jobs, app] = ["jobs", "app"].map(|name| token_id(&guard, name).unwrap());
    (guard, jobs, app)
}

fn attach(key: &'static str, lease: LeaseId) -> Command {
    let value = Some(Value::Json("1".into()));
    let lease = Attach::Lease(lease);
    let set = Operation::Set(Set { key: key.into(), value, lease, previous: false });
    Command::Transact(Transaction::new(vec![], vec![set], vec![]))
}

fn answer(guard: &mut AccessGuard, index: u64, caller: Caller, command: &Command) -> Answer {
    Answer::decode(&run(guard, index, &caller.call(&command.encode())))
}

#[test]
fn a_token_cannot_touch_a_lease_for_keys_that_it_does_not_have() {
    let (mut guard, jobs, app) = teams(Level::RIGHTS);
    let lease = LeaseId(7);
    let free = LeaseId(8);
    let of_all = LeaseId(10);
    let refused = |lease| Answer::Refused(Refusal::LeaseOfOthers(lease));
    for (index, id) in [(3, lease), (4, free)] {
        answer(&mut guard, index, jobs, &Command::Grant { lease: Some(id), ttl_ms: 1000 });
    }
    assert_matches!(answer(&mut guard, 5, jobs, &attach("jobs/lock", lease)), Answer::Transacted(_));
    answer(&mut guard, 5, Caller::Member, &Command::Grant { lease: Some(of_all), ttl_ms: 1000 });
    for command in [Command::Keep { lease: of_all }, attach("app/x", of_all)] {
        assert_eq!(answer(&mut guard, 5, app, &command), refused(of_all), "{command:?}");
    }
    for is_restored in [false, true] {
        if is_restored {
            let mut copy = AccessGuard::new(Box::new(Store::new()));
            guard.freeze();
            while let Some(piece) = guard.next_piece() {
                copy.restore_piece(&piece).unwrap();
            }
            copy.restored().unwrap();
            copy.restored_at(Level::RIGHTS);
            assert_eq!(copy.digest(), guard.digest());
            guard = copy;
        }
        for (index, lease) in [(6, lease), (9, free)] {
            for command in [Command::Keep { lease }, Command::Revoke { lease }, attach("app/x", lease)] {
                assert_eq!(answer(&mut guard, index, app, &command), refused(lease), "{command:?}");
            }
            let kept = answer(&mut guard, index + 1, jobs, &Command::Keep { lease });
            assert_eq!(kept, Answer::Leased { lease, ttl_ms: 1000 });
        }
    }
    let missing = Command::Keep { lease: LeaseId(9) };
    assert_eq!(answer(&mut guard, 12, app, &missing), Answer::Refused(Refusal::NoSuchLease(LeaseId(9))));
    assert_eq!(answer(&mut guard, 13, jobs, &Command::Revoke { lease }), Answer::Ended { keys: 1 });
    // Somebody with more rights gives the lease to a key of each.
    for (index, key) in [(14, "jobs/x"), (15, "app/x")] {
        assert_matches!(answer(&mut guard, index, Caller::Member, &attach(key, free)), Answer::Transacted(_));
    }
    for (index, caller) in [(16, jobs), (18, app)] {
        let kept = answer(&mut guard, index, caller, &Command::Keep { lease: free });
        assert_matches!(kept, Answer::Leased { .. });
        assert_eq!(answer(&mut guard, index + 1, caller, &Command::Revoke { lease: free }), refused(free));
    }
}

#[test]
fn requests_obey_the_limits_of_leases() {
    let (mut guard, jobs, app) = teams(Level::RIGHTS);
    let mut send = |index, caller: Caller, request: kv::Request| {
        kv::Response::decode(&run(&mut guard, index, &caller.call(&request.encode()))).unwrap().reply
    };
    for (id, caller) in [(3, jobs), (4, app), (5, Caller::Member)] {
        send(id, caller, kv::Request::Grant { lease: Some(LeaseId(id)), ttl_ms: 1000 });
    }
    let refusal = |id| Refusal::LeaseOfOthers(LeaseId(id));
    let kept = send(6, app, kv::Request::KeepAll { leases: [3, 4, 5].map(LeaseId).into() });
    assert_eq!(kept, kv::Reply::Kept(vec![Err(refusal(3)), Ok(1000), Err(refusal(5))]));
    let revoked = send(7, app, kv::Request::Revoke { lease: LeaseId(3) });
    assert_eq!(revoked, kv::Reply::Answer(Answer::Refused(refusal(3))));
}

/// Older releases let it happen, and all members must do the same.
#[test]
fn below_its_level_the_rule_for_leases_does_not_hold() {
    let (mut guard, jobs, app) = teams(Level::TRANSACTIONS);
    let lease = LeaseId(7);
    answer(&mut guard, 3, jobs, &Command::Grant { lease: Some(lease), ttl_ms: 1000 });
    assert_matches!(answer(&mut guard, 4, app, &Command::Keep { lease }), Answer::Leased { .. });
}

#[test]
fn an_admin_manages_only_tokens_for_its_own_keys() {
    let mut guard = guard();
    let boss = Change::Add { name: "boss".into(), token: with_prefix(TokenRole::Admin, "app/") };
    assert_eq!(change(&mut guard, 1, &boss), TokenChangeResult::Yes);
    assert_eq!(change(&mut guard, 2, &add("all")), TokenChangeResult::Yes);
    let caller = token_id(&guard, "boss").unwrap();
    let backup = Change::Add { name: "b".into(), token: Token { role: TokenRole::Backup, ..token(1) } };
    let own = Change::Add { name: "own".into(), token: with_prefix(TokenRole::Admin, "app/a") };
    let wider = Change::Add { name: "wide".into(), token: with_prefix(TokenRole::Read, "ap") };
    let everything = Change::Add { name: "wide".into(), token: with_prefix(TokenRole::Read, "") };
    guard.level_raised(Level::RIGHTS);
    for (index, tried, expected) in [
        (3, &add("more"), TokenChangeResult::Forbidden),
        (4, &revoke("all"), TokenChangeResult::Forbidden),
        (5, &backup, TokenChangeResult::Forbidden),
        (6, &wider, TokenChangeResult::Forbidden),
        (7, &everything, TokenChangeResult::Forbidden),
        (8, &Change::Require(true), TokenChangeResult::Forbidden),
        (9, &own, TokenChangeResult::Yes),
        (10, &revoke("own"), TokenChangeResult::Yes),
        (11, &revoke("nobody"), TokenChangeResult::No),
    ] {
        let result = run(&mut guard, index, &caller.call(&tried.encode()));
        assert_eq!(TokenChangeResult::decode(&result), Some(expected), "{tried:?}");
    }
}

#[test]
fn a_token_for_backups_is_for_all_keys_and_needs_its_level() {
    let mut guard = guard();
    let limited = Change::Add { name: "b".into(), token: with_prefix(TokenRole::Backup, "app/") };
    let backup = Change::Add { name: "b".into(), token: Token { role: TokenRole::Backup, ..token(1) } };
    assert_eq!(guard.level_of(&backup.encode()), Level::RIGHTS);
    assert_eq!(guard.level_of(&Caller::Member.call(&backup.encode())), Level::RIGHTS);
    assert_eq!(guard.level_of(&add("a").encode()), Level::TRANSACTIONS);
    assert_eq!(change(&mut guard, 1, &limited), TokenChangeResult::Invalid);
    assert_eq!(change(&mut guard, 2, &backup), TokenChangeResult::Yes);
    let roles = [TokenRole::Read, TokenRole::Write, TokenRole::Admin, TokenRole::Backup];
    let included = roles.map(|role| roles.map(|other| u8::from(role.includes(other))));
    assert_eq!(included, [[1, 0, 0, 0], [1, 1, 0, 0], [1, 1, 1, 1], [1, 0, 0, 1]]);
}

/// Its snapshot is its version.
#[derive(Default)]
struct Versioned {
    version: u32,
    frozen: Option<Bytes>,
}

impl StateMachine for Versioned {
    fn apply(&mut self, _: &[Committed<'_>]) -> Vec<Bytes> {
        vec![]
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn version_raised(&mut self, version: u32) {
        self.version = version;
    }

    fn freeze(&mut self) {
        self.frozen = Some(self.version.to_string().into());
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        self.frozen.take()
    }
}

#[test]
fn a_state_machine_without_a_thread_is_upgraded_and_frozen_at_once_with_and_without_a_guard() {
    let machines: [Box<dyn StateMachine>; 2] =
        [Box::<Versioned>::default(), Box::new(AccessGuard::new(Box::<Versioned>::default()))];
    for mut machine in machines {
        assert!(machine.submit_version(2));
        machine.freeze_for_comparison();
        assert_eq!(machine.next_piece().unwrap(), "2");
    }
}
