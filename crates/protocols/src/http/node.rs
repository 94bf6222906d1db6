//! The HTTP listener of a cluster node.
//!
//! It serves `node_routes.rs` itself, and most other requests on the node's [`Home`]. The rest go
//! to a leader (`node_place.rs`), as all do if the node has no home. For those, each client has its
//! own HTTP/1 connections to the leaders, which therefore know the client's address. They are in-
//! process for the shards that this node leads. gRPC needs trailers and two-way streams, so its
//! forwarded calls share one HTTP/2 connection to any shard instead.

use super::compat::rabbitmq;
use super::guard::{self, Allowed};
use super::input::BODY_WITHIN;
use super::node_routes::{self, Context};
use super::problem::Problem;
use super::rate::Rate;
use super::serve::{self, Counted, Door, Responder};
use super::{
    HttpOptions, Others, ProxyOptions, caller, forwarded, grpc, health, metrics, node_place,
};
use crate::net::acceptor::{Gate, Port, Serve, Work};
use crate::net::pipe::FORWARDED_CHUNK_BYTES;
use crate::net::relay::{self, Current};
use crate::net::socket::Stream;
use crate::net::source::CountedConnection;
use crate::refusal::about_source;
use crate::telemetry::metrics::of_cluster;
use axum::Router;
use axum::body::Body;
use axum::http::header::{EXPECT, HOST, WWW_AUTHENTICATE};
use axum::http::{Method, Request, Response, StatusCode, Uri, Version};
use axum::response::IntoResponse;
use courant::cluster::{Cluster, Home, Logins, Origin, Route, Tunnel};
use courant::tasks;
use courant::{Broker, Refusal, Refused};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncWriteExt as _, DuplexStream};
use tokio::sync::{mpsc, watch};
use tower_service::Service as _;

/// How long forwarded requests may still run after the listener has stopped.
const STOP_GRACE: Duration = Duration::from_millis(500);
/// The leader's routes that need neither a login nor TLS.
const WITHOUT_LOGIN: [&str; 3] = ["/docs", "/openapi.json", "/ping"];

/// The largest body of a forwarded request or response that is kept in case the leader changes.
const REPEATED_BYTES_MAX: usize = 64 << 10;
/// The most leaders to which a request is sent, and the pause between two.
const ATTEMPTS_MAX: u32 = 100;
const REPEAT_PAUSE: Duration = Duration::from_millis(20);

/// The state that all connections of the listener share.
pub(crate) struct NodeListener {
    port: Port,
    cluster: Arc<dyn Cluster>,
    logins: Arc<Logins>,
    options: HttpOptions,
    proxy: ProxyOptions,
    allowed: Allowed,
    rate: Rate,
    /// The limit for the requests that reach a broker, which all shards share.
    shared: Rate,
    router: Router,
    current: Current<Door>,
    /// The node's home, and the adapter on it.
    home: Option<(Home, Arc<Door>)>,
}

impl NodeListener {
    pub(crate) fn new(
        cluster: Arc<dyn Cluster>,
        logins: Arc<Logins>,
        options: HttpOptions,
        mut proxy: ProxyOptions,
        mut listeners: Vec<rabbitmq::Listener>,
    ) -> std::io::Result<Self> {
        let port = Port::new(&options.listener(), logins.has_credentials())?;
        proxy.base_path = proxy.prefix();
        listeners.push(rabbitmq::Listener::new("http", options.address.port(), &port));
        let router = node_routes::routes().merge(rabbitmq::probes::routes(listeners.into()));
        let (allowed, rate) = options.guards();
        let shared = Rate::new(options.requests_per_second);
        Ok(Self {
            port,
            cluster,
            logins,
            options,
            proxy,
            allowed,
            rate,
            shared,
            router,
            current: Current::default(),
            home: None,
        })
    }

    /// Serves requests on a home. `others` are the adapters of the other protocols on it.
    pub(crate) fn set_home(&mut self, home: &Home, others: Others) {
        let gate = Gate::on(self.port.clone(), home.broker().clone());
        self.home = Some((home.clone(), self.adapter(gate, others)));
    }

