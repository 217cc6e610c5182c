//! Authenticates clients and peers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::http::request::Parts;
use raft_common::network::tls;
use raft_common::system::setting_names::SettingNames;
use raft_core::access::Tokens;
use raft_core::types::NodeId;
use raft_fork::sync::RwLock;

use super::{Caller, NodeTokens, TokenOwner, constant_time_eq, hash};
use crate::api::error::StartError;
use crate::client::Token;
use crate::settings::access::Access;

/// A node's authentication state.
#[derive(Debug)]
pub(crate) struct Authenticator {
    /// `None` for a node without a token file.
    node_tokens: Option<Arc<NodeTokens>>,
    is_closed: bool,
    /// The tokens that the node has applied.
    tokens: RwLock<Arc<Tokens>>,
    /// Whether anybody can have a token.
    has_tokens: AtomicBool,
}

/// What a client presents.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Credentials<'a> {
    /// The header `Authorization`. A token in it takes precedence over the certificate.
    pub(crate) authorization: Option<&'a HeaderValue>,
    pub(crate) certificate: Option<&'a tls::Caller>,
}

impl<'a> Credentials<'a> {
    pub(crate) fn of(request: &'a Parts) -> Credentials<'a> {
        Credentials {
            authorization: request.headers.get(AUTHORIZATION),
            certificate: request.extensions.get(),
        }
    }

    /// The client's token.
    pub(crate) fn token(self) -> Option<&'a str> {
        self.authorization.and_then(bearer)
    }

    /// The common name that identifies the client, if it has no token.
    pub(crate) fn common_name(self) -> Option<&'a str> {
        self.certificate?.common_name().filter(|_| self.token().is_none())
    }
}

/// The result of authenticating a request.
#[derive(Debug)]
pub(crate) enum Authentication {
    Known(Caller),
    /// The request has no token, but one is required.
    NeedsToken,
    /// This node does not know the token. It may be new, and this node may lag behind.
    UnknownToken,
}

impl Authenticator {
    /// # Errors
    /// When the token file cannot be used.
    pub(crate) fn new(access: &Access) -> Result<Authenticator, StartError> {
        let node_tokens = access.token_file.as_deref().map(NodeTokens::from_file).transpose()?.map(Arc::new);
        let has_tokens = AtomicBool::new(node_tokens.is_some());
        Ok(Authenticator {
            node_tokens,
            is_closed: access.is_closed(),
            tokens: RwLock::default(),
            has_tokens,
        })
    }

    /// Returns the tokens from the node's token file.
    pub(crate) fn node_tokens(&self) -> Option<&Arc<NodeTokens>> {
        self.node_tokens.as_ref()
    }

    /// Returns the tokens with which this node uses the others as a client. They require one where it does.
    pub(crate) fn own_tokens(&self) -> Vec<Token> {
        self.node_tokens.iter().flat_map(|node_tokens| node_tokens.tokens()).cloned().collect()
    }

    /// Returns the tokens that the node has applied.
    pub(crate) fn tokens(&self) -> Arc<Tokens> {
        Arc::clone(&self.tokens.read())
    }

