//! A node with the caller of a request, and the admission that creates one.

use std::sync::atomic::Ordering;

use raft_core::access::{self, TokenRole};
use raft_core::kv::Keys;

use super::access::{
    Authentication, Caller, Credentials, RequiredAccess, no_token, unknown_common_name, unknown_token,
};
use super::{Consistency, Node, ReadOptions, RequestError};
use crate::api::disconnect::check_client;

/// A node with the permissions of one caller. Only this type has the requests for keys, leases, watches and
/// objects, so none of them can be made without a caller.
///
/// It does not dereference to [`Node`], whose public methods have all permissions: a conversion must not
/// grant those unnoticed.
#[derive(Clone, Debug)]
pub(crate) struct AuthorizedNode {
    pub(super) node: Node,
    pub(super) caller: Caller,
}

impl Node {
    /// Authenticates and authorizes a request of any protocol. Returns the node with the caller's
    /// permissions.
    ///
    /// # Errors
    /// `Unauthorized` or `Forbidden`; also the errors of a read, if the node has to catch up first.
    pub(crate) async fn admit(
        &self,
        credentials: Credentials<'_>,
        need: RequiredAccess,
    ) -> Result<AuthorizedNode, RequestError> {
        let (role, is_about_all) = match need {
            RequiredAccess::Nothing | RequiredAccess::Member => return Ok(self.as_caller(Caller::Nobody)),
            RequiredAccess::Token(role) => (role, false),
            RequiredAccess::Backup => (TokenRole::Backup, true),
            RequiredAccess::Operator => (TokenRole::Admin, true),
        };
        let is_privileged = is_about_all || role == TokenRole::Admin;
        if self.shared.is_starting.load(Ordering::Acquire) {
            Box::pin(self.wait_for_stored_tokens(credentials, is_privileged)).await?;
        }
        let mut authentication = self.authenticator().authenticate(credentials);
        // This node may be behind the others: the token may be new, or revoked. Commands and queries are
        // checked again when this node has caught up.
        let is_owner = matches!(authentication, Authentication::Known(Caller::Owner(_)));
        if matches!(authentication, Authentication::UnknownToken) || (is_owner && is_privileged) {
            Box::pin(self.catch_up(ReadOptions::default())).await?;
            authentication = self.authenticator().authenticate(credentials);
            if !is_owner && matches!(authentication, Authentication::Known(_)) {
                check_client()?;
            }
        }
        let caller = match authentication {
            Authentication::Known(caller) => caller,
            Authentication::NeedsToken => return Err(no_token()),
            Authentication::UnknownToken => {
                return Err(credentials.common_name().map_or_else(unknown_token, unknown_common_name));
            }
        };
        caller.check_role(role)?;
        if is_about_all {
            caller.check_all_keys()?;
        }
        Ok(self.as_caller(caller))
    }

    /// Waits until a starting node has the tokens that it had before the restart, if they matter. Operators
    /// can still see its status, with the root token or in a cluster without tokens.
    async fn wait_for_stored_tokens(
        &self,
        credentials: Credentials<'_>,
        is_privileged: bool,
    ) -> Result<(), RequestError> {
        match self.authenticator().authenticate(credentials) {
            Authentication::Known(Caller::Member) => Ok(()),
            // The replica checks commands and queries again. A failed node still provides its files.
            Authentication::Known(Caller::Nobody) if !is_privileged || self.is_terminated() => Ok(()),
            _ => {
                let options = ReadOptions { consistency: Consistency::Stale, timeout: None };
                self.pass_query(access::nothing(), options).await?;
                check_client()
            }
        }
    }

    /// Returns the node with the root token's permissions, for its own work and that of the program that
    /// embeds it. A client's request needs [`Node::admit`].
    pub(crate) fn as_root(&self) -> AuthorizedNode {
        self.as_caller(Caller::Member)
    }

    /// Returns the node for a caller of the metrics port.
    pub(crate) fn as_probe(&self) -> AuthorizedNode {
        self.as_caller(Caller::Probe)
    }

    fn as_caller(&self, caller: Caller) -> AuthorizedNode {
        AuthorizedNode { node: self.clone(), caller }
    }
}

impl AuthorizedNode {
    /// Returns the node's handle, which checks no permissions. The access that a route requires must cover
    /// what its handler does with this.
    pub(crate) fn handle(&self) -> &Node {
        &self.node
    }

    pub(crate) fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Checks that the caller may still use the cluster, as far as this node knows. Long-running responses
    /// ask this before each part.
    ///
    /// # Errors
    /// `Unauthorized`.
    pub(crate) fn check_admitted(&self) -> Result<(), RequestError> {
        if self.caller.is_admitted(&self.node.authenticator().tokens()) {
            Ok(())
        } else {
            Err(self.caller.unauthorized())
        }
    }

    /// Returns the prefixes, in order, of the keys that begin with `prefix` and that the caller may see. If
    /// there are none, returns `prefix`, so that the read is refused with the reason.
    pub(crate) fn visible_within(&self, prefix: String) -> Vec<String> {
        let Caller::Owner(owner) = &self.caller else { return vec![prefix] };
        if owner.token.has_keys(&Keys::starting_with(prefix.as_bytes())) {
            return vec![prefix];
        }
        let own = owner.token.prefixes.iter().filter_map(|own| std::str::from_utf8(own).ok());
        let mut inside: Vec<String> = own.filter(|own| own.starts_with(&prefix)).map(str::to_owned).collect();
        inside.sort();
        inside.dedup_by(|later, earlier| later.starts_with(earlier.as_str()));
        if inside.is_empty() { vec![prefix] } else { inside }
    }

    /// Whether the caller may read all keys.
    pub(crate) fn sees_all_keys(&self) -> bool {
        self.caller.check_all_keys().is_ok()
    }
}
