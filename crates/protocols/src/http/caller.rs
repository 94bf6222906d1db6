//! Identifies the caller of a request and provides the session that serves it.
//!
//! A connection caches the session that last published or acknowledged, so that the next request
//! can reuse it.

use super::problem::Problem;
use super::{denial, input, memory, tags};
use crate::net::acceptor::Gate;
use crate::net::log::Stranger;
use crate::net::source::CountedConnection;
use axum::extract::FromRequestParts;
use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use base64::Engine as _;
use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use courant::access::ListenerKind;
use courant::access::tags::Tagged;
use courant::{Client, Credentials, Operations, Outlet, Principal, Refusal, Session};
use serde::Deserialize;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

/// Base64 with optional padding.
pub(crate) const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

const NAMESPACE_DEFAULT: &str = "/";
/// The metadata key that selects the namespace of a gRPC call.
const NAMESPACE_KEY: &str = "courant-namespace";

/// The state that the requests of one connection share.
pub(crate) struct Connection {
    pub(crate) gate: Arc<Gate>,
    pub(crate) source: IpAddr,
    pub(crate) is_tls: bool,
    /// Whether the connection is plaintext although TLS is required.
    is_too_plain: bool,
    counted: Arc<Mutex<CountedConnection>>,
    /// The cached session and its user.
    idle: Arc<Mutex<Option<Idle>>>,
}

struct Idle {
    principal: Arc<Principal>,
    namespace: String,
    session: Session,
}

/// The user and the namespace of a request.
pub(crate) struct Caller {
    pub(crate) connection: Arc<Connection>,
    principal: Arc<Principal>,
    namespace: String,
    /// `http` or `grpc`, for lists, logs and metrics.
    protocol: &'static str,
}

/// The query parameters of every route.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Common {
    pub(super) namespace: Option<String>,
    /// For browsers, which cannot set headers on a WebSocket or an `EventSource`.
    access_token: Option<String>,
}

impl Common {
    pub(super) fn of(uri: &axum::http::Uri) -> Result<Self, Problem> {
        if uri.query().is_none() { Ok(Self::default()) } else { input::query(uri) }
    }

    /// Returns true unless it is certain that the request has no credentials.
    pub(super) fn has_credentials(uri: &axum::http::Uri, headers: &axum::http::HeaderMap) -> bool {
        headers.contains_key(AUTHORIZATION)
            || !Self::of(uri).is_ok_and(|it| it.access_token.is_none())
    }

    /// Returns the credentials of a request. `decoded` holds those that were in Base64.
    pub(super) fn credentials<'a>(
        &'a self,
        headers: &'a axum::http::HeaderMap,
        decoded: &'a mut Option<String>,
    ) -> Result<Credentials<'a>, Problem> {
        let Some(header) = headers.get(AUTHORIZATION) else {
            return Ok(self.access_token.as_deref().map_or(Credentials::None, Credentials::Token));
        };
        let invalid = || Problem::about(Refusal::BadCredentials, "");
        let (way, text) =
            header.to_str().ok().and_then(|it| it.split_once(' ')).ok_or_else(invalid)?;
        if way.eq_ignore_ascii_case("bearer") {
            return Ok(Credentials::Token(text.trim()));
        }
        let bytes = BASE64.decode(text.trim()).ok().filter(|_| way.eq_ignore_ascii_case("basic"));
        *decoded = bytes.and_then(|it| String::from_utf8(it).ok());
        let (user, password) =
            decoded.as_deref().and_then(|it| it.split_once(':')).ok_or_else(invalid)?;
        Ok(Credentials::Password { user, password })
    }
}

impl Connection {
    pub(crate) fn new(
        gate: Arc<Gate>,
        source: IpAddr,
        counted: Arc<Mutex<CountedConnection>>,
        is_tls: bool,
    ) -> Self {
        let (is_too_plain, idle) = (!is_tls && gate.tls().1, Arc::default());
        Self { gate, source, is_tls, is_too_plain, counted, idle }
    }

    /// Returns this connection as a trusted proxy describes it for one request.
    pub(crate) fn forwarded(&self, source: Option<IpAddr>, is_tls: Option<bool>) -> Self {
        let is_tls = is_tls.unwrap_or(self.is_tls);
        Self {
            gate: Arc::clone(&self.gate),
            source: source.unwrap_or(self.source),
            is_tls,
            is_too_plain: !is_tls && self.gate.tls().1,
            counted: Arc::clone(&self.counted),
            idle: Arc::clone(&self.idle),
        }
    }

    /// Fails if the connection is plaintext although TLS is required.
    pub(super) fn check_tls(&self) -> Result<(), Refusal> {
        if self.is_too_plain { Err(Refusal::TlsRequired) } else { Ok(()) }
    }

    pub(super) fn anonymous_user(&self) -> Option<Arc<Principal>> {
        self.gate.anonymous_user(ListenerKind::Http, self.source)
    }

