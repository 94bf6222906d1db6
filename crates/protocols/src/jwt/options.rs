//! The settings of an identity provider.

use super::source::secure_url;
use std::collections::BTreeMap;

/// The parameters of a login request that only the dashboard may set.
const RESERVED_PARAMETERS: &str = "client_id code_challenge code_challenge_method nonce \
                                   redirect_uri response_mode response_type scope state";

/// The settings of one issuer, as `docs/reference/config.md` describes them.
#[derive(derive_more::Debug, Clone, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the reference describes each field")]
pub struct JwtOptions {
    pub issuer: String,
    pub audience: Vec<String>,
    pub audience_claim: Vec<String>,
    pub jwks_url: Option<String>,
    pub jwks_file: Option<String>,
    pub jwks_token_file: Option<String>,
    pub ca_file: Option<String>,
    #[debug(skip)]
    pub proxy_url: Option<String>,
    pub user_claim: Vec<String>,
    pub user_prefix: String,
    pub roles_claim: Vec<String>,
    pub roles_separator: Option<String>,
    pub roles: BTreeMap<String, Vec<String>>,
    pub rabbitmq_scopes: bool,
    pub scopes_claim: Vec<String>,
    pub scope_prefix: Option<String>,
    pub dashboard_client_id: Option<String>,
    pub dashboard_scopes: Option<String>,
    pub dashboard_token: Option<String>,
    pub dashboard_parameters: BTreeMap<String, String>,
    pub dashboard_origins: Vec<String>,
}

impl JwtOptions {
    /// Checks the settings of claims and of the dashboard.
    pub(super) fn check(&self) -> Result<(), String> {
        let lacks_slash = |it: &String| it.find('/') > Some(0) && !it.contains(':');
        if self.roles_claim.iter().any(lacks_slash) {
            return Err(
                "roles_claim must be a name or a pointer such as /realm_access/roles".into()
            );
        }
        if self.roles_separator.as_deref() == Some("") {
            return Err(r#"roles_separator is empty. Omit it, or use a text such as " ""#.into());
        }
        if !self.rabbitmq_scopes && (self.scope_prefix.is_some() || !self.scopes_claim.is_empty()) {
            return Err("scopes_claim and scope_prefix require rabbitmq_scopes = true".into());
        }
        for name in self.dashboard_parameters.keys() {
            if name == "client_secret" {
                return Err("dashboard_parameters are public, so remove client_secret".into());
            } else if RESERVED_PARAMETERS.split(' ').any(|it| it == name) {
                return Err(format!(
                    "remove {name} from dashboard_parameters: the dashboard sets it"
                ));
            }
        }
        for origin in &self.dashboard_origins {
            secure_url(origin).map_err(|cause| format!("dashboard_origins: {cause}"))?;
        }
        let has_openid = self.scopes_of_dashboard().split(' ').any(|it| it == "openid");
        let is_audience = self.dashboard_client_id.iter().all(|it| self.audience.contains(it));
        match self.dashboard_token.as_deref() {
            Some("id" | "id-implicit") if !has_openid => {
                Err("the dashboard uses an ID token, so add openid to dashboard_scopes".into())
            }
            Some("id" | "id-implicit") if !is_audience => {
                Err("the dashboard uses an ID token, so add its client ID to audience".into())
            }
            None | Some("access" | "id" | "id-implicit") => Ok(()),
            Some(it) => {
                Err(format!("dashboard_token must be access, id or id-implicit, not {it:?}"))
            }
        }
    }

    pub(super) fn scopes_of_dashboard(&self) -> &str {
        self.dashboard_scopes.as_deref().unwrap_or("openid")
    }
}