    fn adapter(&self, gate: Gate, others: Others) -> Arc<Door> {
        let door = Door::new(gate, &self.options, self.proxy.clone(), others);
        Arc::new(door.in_cluster(Arc::clone(&self.cluster), self.shared.clone()))
    }

    /// Serves requests with the broker of a shard's new term, until `ended` is set.
    pub(crate) fn start(
        &self,
        shard: u16,
        broker: Broker,
        ended: &watch::Sender<bool>,
        others: Others,
    ) {
        let gate = Gate::on(self.port.until(ended), broker);
        self.current.set(shard, Some(self.adapter(gate, others)));
    }

    pub(crate) fn stop(&self, shard: u16) {
        self.current.set(shard, None);
    }

    /// Returns the brokers of the shards that this node leads.
    fn brokers(&self) -> Vec<Broker> {
        self.current.all().iter().filter_map(|door| door.broker().cloned()).collect()
    }

    /// Returns true while `/readyz` would succeed.
    fn is_ready(&self) -> bool {
        node_routes::problems(&*self.cluster, &self.brokers()).is_empty()
    }

    /// Serves a client of another node.
    pub(crate) fn accept(&self, shard: u16, origin: &Origin) -> Option<Tunnel> {
        let door = self.current.get(shard)?;
        let ((requests, incoming), (outgoing, responses)) = (mpsc::channel(1), mpsc::channel(2));
        let (mut stream, relay) = relay::stream(outgoing, incoming);
        tasks::spawn(relay);
        match self.port.sources.admit_forwarded(origin.source.into()) {
            Ok(counted) => door.serve_forwarded(stream, origin, Arc::new(Mutex::new(counted))),
            Err(refusal) => {
                let response = serve::rejection(&about_source(refusal, origin.source.into()));
                tasks::spawn(async move { stream.write_all(&response).await });
            }
        }
        Some(Tunnel { requests, responses })
    }
}

impl Serve for NodeListener {
    fn port(&self) -> &Port {
        &self.port
    }

    fn serve(self: Arc<Self>, stream: Stream, source: IpAddr, counted: CountedConnection) -> Work {
        let Stream::Tcp(stream) = stream else { return Box::pin(async {}) };
        Box::pin(async move {
            let responder = |is_tls| -> Responder {
                let origin =
                    Origin { protocol: "http".to_owned(), source, is_tls, certified: None };
                let (node, counted) = (Arc::clone(&self), Arc::new(Mutex::new(counted)));
                let (links, grpc) = (Mutex::default(), grpc::Link::default());
                let on_home = |(_, door): &(_, Arc<Door>)| {
                    door.responder(source, Arc::clone(&counted), is_tls)
                };
                let home = self.home.as_ref().map(on_home);
                let client = Arc::new(Client { node, origin, counted, home, links, grpc });
                Box::new(move |request| Box::pin(Arc::clone(&client).respond(request)))
            };
            serve::serve(stream, source, &self.port, &self.proxy, responder).await;
        })
    }

    fn refusal(&self, refused: &Refused) -> Vec<u8> {
        serve::rejection(refused)
    }
}

/// One connection of a client.
struct Client {
    node: Arc<NodeListener>,
    origin: Origin,
    counted: Counted,
    /// Responds on the node's home.
    home: Option<Responder>,
    /// The connections to the leaders, each with the shard that it was opened for. An HTTP/2 client
    /// needs one for each concurrent request.
    links: Mutex<Vec<(Option<u16>, SendRequest<Body>)>>,
    grpc: grpc::Link,
}