    async fn login(&self, credentials: &Credentials<'_>) -> Result<Arc<Principal>, Problem> {
        let gate = &self.gate;
        let principal = if matches!(credentials, Credentials::None)
            && let Some(user) = self.anonymous_user()
        {
            Ok(user)
        } else {
            gate.broker.login_on(ListenerKind::Http, credentials, self.source).await
        };
        let principal = principal.map_err(|refusal| {
            gate.log.refused(Stranger::with(self.source, credentials), refusal);
            Problem::about(refusal, "")
        })?;
        self.counted.lock().unwrap_or_else(PoisonError::into_inner).set_logged_in();
        Ok(principal)
    }
}

impl Caller {
    /// Authenticates a gRPC call by its metadata, or by a token in its query.
    pub(crate) async fn of_grpc(
        connection: Arc<Connection>,
        uri: &axum::http::Uri,
        metadata: &axum::http::HeaderMap,
    ) -> Result<Self, Problem> {
        connection.check_tls()?;
        // The host check counts a token in the query as a credential, so the login must too.
        let (common, mut decoded) = (Common::of(uri)?, None);
        let principal = connection.login(&common.credentials(metadata, &mut decoded)?).await?;
        // Metadata is ASCII, so other characters are percent-encoded.
        let name = metadata.get(NAMESPACE_KEY).map(axum::http::HeaderValue::as_bytes);
        let name = percent_encoding::percent_decode(name.unwrap_or(NAMESPACE_DEFAULT.as_bytes()));
        let name =
            name.decode_utf8().map_err(|_| Problem::about(Refusal::NotUtf8, NAMESPACE_KEY))?;
        Ok(Self { connection, principal, namespace: name.into_owned(), protocol: "grpc" }.charged())
    }

    /// Charges the memory of the current request to this caller.
    fn charged(self) -> Self {
        let may_enter = self.principal.may_with_any(&self.namespace) != Operations::NONE;
        let namespace = if may_enter { &self.namespace } else { NAMESPACE_DEFAULT };
        memory::set_user(self.connection.gate.broker.memory_of(namespace, self.user()));
        self
    }

    /// Starts the session of a WebSocket or an event stream, which is listed as a connection.
    pub(crate) async fn attach(&self, outlet: Box<dyn Outlet>) -> Result<Session, Problem> {
        let session = self.connection.gate.broker.admit(&self.namespace, &self.principal, outlet);
        session
            .await
            .inspect(denial::watch)
            .map_err(|refusal| self.not_admitted(refusal, &self.namespace))
    }

    /// Like [`Self::session_in`], for a route that a cluster node serves on its home.
    pub(crate) async fn admitted_in(&self, namespace: &str) -> Result<Session, Problem> {
        let session = self.session_in(namespace)?;
        session.admitted().await.map_err(|refusal| self.not_admitted(refusal, namespace))?;
        Ok(session)
    }

    /// Starts a session for this request in any namespace. Only a leader checks that it exists.
    pub(crate) fn session_in(&self, namespace: &str) -> Result<Session, Problem> {
        let outlet = Box::new(courant::Discard(self.client()));
        let session =
            self.connection.gate.broker.attach_for_request(namespace, &self.principal, outlet);
        session.inspect(denial::watch).map_err(|refusal| self.not_admitted(refusal, namespace))
    }

    /// Starts a session with the user's permissions in a namespace that has been deleted.
    pub(crate) fn session_in_deleted(
        &self,
        name: &str,
    ) -> Result<courant::EmbeddedSession, Problem> {
        let session =
            self.connection.gate.broker.internal_session(name, &self.principal, self.client());
        session.map_err(|_| self.not_admitted(Refusal::NotAllowed, name))
    }

    /// Returns the namespace of each grant. For a pattern, that is the first one that matches.
    fn granted_namespaces(&self) -> Vec<String> {
        let namespace = |grant: &courant::Grant| match &grant.namespace {
            None => Some(NAMESPACE_DEFAULT.to_owned()),
            Some(name) if !grant.has_namespace_pattern() => Some(name.to_string()),
            Some(_) => {
                let (broker, all) = (&self.connection.gate.broker, Principal::unrestricted(""));
                let lister = broker.internal_session(NAMESPACE_DEFAULT, &all.into(), self.client());
                let (mut lister, mut after) = (lister.ok()?, None::<String>);
                loop {
                    let part = lister.session().namespaces(after.as_deref(), 1000).ok()?;
                    match part.items.iter().find(|it| grant.covers(it.0.as_str())) {
                        Some((name, ())) => return Some(name.to_string()),
                        None => after = Some(part.more?.to_string()),
                    }
                }
            }
        };
        self.principal.grants.iter().filter_map(namespace).collect()
    }

    /// Starts a session in any namespace that the user may enter, if one exists.
    pub(crate) fn any_session(&self) -> Result<Option<Session>, Problem> {
        for namespace in self.granted_namespaces() {
            match self.session_in(&namespace) {
                Err(problem) if problem.number == Refusal::NoSuchNamespace.number() => {}
                session => return session.map(Some),
            }
        }
        Ok(None)
    }

