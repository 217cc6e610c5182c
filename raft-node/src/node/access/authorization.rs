//! Authorization: checks a caller's role and key prefixes.

use std::sync::Arc;

use raft_core::access::{self, Change, Token, TokenId, TokenRole, Tokens};
use raft_core::kv;

use crate::api::error::RequestError;

/// The authenticated sender of a request.
#[derive(Clone, Debug)]
pub(crate) enum Caller {
    /// The program that the node is a part of, or the owner of the token in the node's file.
    Member,
    /// An anonymous caller. The cluster rejects the request if tokens are required.
    Nobody,
    /// A caller of the metrics port, which checks neither tokens nor certificates. It never sees data.
    Probe,
    /// The owner of a token in the replicated state.
    Owner(Arc<TokenOwner>),
}

/// A token with its identity.
#[derive(Clone, Debug)]
pub(crate) struct TokenOwner {
    pub(crate) id: TokenId,
    pub(crate) name: String,
    pub(crate) token: Token,
}

impl Caller {
    /// Checks the caller's role.
    ///
    /// # Errors
    /// `Forbidden`.
    pub(crate) fn check_role(&self, role: TokenRole) -> Result<(), RequestError> {
        match self {
            Caller::Owner(owner) if !owner.token.role.includes(role) => {
                let given = name_of(owner.token.role);
                let needed = name_of(role);
                Err(owner.refused(&format!("has the role {given}, and this needs {needed}")))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the caller may use everything in the cluster, and not only some keys.
    ///
    /// # Errors
    /// `Forbidden`.
    pub(crate) fn check_all_keys(&self) -> Result<(), RequestError> {
        match self {
            Caller::Owner(owner) if !owner.token.has_all_keys() => {
                Err(owner.refused(&format!("is only for {}, and this needs all keys", owner.keys())))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the caller may change the tokens like this.
    ///
    /// # Errors
    /// `Forbidden`.
    pub(crate) fn check_change(&self, tokens: &Tokens, change: &Change) -> Result<(), RequestError> {
        self.check_role(TokenRole::Admin)?;
        match self {
            Caller::Owner(owner) if !tokens.may_change(&owner.token, change) => Err(self.may_not_manage()),
            _ => Ok(()),
        }
    }

    /// Returns the error for a token that is for other keys than the caller's.
    pub(crate) fn may_not_manage(&self) -> RequestError {
        match self {
            Caller::Owner(owner) => {
                owner.refused(&format!("is only for {}, and so are the tokens that it manages", owner.keys()))
            }
            Caller::Member | Caller::Nobody | Caller::Probe => super::unknown_token(),
        }
    }

    /// Whether the caller may see and revoke a token.
    pub(crate) fn manages(&self, token: &Token) -> bool {
        match self {
            Caller::Owner(owner) => owner.token.covers(token),
            Caller::Member | Caller::Nobody | Caller::Probe => true,
        }
    }

    /// Checks that the caller may send a command to the store.
    ///
    /// # Errors
    /// `Forbidden`.
    pub(crate) fn check_command(&self, command: &kv::Command) -> Result<(), RequestError> {
        self.check_role(TokenRole::Write)?;
        self.check_keys(|token| token.allows(command))
    }

    /// Checks that the caller may send a query to the store.
    ///
    /// # Errors
    /// `Forbidden`.
    pub(crate) fn check_query(&self, query: &kv::Query) -> Result<(), RequestError> {
        self.check_keys(|token| token.allows_query(query))
    }

    /// Checks that the caller may send a request to the store.
    ///
    /// # Errors
    /// `Forbidden`.
    pub(crate) fn check_request(&self, request: &kv::Request) -> Result<(), RequestError> {
        self.check_role(if request.is_read() { TokenRole::Read } else { TokenRole::Write })?;
        self.check_keys(|token| token.allows_request(request))
    }

    /// Checks that the caller's token has the keys that something is about.
    ///
    /// # Errors
    /// `Forbidden`.
    pub(crate) fn check_keys(&self, is_allowed: impl Fn(&Token) -> bool) -> Result<(), RequestError> {
        match self {
            Caller::Owner(owner) if !is_allowed(&owner.token) => {
                Err(owner.refused(&format!("is only for {}", owner.keys())))
            }
            _ => Ok(()),
        }
    }

    /// Whether the caller may see this key.
    pub(crate) fn sees(&self, key: &[u8]) -> bool {
        match self {
            Caller::Owner(owner) => owner.token.has_key(key),
            Caller::Member | Caller::Nobody | Caller::Probe => true,
        }
    }

    /// Whether a cluster with these tokens accepts the caller.
    pub(crate) fn is_admitted(&self, tokens: &Tokens) -> bool {
        self.named().map_or(!tokens.is_required(), |caller| tokens.admits(caller))
    }

    /// Returns the error for a caller that the cluster does not know, or does not know any more.
    pub(crate) fn unauthorized(&self) -> RequestError {
        match self {
            Caller::Owner(_) => super::unknown_token(),
            Caller::Nobody | Caller::Probe | Caller::Member => super::no_token(),
        }
    }

    /// Returns the caller's identity in the replicated state. `None` for an anonymous caller.
    pub(crate) fn named(&self) -> Option<access::Caller> {
        match self {
            Caller::Member => Some(access::Caller::Member),
            Caller::Nobody | Caller::Probe => None,
            Caller::Owner(owner) => Some(access::Caller::Token(owner.id)),
        }
    }
}

impl TokenOwner {
    fn refused(&self, why: &str) -> RequestError {
        RequestError::Forbidden { reason: format!("the token {} {why}", self.name) }
    }

    fn keys(&self) -> String {
        let prefixes = self.token.prefixes.iter().map(|prefix| String::from_utf8_lossy(prefix));
        let prefixes: Vec<String> = prefixes.map(|prefix| format!("{prefix:?}")).collect();
        format!("keys that begin with {}", prefixes.join(" or "))
    }
}

/// Returns a role's name in all interfaces.
pub(crate) fn name_of(role: TokenRole) -> &'static str {
    match role {
        TokenRole::Read => "read",
        TokenRole::Write => "write",
        TokenRole::Admin => "admin",
        TokenRole::Backup => "backup",
    }
}