impl Client {
    async fn respond(self: Arc<Self>, mut request: Request<Incoming>) -> Response<Body> {
        if grpc::is_call(&request) {
            return grpc::translate_error(Box::pin(self.respond_to_grpc(request)).await);
        }
        let base_path = &self.node.proxy.base_path;
        let uri = forwarded::rewrite(request.uri(), request.headers(), base_path);
        let uri = uri.unwrap_or_else(|| request.uri().clone());
        // The leader of the only shard adds the node's metrics to those of its broker.
        let shards = self.node.cluster.shards();
        let has_more_metrics =
            uri.path() == node_routes::METRICS && shards == 1 && self.node.current.get(0).is_some();
        if node_routes::has_route(uri.path()) && !has_more_metrics {
            *request.uri_mut() = uri;
            return self.respond_here(request).await;
        }
        if rabbitmq::probes::has_route(uri.path()) {
            *request.uri_mut() = uri;
            return rabbitmq::translate_error(&Method::GET, self.respond_here(request).await);
        }
        if uri.path() == "/api/overview"
            && let Some(Ok(own)) = self.node.cluster.status().node.map(|it| it.parse())
        {
            request.headers_mut().insert(rabbitmq::ADDRESSED_NODE, own);
        }
        let management_method = caller::is_management_api(&uri).then(|| request.method().clone());
        let forwarded = if self.lacks_tls(&request) && !WITHOUT_LOGIN.contains(&uri.path()) {
            Err(Refusal::TlsRequired.into())
        } else {
            self.respond_with_broker(&uri, request).await
        };
        match (forwarded, management_method) {
            (Ok(response), _) if has_more_metrics && response.status() == StatusCode::OK => {
                self.add_cluster_metrics(response).await
            }
            (Ok(response), _) => response,
            (Err(problem), Some(method)) => {
                rabbitmq::translate_error(&method, problem.into_response())
            }
            (Err(problem), None) => problem.into_response(),
        }
    }

