//! A headless Chromium that opens a page and returns its contents.
//!
//! It is controlled through its debugging port (the Chrome `DevTools` protocol), and can reach only
//! the local host.

use anyhow::{Context, Result, bail};
use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async};

/// How long the browser may take to start, and to answer.
const WITHIN: Duration = Duration::from_mins(1);

/// A page in a browser of its own, which ends with it.
#[derive(Debug)]
pub struct Page {
    browser: Child,
    _profile: tempfile::TempDir,
    socket: WebSocketStream<MaybeTlsStream<TcpStream>>,
    /// The name of the page in the browser's protocol.
    session: Option<String>,
    last_request: u64,
}

impl Page {
    /// Opens an address.
    pub async fn open(address: &str) -> Result<Self> {
        let profile = tempfile::tempdir()?;
        let mut browser = Command::new("chromium")
            .args(["--headless=new", "--no-sandbox", "--disable-gpu", "--no-first-run"])
            .args(["--disable-background-networking", "--disable-component-update"])
            .arg("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.0.0.1")
            .arg("--remote-debugging-port=0")
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .context("chromium (apt-get install chromium)")?;
        let said = BufReader::new(browser.stderr.take().context("a pipe")?);
        let mut said = said.lines().map_while(Result::ok);
        let port = said.find_map(|line| Some(line.split_once("listening on ")?.1.to_owned()));
        // What it says later is read, so that it never waits for us.
        std::thread::spawn(move || said.for_each(drop));
        let Some(port) = port else { bail!("chromium ended: {:?}", browser.wait()?) };
        let socket = connect_async(port.trim()).await?.0;
        let mut page = Self { browser, _profile: profile, socket, session: None, last_request: 0 };
        let opened = page.ask("Target.createTarget", json!({ "url": address })).await?;
        let target = json!({"targetId": opened["targetId"], "flatten": true});
        let attached = page.ask("Target.attachToTarget", target).await?;
        page.session = attached["sessionId"].as_str().map(str::to_owned);
        Ok(page)
    }

    async fn ask(&mut self, method: &str, params: Value) -> Result<Value> {
        self.last_request += 1;
        let mut request = json!({"id": self.last_request, "method": method, "params": params});
        if let Some(session) = &self.session {
            request["sessionId"] = json!(session);
        }
        self.socket.send(Message::text(request.to_string())).await?;
        loop {
            let said = tokio::time::timeout(WITHIN, self.socket.next()).await?;
            let Message::Text(text) = said.context("the browser ended")?? else { continue };
            let mut answer: Value = serde_json::from_str(&text)?;
            if answer["id"] == self.last_request {
                if answer["error"].is_object() {
                    bail!("{method}: {}", answer["error"]);
                }
                return Ok(answer["result"].take());
            }
        }
    }

    /// The value of an expression of JavaScript in the page.
    pub async fn evaluate(&mut self, expression: &str) -> Result<Value> {
        let params = json!({"expression": expression, "awaitPromise": true, "returnByValue": true});
        let mut answer = self.ask("Runtime.evaluate", params).await?;
        if answer["exceptionDetails"].is_object() {
            bail!("{expression}: {}", answer["exceptionDetails"]);
        }
        Ok(answer["result"]["value"].take())
    }

    /// Waits until an expression has this value.
    pub async fn until(&mut self, expression: &str, expected: &Value) -> Result<()> {
        let start = Instant::now();
        loop {
            // A page that is not loaded yet may not know what it is asked for.
            let value = self.evaluate(expression).await;
            match value {
                Ok(value) if value == *expected => return Ok(()),
                _ if start.elapsed() < WITHIN => {}
                Ok(value) => bail!("{expression} is {value}, not {expected}"),
                Err(error) => return Err(error),
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        let _ = self.browser.kill();
        let _ = self.browser.wait();
    }
}
