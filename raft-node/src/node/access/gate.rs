//! Finds out who calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hyper::header::HeaderValue;
use raft_core::access::Tokens;
use raft_core::types::NodeId;
use raft_fork::sync::RwLock;

use super::{Badge, Caller, Owner, are_equal, hash};
use crate::api::error::StartError;
use crate::settings::access::Access;
use crate::settings::token::Token;

/// What a node knows of those who may use it.
#[derive(Debug)]
pub(crate) struct Gate {
    /// `None` for a node without a token file.
    badge: Option<Arc<Badge>>,
    is_closed: bool,
    /// The tokens that the node has applied.
    tokens: RwLock<Arc<Tokens>>,
    /// Whether anybody can have a token.
    has_tokens: AtomicBool,
}

/// What a request shows about its sender.
#[derive(Debug)]
pub(crate) enum Visitor {
    Known(Caller),
    /// Somebody without a token, who needs one.
    NeedsToken,
    /// Somebody with a token that this node does not know. It may be new, and this node behind the others.
    Stranger,
}

impl Gate {
    /// # Errors
    /// When the token file cannot be used.
    pub(crate) fn new(access: &Access) -> Result<Gate, StartError> {
        let badge = access.token_file.as_deref().map(Badge::from_file).transpose()?.map(Arc::new);
        let has_tokens = AtomicBool::new(badge.is_some());
        Ok(Gate { badge, is_closed: access.is_closed(), tokens: RwLock::default(), has_tokens })
    }

    /// Returns what the node can do with its token file.
    pub(crate) fn badge(&self) -> Option<&Arc<Badge>> {
        self.badge.as_ref()
    }

    /// Returns the tokens with which this node uses the others as a client. They require one where it does.
    pub(crate) fn own_tokens(&self) -> Vec<Token> {
        self.badge.as_ref().map(|badge| badge.tokens().cloned().collect()).unwrap_or_default()
    }

    /// Returns the tokens that the node has applied.
    pub(crate) fn tokens(&self) -> Arc<Tokens> {
        Arc::clone(&self.tokens.read())
    }

    /// Notes the tokens that the node has applied. Returns whether they have changed.
    pub(crate) fn know(&self, tokens: &Arc<Tokens>) -> bool {
        if Arc::ptr_eq(&self.tokens.read(), tokens) {
            return false;
        }
        *self.tokens.write() = Arc::clone(tokens);
        let has_tokens = self.badge.is_some() || **tokens != Tokens::default();
        self.has_tokens.store(has_tokens, Ordering::Relaxed);
        true
    }

    /// Whether callers need a token.
    pub(crate) fn needs_token(&self) -> bool {
        self.is_closed || self.tokens.read().is_required()
    }

    /// Whether anybody can have a token.
    pub(crate) fn has_tokens(&self) -> bool {
        self.has_tokens.load(Ordering::Relaxed)
    }

    /// Finds out who sends a request with this header `Authorization`.
    pub(crate) fn look_at(&self, authorization: Option<&HeaderValue>) -> Visitor {
        if !self.has_tokens() {
            return Visitor::Known(Caller::Nobody);
        }
        let Some(token) = authorization.and_then(bearer) else {
            return if self.needs_token() { Visitor::NeedsToken } else { Visitor::Known(Caller::Nobody) };
        };
        let hash = hash(token);
        if self.badge.as_ref().is_some_and(|badge| badge.is_token(&hash)) {
            return Visitor::Known(Caller::Member);
        }
        // A token begins with its name.
        let name = token.rsplit_once('.').map_or("", |(name, _)| name);
        let tokens = self.tokens.read();
        match tokens.named(name).filter(|(_, token)| are_equal(&token.hash, &hash)) {
            Some((id, token)) => {
                let name = name.to_owned();
                let token = token.clone();
                Visitor::Known(Caller::Owner(Arc::new(Owner { id, name, token })))
            }
            None => Visitor::Stranger,
        }
    }

    /// Checks that `from`, which has no certificate, may act as a member towards `to`, which is this node.
    ///
    /// # Errors
    /// Why it may not.
    pub(crate) fn check_member(
        &self,
        authorization: Option<&HeaderValue>,
        from: &NodeId,
        to: &NodeId,
    ) -> Result<(), String> {
        match &self.badge {
            Some(badge) => {
                let is_proven = authorization.is_some_and(|header| badge.is_proof(header, from, to));
                if is_proven || !self.is_closed {
                    return Ok(());
                }
                Err(format!(
                    "only {from} may do this, and must prove it: start all nodes with the same --token-file, \
                     or with certificates"
                ))
            }
            None if self.tokens.read().is_required() => Err(format!(
                "{to} cannot recognize members: the cluster requires tokens, so start {to} with the \
                 --token-file of the others, or all nodes with certificates"
            )),
            None => Ok(()),
        }
    }
}

