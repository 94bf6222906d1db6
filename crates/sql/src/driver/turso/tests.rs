//! Tests against a scripted server, for behavior of libSQL and of proxies that `tursodb` lacks.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::thread::JoinHandle;

use courant_storage::tables::{Tables, TablesError};
use serde_json::json;

use crate::{Connection, ErrorKind, SqlTables, Url};

const TOKEN: &str = "secret.token";

/// Sends each response on a new connection, and returns the requests.
fn serve(responses: Vec<(u16, String)>) -> (Url, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}?authToken={TOKEN}", listener.local_addr().unwrap());
    let respond = move |(status, body): (u16, String)| {
        let mut stream = BufReader::new(listener.accept().unwrap().0);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(stream.read_line(&mut head).unwrap(), 0);
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
        let mut request = vec![0; length.parse().unwrap()];
        stream.read_exact(&mut request).unwrap();
        serde_json::from_slice::<serde_json::Value>(&request).unwrap();
        let length = body.len();
        let headers = format!("connection: close\r\ncontent-length: {length}");
        let response = format!("HTTP/1.1 {status} X\r\n{headers}\r\n\r\n{body}");
        stream.get_mut().write_all(response.as_bytes()).unwrap();
        head + &String::from_utf8(request).unwrap()
    };
    let server = std::thread::spawn(move || responses.into_iter().map(respond).collect());
    (Url::parse(&url).unwrap(), server)
}

fn rows(baton: Option<&str>, rows: &serde_json::Value) -> (u16, String) {
    let result = json!({"step_results": [{"rows": rows}], "step_errors": [null]});
    let first = json!({"type": "ok", "response": {"type": "batch", "result": result}});
    (200, json!({"baton": baton, "results": [first]}).to_string())
}

#[tokio::test]
async fn streams_are_closed_once_the_server_has_returned_a_baton() {
    let none = json!([]);
    let (url, server) = serve(vec![rows(Some("b1"), &none), rows(None, &none), rows(None, &none)]);
    let mut connection = Connection::connect(&url).await.unwrap();
    connection.query("SELECT 2", &[]).await.unwrap();
    let requests = server.join().unwrap();
    assert!(requests[0].starts_with("POST /v2/pipeline "));
    assert!(requests[0].contains(&format!("authorization: Bearer {TOKEN}")));
    assert!(!requests[0].contains(r#""close""#));
    assert!(requests[1].ends_with(r#"{"baton":"b1","requests":[{"type":"close"}]}"#));
    assert!(requests[2].ends_with(r#",{"type":"close"}]}"#));
}

#[tokio::test]
async fn http_errors_name_the_cause_but_not_the_token() {
    for (status, kind) in [
        (200, ErrorKind::Connection),
        (401, ErrorKind::Authentication),
        (403, ErrorKind::Permission),
        (404, ErrorKind::MissingDatabase),
        (502, ErrorKind::Connection),
    ] {
        let (url, _server) = serve(vec![(status, format!("\"rejected {TOKEN}\""))]);
        let error = Connection::connect(&url).await.unwrap_err();
        assert_eq!(error.kind(), kind);
        assert!(error.to_string().contains("rejected ***"), "{error}");
    }
}

#[test]
fn a_read_is_split_if_the_response_is_too_large() {
    let error = json!({"message": "Response is too large", "code": "RESPONSE_TOO_LARGE"});
    let too_large = json!({"results": [{"type": "error", "error": error}]}).to_string();
    let row = |id: &str| {
        let cells =
            [json!({"type": "integer", "value": id}), json!({"type": "blob", "base64": "YQ=="})];
        rows(None, &json!([cells]))
    };
    let (url, _server) = serve(vec![rows(None, &json!([])), (200, too_large), row("0"), row("1")]);
    let found = SqlTables::open(&url, false).unwrap().heads(0, 0..=1).unwrap();
    let found: Vec<_> = found.iter().map(|row| (row.number, row.heads.as_slice())).collect();
    assert_eq!(found, [(0, &b"a"[..]), (1, &b"a"[..])]);
}

#[test]
fn a_server_that_does_not_sync_each_commit_causes_a_warning() {
    for (level, count) in [("1", 1), ("2", 0)] {
        let level = rows(None, &json!([[{"type": "integer", "value": level}]]));
        let (url, _server) = serve(vec![rows(None, &json!([])), level.clone(), level]);
        let warnings = SqlTables::open(&url, false).unwrap().warnings();
        assert_eq!(warnings.len(), count);
        assert!(warnings.iter().all(|it| it.contains("durability_mode to strong")));
    }
}

#[test]
fn an_expired_token_is_an_outage_and_its_file_is_read_again() {
    let (none, row) = (rows(None, &json!([])), json!([[{"type": "integer", "value": "0"}]]));
    let (url, server) = serve(vec![none.clone(), (401, String::new()), none, rows(None, &row)]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let url = Url::parse(&format!("{url}?password_file={}", file.path().display())).unwrap();
    let tables = SqlTables::open(&url, false).unwrap();
    std::fs::write(&file, "expired").unwrap();
    assert!(matches!(tables.heads(0, 0..=0), Err(TablesError::Unavailable(_))));
    std::fs::write(&file, "fresh\n").unwrap();
    tables.heads(0, 0..=0).unwrap();
    assert!(server.join().unwrap()[3].contains("Bearer fresh\r\n"));
}
