//! etcd's Auth service. The password is an access token, and the user name is ignored.

use raft_core::access::TokenRole;
use raft_core::types::LogIndex;
use raft_etcd::messages::{AuthStatusResponse, AuthenticateRequest, AuthenticateResponse, Empty};
use raft_etcd::{Backend as _, Error};

use super::call::{Call, bearer};
use crate::api::error::RequestError;
use crate::node::access::{Credentials, RequiredAccess};

/// Checks the token, and returns it for the client's further calls.
pub(super) async fn authenticate(
    call: &Call,
    request: AuthenticateRequest,
) -> Result<AuthenticateResponse, Error> {
    if !call.node.handle().authenticator().has_tokens() {
        return Err(Error::AUTH_NOT_ENABLED);
    }
    let authorization = bearer(request.password.as_bytes());
    let credentials = Credentials { authorization: Some(&authorization), certificate: None };
    match call.node.handle().admit(credentials, RequiredAccess::Token(TokenRole::Read)).await {
        Ok(_) => {
            Ok(AuthenticateResponse { header: call.origin().header(LogIndex::ZERO), token: request.password })
        }
        Err(RequestError::Unauthorized { .. }) => Err(Error::AUTH_FAILED),
        Err(error) => Err(error.into()),
    }
}

/// Tells whether calls need a token.
pub(super) async fn status(call: &Call, _: Empty) -> Result<AuthStatusResponse, Error> {
    let enabled = call.node.handle().authenticator().needs_token();
    Ok(AuthStatusResponse { header: call.origin().header(LogIndex::ZERO), enabled, auth_revision: 1 })
}