/// Returns the token in a header `Authorization: Bearer TOKEN`.
fn bearer(header: &HeaderValue) -> Option<&str> {
    let (scheme, token) = header.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

#[cfg(test)]
mod tests {
    use raft_core::access::{Change, Guard, Token, TokenRole};
    use raft_core::kv::Store;
    use raft_core::state_machine::{Committed, StateMachine as _};
    use raft_core::types::LogIndex;

    use super::super::create;
    use super::*;
    use crate::settings::access::AccessMode;

    fn gate(file: Option<&str>, mode: AccessMode) -> Gate {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        std::fs::write(&path, file.unwrap_or_default()).unwrap();
        Gate::new(&Access { token_file: file.map(|_| path), mode }).unwrap()
    }

    /// Lets the gate know the tokens after these changes.
    fn apply(gate: &Gate, changes: &[Change]) {
        let mut guard = Guard::new(Box::new(Store::new()));
        for (index, change) in (1..).zip(changes) {
            let command = raft_core::access::Caller::Member.call(&change.encode());
            guard.apply(&[Committed { index: LogIndex(index), command: &command }]);
        }
        assert!(gate.know(guard.tokens()));
        assert!(!gate.know(guard.tokens()));
    }

    fn visitor(gate: &Gate, header: &str) -> String {
        let header = HeaderValue::from_str(header).unwrap();
        match gate.look_at(Some(&header).filter(|header| !header.is_empty())) {
            Visitor::Known(Caller::Owner(owner)) => owner.name.clone(),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn a_caller_is_known_by_the_token() {
        let (token, hash) = create("app.1").unwrap();
        let add = Change::Add {
            name: "app.1".into(),
            token: Token { role: TokenRole::Read, prefixes: Vec::new(), hash },
        };
        let open = gate(None, AccessMode::Required);
        assert_eq!(visitor(&open, ""), "Known(Nobody)");
        assert_eq!(visitor(&open, "Bearer anything"), "Known(Nobody)", "there are no tokens");
        apply(&open, std::slice::from_ref(&add));
        assert_eq!(visitor(&open, ""), "Known(Nobody)");
        apply(&open, &[add.clone(), Change::Require(true)]);
        let closed = gate(Some("0123456789abcdef\r\n"), AccessMode::Required);
        assert_eq!(visitor(&closed, ""), "NeedsToken", "even before it knows of the cluster's tokens");
        apply(&closed, &[add]);
        for gate in [&open, &closed] {
            assert_eq!(visitor(gate, ""), "NeedsToken");
            assert_eq!(visitor(gate, &format!("Bearer {token}")), "app.1");
            assert_eq!(visitor(gate, &format!("bearer  {token}")), "app.1");
            for wrong in ["x", "app.1", "app.1.", &token[..token.len() - 1], &token[1..]] {
                assert_eq!(visitor(gate, &format!("Bearer {wrong}")), "Stranger", "{wrong}");
            }
            for scheme in ["Basic", "Raft", "Bearer"] {
                assert_eq!(visitor(gate, scheme), "NeedsToken");
            }
        }
        assert_eq!(visitor(&closed, "Bearer 0123456789abcdef"), "Known(Member)");
        assert_eq!(visitor(&open, "Bearer 0123456789abcdef"), "Stranger");
    }

    #[test]
    fn members_need_the_same_file_once_callers_need_tokens() {
        let [a, b] = ["a", "b"].map(|id| NodeId::new(id).unwrap());
        let file = "0123456789abcdef\nfedcba9876543210\n";
        let required = gate(Some(file), AccessMode::Required);
        let optional = gate(Some(file), AccessMode::Optional);
        let proof = required.badge().unwrap().prove(0, &a, &b);
        let second = gate(Some("fedcba9876543210"), AccessMode::Required);
        let foreign =
            gate(Some("another-long-token"), AccessMode::Required).badge().unwrap().prove(0, &a, &b);
        for (gate, header, is_let_in) in [
            (&required, Some(&proof), true),
            (&required, Some(&second.badge().unwrap().prove(0, &a, &b)), true),
            (&required, Some(&HeaderValue::from_static("Bearer 0123456789abcdef")), false),
            (&required, Some(&foreign), false),
            (&required, None, false),
            (&optional, None, true),
            (&gate(None, AccessMode::Required), None, true),
        ] {
            assert_eq!(gate.check_member(header, &a, &b).is_ok(), is_let_in, "{header:?}");
        }
        let without = gate(None, AccessMode::Required);
        apply(&without, &[Change::Require(true)]);
        assert!(without.check_member(Some(&proof), &a, &b).is_err(), "it cannot know");
    }
}
