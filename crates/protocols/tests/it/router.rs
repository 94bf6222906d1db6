//! The HTTP routes inside an application's own server.

use courant::{Broker, Options};
use courant_protocols::{HttpOptions, http};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const PATIENCE: Duration = Duration::from_secs(30);

fn application() -> axum::Router {
    let broker = Broker::in_memory(Options::default()).unwrap();
    axum::Router::new()
        .route("/hello", axum::routing::get(async || "hello"))
        .nest_service("/mq", http::router(broker, &HttpOptions::default()).unwrap())
}

async fn serve(application: axum::Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let service = application.into_make_service_with_connect_info::<SocketAddr>();
    tokio::spawn(async { axum::serve(listener, service).await });
    address
}

/// Returns the status and the body.
async fn call(address: SocketAddr, request: &str, header: &str, body: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let head = format!("{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{header}");
    let request = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    tokio::time::timeout(PATIENCE, stream.read_to_string(&mut response)).await.unwrap().unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), body.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_routes_work_under_a_prefix_next_to_the_applications_own() {
    let address = serve(application()).await;
    assert_eq!(call(address, "GET /hello", "", "").await, (200, "hello".to_owned()));
    assert_eq!(call(address, "PUT /mq/v1/queues/a%2Fb", "", "{}").await.0, 204);
    assert_eq!(call(address, "POST /mq/v1/queues/a%2Fb/messages", "", "coffee").await.0, 200);
    let (status, claimed) = call(address, "POST /mq/v1/queues/a%2Fb/claim", "", "").await;
    assert!(status == 200 && claimed.contains(r#""payload":"coffee""#), "{claimed}");
    let topic = r#"{"name":"cart","subscribers":[{"name":"counter"}]}"#;
    assert_eq!(call(address, "POST /mq/topics", "", topic).await.0, 200);
    assert_eq!(call(address, "GET /v1/queues", "", "").await, (404, String::new()));
    let (status, problem) =
        call(address, "GET /mq/v1/queues", "Origin: http://other.example\r\n", "").await;
    assert!(status == 403 && problem.contains("origin-not-allowed"), "{problem}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_without_users_rejects_remote_clients() {
    let peer = axum::extract::ConnectInfo(SocketAddr::from(([192, 0, 2, 1], 1)));
    let address = serve(application().layer(axum::Extension(peer))).await;
    let (status, problem) = call(address, "GET /mq/v1/queues", "", "").await;
    assert_eq!(status, 401, "{problem}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_hides_the_address_gets_an_error_with_the_fix() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async { axum::serve(listener, application()).await });
    let (status, problem) = call(address, "GET /mq/v1/queues", "", "").await;
    assert!(status == 500 && problem.contains("with_connect_info"), "{problem}");
}