    /// Records the tokens that the node has applied. Returns whether they have changed.
    pub(crate) fn update_tokens(&self, tokens: &Arc<Tokens>) -> bool {
        if Arc::ptr_eq(&self.tokens.read(), tokens) {
            return false;
        }
        *self.tokens.write() = Arc::clone(tokens);
        let has_tokens = self.node_tokens.is_some() || **tokens != Tokens::default();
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

    /// Authenticates a request.
    pub(crate) fn authenticate(&self, credentials: Credentials<'_>) -> Authentication {
        if !self.has_tokens() {
            return Authentication::Known(Caller::Nobody);
        }
        let Some(token) = credentials.token() else {
            return match credentials.common_name().map(|name| self.owner(name, |_| true)) {
                Some(Some(owner)) => Authentication::Known(owner),
                _ if !self.needs_token() => Authentication::Known(Caller::Nobody),
                Some(None) => Authentication::UnknownToken,
                None => Authentication::NeedsToken,
            };
        };
        let hash = hash(token);
        if self.node_tokens.as_ref().is_some_and(|node_tokens| node_tokens.is_token(&hash)) {
            return Authentication::Known(Caller::Member);
        }
        // A token begins with its name.
        let name = token.rsplit_once('.').map_or("", |(name, _)| name);
        let owner = self.owner(name, |known| constant_time_eq(known, &hash));
        owner.map_or(Authentication::UnknownToken, Authentication::Known)
    }

    /// Returns the owner of the token with this name, if its hash is accepted.
    fn owner(&self, name: &str, accepts: impl Fn(&[u8; 32]) -> bool) -> Option<Caller> {
        let tokens = self.tokens.read();
        let (id, token) = tokens.named(name).filter(|(_, token)| accepts(&token.hash))?;
        Some(Caller::Owner(Arc::new(TokenOwner { id, name: name.to_owned(), token: token.clone() })))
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
        names: &SettingNames,
    ) -> Result<(), String> {
        let token_file = names.token_file;
        match &self.node_tokens {
            Some(node_tokens) => {
                let is_proven =
                    authorization.is_some_and(|header| node_tokens.verify_proof(header, from, to));
                if is_proven || !self.is_closed {
                    return Ok(());
                }
                Err(format!(
                    "only {from} may do this, and must prove it: start all nodes with the same {token_file}, \
                     or with certificates"
                ))
            }
            None if self.tokens.read().is_required() => Err(format!(
                "{to} cannot authenticate members: the cluster requires tokens, so start {to} with the \
                 {token_file} of the others, or all nodes with certificates"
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
    use raft_core::access::{AccessGuard, Change, Token, TokenRole};
    use raft_core::kv::Store;
    use raft_core::state_machine::{Committed, StateMachine as _};
    use raft_core::types::LogIndex;

    use super::super::create;
    use super::*;
    use crate::settings::access::AccessMode;

    fn authenticator(file: Option<&str>, mode: AccessMode) -> Authenticator {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        std::fs::write(&path, file.unwrap_or_default()).unwrap();
        Authenticator::new(&Access { token_file: file.map(|_| path), mode }).unwrap()
    }

    /// Lets the gate know the tokens after these changes.
    fn apply(authenticator: &Authenticator, changes: &[Change]) {
        let mut guard = AccessGuard::new(Box::new(Store::new()));
        for (index, change) in (1..).zip(changes) {
            let command = raft_core::access::Caller::Member.call(&change.encode());
            guard.apply(&[Committed { index: LogIndex(index), command: &command }]);
        }
        assert!(authenticator.update_tokens(guard.tokens()));
        assert!(!authenticator.update_tokens(guard.tokens()));
    }

    fn authentication(authenticator: &Authenticator, header: &str) -> String {
        let header = HeaderValue::from_str(header).unwrap();
        let authorization = Some(&header).filter(|header| !header.is_empty());
        match authenticator.authenticate(Credentials { authorization, certificate: None }) {
            Authentication::Known(Caller::Owner(owner)) => owner.name.clone(),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn a_caller_is_identified_by_its_token() {
        let (token, hash) = create("app.1").unwrap();
        let add = Change::Add {
            name: "app.1".into(),
            token: Token { role: TokenRole::Read, prefixes: Vec::new(), hash },
        };
        let open = authenticator(None, AccessMode::Required);
        assert_eq!(authentication(&open, ""), "Known(Nobody)");
        assert_eq!(authentication(&open, "Bearer anything"), "Known(Nobody)", "there are no tokens");
        apply(&open, std::slice::from_ref(&add));
        assert_eq!(authentication(&open, ""), "Known(Nobody)");
        apply(&open, &[add.clone(), Change::Require(true)]);
        let closed = authenticator(Some("0123456789abcdef\r\n"), AccessMode::Required);
        assert_eq!(authentication(&closed, ""), "NeedsToken", "even before it knows of the cluster's tokens");
        apply(&closed, &[add]);
        for authenticator in [&open, &closed] {
            assert_eq!(authentication(authenticator, ""), "NeedsToken");
            assert_eq!(authentication(authenticator, &format!("Bearer {token}")), "app.1");
            assert_eq!(authentication(authenticator, &format!("bearer  {token}")), "app.1");
            for wrong in ["x", "app.1", "app.1.", &token[..token.len() - 1], &token[1..]] {
                assert_eq!(
                    authentication(authenticator, &format!("Bearer {wrong}")),
                    "UnknownToken",
                    "{wrong}"
                );
            }
            for scheme in ["Basic", "Raft", "Bearer"] {
                assert_eq!(authentication(authenticator, scheme), "NeedsToken");
            }
        }
        assert_eq!(authentication(&closed, "Bearer 0123456789abcdef"), "Known(Member)");
        assert_eq!(authentication(&open, "Bearer 0123456789abcdef"), "UnknownToken");
    }

    #[test]
    fn members_need_the_same_file_once_callers_need_tokens() {
        let [a, b] = ["a", "b"].map(|id| NodeId::new(id).unwrap());
        let file = "0123456789abcdef\nfedcba9876543210\n";
        let required = authenticator(Some(file), AccessMode::Required);
        let optional = authenticator(Some(file), AccessMode::Optional);
        let proof = required.node_tokens().unwrap().prove(0, &a, &b);
        let second = authenticator(Some("fedcba9876543210"), AccessMode::Required);
        let foreign = authenticator(Some("another-long-token"), AccessMode::Required)
            .node_tokens()
            .unwrap()
            .prove(0, &a, &b);
        for (authenticator, header, is_let_in) in [
            (&required, Some(&proof), true),
            (&required, Some(&second.node_tokens().unwrap().prove(0, &a, &b)), true),
            (&required, Some(&HeaderValue::from_static("Bearer 0123456789abcdef")), false),
            (&required, Some(&foreign), false),
            (&required, None, false),
            (&optional, None, true),
            (&authenticator(None, AccessMode::Required), None, true),
        ] {
            assert_eq!(
                authenticator.check_member(header, &a, &b, &SettingNames::KEYS).is_ok(),
                is_let_in,
                "{header:?}"
            );
        }
        let without = authenticator(None, AccessMode::Required);
        apply(&without, &[Change::Require(true)]);
        assert!(without.check_member(Some(&proof), &a, &b, &SettingNames::KEYS).is_err(), "it cannot know");
    }
}