    /// Switches to one of the user's namespaces if the user has no permission in the requested one.
    /// A namespace that exists is preferred.
    pub(crate) fn in_own_namespace(mut self) -> Self {
        let may_enter = |name: &str| self.principal.may_with_any(name) != Operations::NONE;
        if may_enter(&self.namespace) {
            return self;
        }
        let granted = self.granted_namespaces();
        let mut own = granted.iter().map(String::as_str).filter(|name| may_enter(name));
        let existing = own.clone().find(|name| self.session_in(name).is_ok());
        if let Some(name) = existing.or_else(|| own.next()).map(str::to_owned) {
            self.namespace = name;
        }
        self
    }

    /// Returns the user and their permissions.
    pub(crate) fn principal(&self) -> &Principal {
        &self.principal
    }

    /// Returns the caller's tags, if the caller is managed as in `RabbitMQ`.
    pub(crate) fn tagged(&self) -> Option<Tagged> {
        self.connection.gate.broker.tagged(&self.principal)
    }

    /// Counts and logs a request that was denied for lack of a tag.
    pub(crate) fn report_missing_tag(&self, method: &axum::http::Method) {
        use courant::Operation::{Configure, Inspect};
        if let Ok(Some(session)) = self.any_session() {
            let operation = if method.is_safe() { Inspect } else { Configure };
            session.reporter().denied(operation, "management API");
        }
    }

    /// Returns true if the caller may change users and roles.
    pub(crate) fn is_admin(&self) -> bool {
        self.principal.is_admin() && !self.user().is_empty()
    }

    fn not_admitted(&self, refusal: Refusal, namespace: &str) -> Problem {
        let problem = Problem::about(refusal, namespace);
        if refusal != Refusal::NotAllowed {
            return problem;
        }
        Problem {
            detail: courant::Refused::namespace_denied(self.user(), namespace).sentence,
            ..problem
        }
    }

    /// Returns the user's name, which is empty if no users are configured.
    pub(crate) fn user(&self) -> &str {
        &self.principal.name
    }

    /// Returns true if the user may inspect everything in a namespace.
    pub(crate) fn may_inspect_all(&self, namespace: &str) -> bool {
        self.principal.may_with_all(courant::Operation::Inspect, namespace)
    }

    /// Returns the namespace of the request.
    pub(crate) fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Describes the client for the lists of connections.
    pub(crate) fn client(&self) -> Client {
        Client { door: self.protocol, source: Some(self.connection.source), ..Client::default() }
    }

    /// Starts a session that receives no deliveries.
    pub(crate) async fn session(&self) -> Result<Session, Problem> {
        self.admitted_in(&self.namespace).await
    }

    /// Returns the connection's cached session, or a new one.
    pub(crate) async fn kept_session(&self) -> Result<Session, Problem> {
        let idle = self.connection.idle.lock().unwrap_or_else(PoisonError::into_inner).take();
        match idle {
            Some(Idle { principal, namespace, session })
                if principal == self.principal
                    && namespace == self.namespace
                    && session.outbox().client().source == Some(self.connection.source)
                    && session.outbox().client().door == self.protocol
                    && !session.outbox().is_closed() =>
            {
                denial::watch(&session);
                Ok(session)
            }
            _ => self.session().await,
        }
    }

    /// Caches a session for the next request that publishes or acknowledges. The session of a
    /// canceled request is not cached.
    pub(crate) fn keep(self, mut session: Session) {
        session.forget_destinations();
        session.clear_job_queues();
        let Self { connection, principal, namespace, .. } = self;
        let idle = Idle { principal, namespace, session };
        *connection.idle.lock().unwrap_or_else(PoisonError::into_inner) = Some(idle);
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let connection = parts.extensions.get::<Arc<Connection>>().map(Arc::clone);
        let connection = connection.ok_or_else(|| Problem::about(Refusal::Closing, ""))?;
        connection.check_tls()?;
        let (common, mut decoded) = (Common::of(&parts.uri)?, None);
        let credentials = common.credentials(&parts.headers, &mut decoded)?;
        let is_open = !connection.gate.broker.has_credentials();
        // RabbitMQ's tools always send credentials, even if the broker has no users.
        let is_ignored = is_open && is_management_api(&parts.uri);
        let credentials = if is_ignored { Credentials::None } else { credentials };
        // The dashboard shows its login form only if this request fails.
        if matches!(credentials, Credentials::None)
            && parts.uri.path() == "/v1/me"
            && parts.headers.contains_key("x-requested-with")
            && connection.anonymous_user().is_some()
        {
            return Err(Problem::about(Refusal::CredentialsRequired, ""));
        }
        let principal = connection.login(&credentials).await?;
        let namespace = common.namespace.unwrap_or_else(|| NAMESPACE_DEFAULT.to_owned());
        let caller = Self { connection, principal, namespace, protocol: "http" }.charged();
        if is_management_api(&parts.uri) {
            tags::authorize(caller.tagged().as_ref(), parts)
                .inspect_err(|_| caller.report_missing_tag(&parts.method))?;
        }
        Ok(caller)
    }
}

/// Returns true for a path of `RabbitMQ`'s management API.
pub(crate) fn is_management_api(uri: &axum::http::Uri) -> bool {
    uri.path().starts_with("/api/")
}
