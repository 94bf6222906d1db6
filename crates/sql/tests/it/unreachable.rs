//! Servers that never respond, or that close the connection.

use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use courant_sql::{ConnectOptions, Connection, ErrorKind, Url};

async fn assert_all_fail(address: SocketAddr, limit: Duration, kind: ErrorKind) {
    let mut options = ConnectOptions::default();
    options.connect_timeout = limit;
    for url in [
        format!("postgres://app:hunter2@{address}/db"),
        format!("mysql://app:hunter2@{address}/db"),
        format!("http://{address}?authToken=hunter2"),
    ] {
        let url = Url::parse(&url).unwrap();
        let error = Connection::connect_with(&url, options).await.unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        assert!(error.is_temporary());
        let text = error.to_string();
        assert!(text.contains(&address.to_string()) && !text.contains("hunter2"), "{text}");
    }
}

#[tokio::test]
async fn a_silent_server_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let limit = Duration::from_millis(100);
    assert_all_fail(listener.local_addr().unwrap(), limit, ErrorKind::Timeout).await;
}

#[tokio::test]
async fn a_closed_socket_is_a_lost_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || listener.incoming().take(3).for_each(drop));
    assert_all_fail(address, Duration::from_secs(30), ErrorKind::Connection).await;
}
