//! Pages in a real browser.

use courant_e2e::browser::Page;
use courant_e2e::curl::Broker;
use courant_e2e::markdown::fenced;
use serde_json::json;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

const GUIDE: &str = include_str!("../../../../docs/reference/protocols/http.md");

/// Serves a page to whoever asks, as long as the test runs.
fn serve(listener: TcpListener, page: String) {
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let lines = BufReader::new(stream.try_clone().unwrap()).lines();
            lines.map_while(Result::ok).take_while(|line| !line.is_empty()).for_each(drop);
            let head = "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nConnection: close";
            let _ = write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n{page}", page.len());
        }
    });
}

#[tokio::test]
async fn the_page_of_the_guide_shows_messages_as_they_come() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let origin = format!("http://localhost:{}", listener.local_addr().unwrap().port());
    let broker = Broker::with(&["--http-origins", &origin]);
    broker.curl(&["-X", "PUT", "/v1/topics/news"]).is(204);
    let [page] = &fenced(GUIDE, "html")[..] else { panic!("one page") };
    assert!(page.lines().count() <= 20);
    let port = broker.address().port();
    serve(listener, page.replace("localhost:7531", &format!("localhost:{port}")));

    let mut page = Page::open(&origin).await.unwrap();
    page.until("events.readyState", &json!(1)).await.unwrap();
    for text in ["one", "<b>two</b>"] {
        broker.curl(&["-d", text, "/v1/topics/news/messages"]).is(200);
    }
    let shown = "[...document.querySelectorAll('li')].map(item => item.textContent).join()";
    page.until(shown, &json!("<b>two</b>,one")).await.unwrap();
}

#[tokio::test]
async fn the_routes_can_be_read_in_a_browser() {
    let broker = Broker::start();
    let mut page = Page::open(&format!("{}/docs", broker.base())).await.unwrap();
    let shown = "document.body.innerText.includes('/v1/queues/{queue}/claim')";
    page.until(shown, &json!(true)).await.unwrap();
}
