//! The operations on users, roles, tokens and quotas, and the rights that they need.
//!
//! Invariant: only administrators get the hashes of tokens.

use lockstep_proto::auth::v1 as pb;

use super::service::AuthServer;
use crate::{net::transport::MAX_CLIENT_MESSAGE_BYTES, service::operation::operations};

operations! {
    /// The entry to users and roles. Cheap to clone.
    pub struct Accounts(AuthServer);
    grpc = "lockstep.auth.v1.AuthService", rights = Cluster, max_request_bytes = MAX_CLIENT_MESSAGE_BYTES;

    unary WhoAmI who_am_i(pb::WhoAmIRequest) -> pb::WhoAmIResponse:
        Read, |_, need| need.nothing();
    unary PutUser put_user(pb::PutUserRequest) -> pb::PutUserResponse:
        Admin, |_, need| need.all(), deduplicated;
    unary DeleteUser delete_user(pb::DeleteUserRequest) -> pb::DeleteUserResponse:
        Admin, |_, need| need.all(), deduplicated;
    unary GetUser get_user(pb::GetUserRequest) -> pb::GetUserResponse:
        Read, |_, need| need.all();
    unary ListUsers list_users(pb::ListUsersRequest) -> pb::ListUsersResponse:
        Read, |_, need| need.all();
    unary PutRole put_role(pb::PutRoleRequest) -> pb::PutRoleResponse:
        Admin, |_, need| need.all(), deduplicated;
    unary DeleteRole delete_role(pb::DeleteRoleRequest) -> pb::DeleteRoleResponse:
        Admin, |_, need| need.all(), deduplicated;
    unary ListRoles list_roles(pb::ListRolesRequest) -> pb::ListRolesResponse:
        Read, |_, need| need.all();
    unary AddToken add_token(pb::AddTokenRequest) -> pb::AddTokenResponse:
        Admin, |_, need| need.all(), deduplicated;
    unary RevokeToken revoke_token(pb::RevokeTokenRequest) -> pb::RevokeTokenResponse:
        Admin, |_, need| need.all(), deduplicated;
    unary ExportTokens export_tokens(pb::ExportTokensRequest) -> pb::ExportTokensResponse:
        Admin, |_, need| need.all();
    unary PutQuota put_quota(pb::PutQuotaRequest) -> pb::PutQuotaResponse:
        Admin, |_, need| need.all(), deduplicated;
    unary DeleteQuota delete_quota(pb::DeleteQuotaRequest) -> pb::DeleteQuotaResponse:
        Admin, |_, need| need.all(), deduplicated;
    unary ListQuotas list_quotas(pb::ListQuotasRequest) -> pb::ListQuotasResponse:
        Read, |_, need| need.all();
}