    /// `uri` is the rewritten one of the request.
    async fn respond_with_broker(
        &self,
        uri: &Uri,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Problem> {
        if node_place::is_for_home(request.method(), uri)
            && let Some(home) = self.usable_home().await?
        {
            return Ok(home(request).await);
        }
        let shard = node_place::shard_of_request(uri, &*self.node.cluster.layout().await?);
        let is_repeatable = matches!(*request.method(), Method::GET | Method::HEAD | Method::PUT)
            && request.body().size_hint().upper().is_some_and(|it| it <= REPEATED_BYTES_MAX as u64);
        if !is_repeatable {
            return self.forward(shard, request.map(Body::new)).await;
        }
        let (head, body) = request.into_parts();
        let body = axum::body::to_bytes(Body::new(body), REPEATED_BYTES_MAX);
        let body = tokio::time::timeout(BODY_WITHIN, body).await.ok().and_then(Result::ok);
        let body =
            body.ok_or_else(|| Problem::bad("the request body is incomplete; send it again"))?;
        let mut attempts = 1;
        loop {
            let request = Request::from_parts(head.clone(), Body::from(body.clone()));
            let forwarded = match self.forward(shard, request).await {
                Ok(response) => complete(response).await,
                failed => failed,
            };
            let changed = Refusal::LeaderChanged.number();
            let has_changed = forwarded.as_ref().is_err_and(|it| it.number == changed);
            if !has_changed || attempts == ATTEMPTS_MAX {
                return forwarded;
            }
            attempts += 1;
            tokio::time::sleep(REPEAT_PAUSE).await;
        }
    }

    /// Returns the way to the node's home, unless it has none that the leaders accept.
    async fn usable_home(&self) -> Result<Option<&Responder>, Refused> {
        let Some((home, _)) = &self.node.home else { return Ok(None) };
        let is_usable = home.is_usable().await?;
        Ok(self.home.as_ref().filter(|_| is_usable))
    }

    async fn respond_to_grpc(&self, request: Request<Incoming>) -> Response<Body> {
        if !grpc::needs_broker(&request) {
            return self.respond_here(request).await;
        }
        if self.lacks_tls(&request) {
            return Problem::from(Refusal::TlsRequired).into_response();
        }
        let limit = grpc::deadline::limit(request.headers());
        match grpc::deadline::within(limit, async { Ok(self.usable_home().await?) }).await {
            Ok(Some(home)) => home(request).await,
            Ok(None) => self.grpc.forward(request, || self.open(None)).await.into_response(),
            Err(problem) => problem.into_response(),
        }
    }

    /// Returns true if this node requires TLS and the request came without it. The leader may have
    /// another setting.
    fn lacks_tls(&self, request: &Request<Incoming>) -> bool {
        let port = &self.node.port;
        let is_proxy = port.is_trusted(self.origin.source);
        let stated = forwarded::is_tls(request.headers()).filter(|_| is_proxy);
        port.tls().1 && !stated.unwrap_or(self.origin.is_tls)
    }

    async fn respond_here(&self, mut request: Request<Incoming>) -> Response<Body> {
        let (node, Origin { mut source, mut is_tls, .. }) = (&self.node, self.origin.clone());
        if node.port.is_trusted(source) {
            forwarded::restore_host(request.headers_mut());
            let stated = forwarded::source(request.headers(), |it| node.port.is_trusted(it));
            source = stated.unwrap_or(source);
            is_tls = forwarded::is_tls(request.headers()).unwrap_or(is_tls);
        }
        let is_open = !node.logins.has_credentials()
            || node_routes::anonymous_user(&node.logins, &node.port, source).is_some()
                && !caller::Common::has_credentials(request.uri(), request.headers());
        let origin = match node.allowed.check(&request, is_open) {
            Ok(origin) => origin,
            Err(problem) => return problem.into_response(),
        };
        let is_script = request.headers().contains_key("x-requested-with");
        let path = request.uri().path();
        let is_health = health::PATHS.contains(&path) || path == grpc::HEALTH_CHECK;
        let mut response = if let Some(response) = guard::preflight(&request) {
            response
        } else if !is_health && !node.rate.allows(source) {
            Problem::from(Refusal::TooManyRequests).into_response()
        } else if grpc::is_call(&request) {
            let (port, node) = (node.port.clone(), Arc::clone(node));
            let is_ready: grpc::Readiness = Box::new(move || node.is_ready());
            grpc::respond_without_broker(request.map(Body::new), port, is_ready).await
        } else {
            let (cluster, logins) = (Arc::clone(&node.cluster), Arc::clone(&node.logins));
            let (port, brokers) = (node.port.clone(), node.brokers());
            request.extensions_mut().insert(Context {
                cluster,
                logins,
                port,
                brokers,
                source,
                is_tls,
            });
            let response = node.router.clone().call(request.map(Body::new)).await;
            response.unwrap_or_else(|never| match never {})
        };
        if is_script {
            response.headers_mut().remove(WWW_AUTHENTICATE);
        }
        origin.allow(response.headers_mut());
        response
    }

    async fn add_cluster_metrics(&self, response: Response<Body>) -> Response<Body> {
        let (mut parts, body) = response.into_parts();
        let Ok(page) = axum::body::to_bytes(body, usize::MAX).await else {
            return Problem::from(Refusal::LeaderChanged).into_response();
        };
        parts.headers.remove(axum::http::header::CONTENT_LENGTH);
        let more = metrics::page(of_cluster(&self.node.cluster.status()));
        Response::from_parts(parts, [&page[..], more.as_bytes()].concat().into())
    }

    async fn forward(
        &self,
        shard: Option<u16>,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, Problem> {
        let upgrade = request.extensions_mut().remove::<OnUpgrade>();
        to_http1(&mut request);
        let (mut response, link) = loop {
            let idle = self.idle_link(shard);
            let is_new = idle.is_none();
            let mut link = match idle {
                Some(link) => link,
                None => self.connect(shard).await?,
            };
            match link.try_send_request(request).await {
                Ok(response) => break (response, link),
                // A request can be repeated only if none of it was sent.
                Err(mut error) => {
                    request =
                        error.take_message().filter(|_| !is_new).ok_or(Refusal::LeaderChanged)?;
                }
            }
        };
        self.links.lock().unwrap_or_else(PoisonError::into_inner).push((shard, link));
        if let Some(client) =
            upgrade.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS)
        {
            // The protocol in a WebSocket limits the connections that have not logged in.
            self.counted.lock().unwrap_or_else(PoisonError::into_inner).set_logged_in();
            let (leader, counted) = (hyper::upgrade::on(&mut response), Arc::clone(&self.counted));
            tasks::spawn(async move {
                if let Ok((client, leader)) = tokio::try_join!(client, leader) {
                    splice(TokioIo::new(client), TokioIo::new(leader)).await;
                }
                drop(counted);
            });
        }
        Ok(response.map(Body::new))
    }

    fn idle_link(&self, shard: Option<u16>) -> Option<SendRequest<Body>> {
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        links.retain(|(_, link)| !link.is_closed());
        let at = links.iter().position(|(to, link)| *to == shard && link.is_ready())?;
        Some(links.swap_remove(at).1)
    }

    /// Opens a connection to the leader of a shard, or of any shard.
    async fn open(&self, shard: Option<u16>) -> Result<DuplexStream, Problem> {
        Ok(match self.node.cluster.connect(shard, &self.origin).await? {
            Route::Local(shard) => {
                self.open_here(self.node.current.get(shard).ok_or(Refusal::NoLeader)?)
            }
            Route::Remote(tunnel) => self.relay(tunnel),
        })
    }

    fn open_here(&self, door: Arc<Door>) -> DuplexStream {
        let (near, far) = tokio::io::duplex(FORWARDED_CHUNK_BYTES);
        door.serve_forwarded(far, &self.origin, Arc::clone(&self.counted));
        near
    }

    async fn connect(&self, shard: Option<u16>) -> Result<SendRequest<Body>, Problem> {
        let stream = self.open(shard).await?;
        let (link, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|_| Refusal::NoLeader)?;
        tasks::spawn(connection.with_upgrades());
        Ok(link)
    }

    fn relay(&self, Tunnel { requests, responses }: Tunnel) -> DuplexStream {
        // The leader limits the connections that have not logged in.
        self.counted.lock().unwrap_or_else(PoisonError::into_inner).set_logged_in();
        let ((stream, relay), port) = (relay::stream(requests, responses), self.node.port.clone());
        tasks::spawn(async move {
            tokio::select! {
                () = relay => {}
                () = port.stopped_for(STOP_GRACE) => {}
            }
        });
        stream
    }
}

/// Reads a leader's response if it is short, so that a leader change cannot cut it off. Fails if it
/// is the error of an ending term.
async fn complete(response: Response<Body>) -> Result<Response<Body>, Problem> {
    let bytes = response.body().size_hint().upper();
    if bytes.is_none_or(|it| it > REPEATED_BYTES_MAX as u64) {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    let body = axum::body::to_bytes(body, REPEATED_BYTES_MAX).await;
    let body = body.map_err(|_| Refusal::LeaderChanged)?;
    let number = || serde_json::from_slice::<serde_json::Value>(&body).ok()?["number"].as_u64();
    let changed = Some(Refusal::LeaderChanged.number().into());
    if head.status == StatusCode::SERVICE_UNAVAILABLE && number() == changed {
        return Err(Refusal::LeaderChanged.into());
    }
    Ok(Response::from_parts(head, body.into()))
}

/// Gives a request the form in which it is sent to the leader.
fn to_http1(request: &mut Request<Body>) {
    let uri = request.uri().clone();
    if let Some(Ok(host)) = uri.authority().map(|authority| authority.as_str().parse()) {
        request.headers_mut().entry(HOST).or_insert(host);
    }
    if let Some(path) = uri.path_and_query() {
        *request.uri_mut() = Uri::from(path.clone());
    }
    if request.version() == Version::HTTP_2 {
        *request.version_mut() = Version::HTTP_11;
    }
    // This node sends "100 Continue" when the body is first read.
    request.headers_mut().remove(EXPECT);
}

/// Copies the bytes of an upgraded connection in both directions, until either side ends.
async fn splice(
    client: TokioIo<hyper::upgrade::Upgraded>,
    leader: TokioIo<hyper::upgrade::Upgraded>,
) {
    let ((mut from_client, mut to_client), (mut from_leader, mut to_leader)) =
        (tokio::io::split(client), tokio::io::split(leader));
    tokio::select! {
        _ = tokio::io::copy(&mut from_client, &mut to_leader) => {}
        _ = tokio::io::copy(&mut from_leader, &mut to_client) => {}
    }
    let _ = to_client.shutdown().await;
}
