//! The client side of an HTTP/1.1 connection, which carries one request at a time.
//!
//! At most [`RESPONSE_BYTES_MAX`] of a response are read. A connection is reused only if its last
//! response ended exactly where its framing specified.

use crate::clock;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, UNIX_EPOCH};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};

/// The limit on a response, with its informational responses, headers and body.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
const HEADERS_MAX: usize = 128;
/// The size of the first read of a response.
const READ_BYTES: usize = 2048;
/// The number of bytes that are kept of a body.
const EXCERPT_BYTES_MAX: usize = 1024;

/// A TCP or TLS stream.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// How the end of a body is marked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Framing {
    Length(usize),
    Chunked,
    /// The body ends with the connection, or the headers are ambiguous.
    Close,
}

/// The parts of a response's head that the sender acts on.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) status: u16,
    pub(super) framing: Framing,
    pub(super) keeps_alive: bool,
    pub(super) retry_after: Option<Duration>,
    /// The value of `Courant-Reject`.
    pub(super) reject: Option<String>,
    /// The target of a redirect.
    pub(super) location: Option<String>,
}

/// The reason why no response was received.
#[derive(Debug, thiserror::Error)]
pub(super) enum ResponseError {
    #[error("the endpoint closed the connection without a response")]
    Dropped,
    #[error("the response is not valid HTTP/1.1: {0}")]
    Invalid(httparse::Error),
    #[error("the response has more than {HEADERS_MAX} headers")]
    TooManyHeaders,
    #[error("the response ended within its headers, or they exceed 64 KiB")]
    Incomplete,
}

impl From<httparse::Error> for ResponseError {
    fn from(error: httparse::Error) -> Self {
        match error {
            httparse::Error::TooManyHeaders => Self::TooManyHeaders,
            _ => Self::Invalid(error),
        }
    }
}

pub(super) struct Connection {
    stream: Box<dyn Stream>,
    /// The bytes of the current response.
    received: Vec<u8>,
    /// The number of them that have been parsed.
    at: usize,
    /// The TLS alert with which the endpoint has ended the connection.
    pub(super) alert: Option<rustls::AlertDescription>,
}

impl Connection {
    pub(super) fn new(stream: Box<dyn Stream>) -> Self {
        Self { stream, received: Vec::new(), at: 0, alert: None }
    }

    /// Returns true if the endpoint has neither closed the connection nor sent anything since its
    /// last response.
    pub(super) fn is_idle(&mut self) -> bool {
        self.received.is_empty()
            && self.poll_fill(&mut Context::from_waker(Waker::noop())).is_pending()
    }

    /// Writes a request. Returns false if the connection broke, or if the endpoint responded with
    /// an error before it had read everything. There may be a response in both cases.
    pub(super) async fn send(&mut self, head: &[u8], rest: &[u8]) -> bool {
        let (mut left, mut is_accepted) = ([head, rest], false);
        poll_fn(|context| {
            if let Poll::Ready(written) = self.poll_write(context, &mut left) {
                return Poll::Ready(written.is_ok());
            }
            while !is_accepted {
                if ready!(self.poll_fill(context)).is_err() {
                    return Poll::Ready(false);
                }
                match parse_head(&self.received) {
                    Ok(None) => {}
                    Ok(Some((head, _))) if head.is_success() => is_accepted = true,
                    _ => return Poll::Ready(false),
                }
            }
            Poll::Pending
        })
        .await
    }

    fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        left: &mut [&[u8]; 2],
    ) -> Poll<io::Result<()>> {
        while left.iter().any(|part| !part.is_empty()) {
            let parts = left.map(IoSlice::new);
            let count = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, &parts))?;
            if count == 0 {
                return Poll::Ready(Err(ErrorKind::WriteZero.into()));
            }
            let first = count.min(left[0].len());
            *left = [&left[0][first..], &left[1][count - first..]];
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }

    /// Reads the head of the final response.
    pub(super) async fn head(&mut self) -> Result<Head, ResponseError> {
        loop {
            if !self.received.is_empty()
                && let Some((head, length)) = parse_head(&self.received)?
            {
                self.at = length;
                return Ok(head);
            }
            if self.fill_line().await.is_none() {
                let has_begun = !self.received.is_empty();
                parse_head(&self.received)?;
                return Err(if has_begun {
                    ResponseError::Incomplete
                } else {
                    ResponseError::Dropped
                });
            }
        }
    }

    /// Reads a body, and appends its start to `excerpt`. Returns `None` unless the connection is
    /// then ready for another request.
    pub(super) async fn body(
        &mut self,
        framing: Framing,
        mut excerpt: Option<&mut Vec<u8>>,
    ) -> Option<()> {
        match framing {
            Framing::Length(length) => self.take(length, excerpt).await?,
            Framing::Close => self.take(usize::MAX, Some(excerpt?)).await?,
            Framing::Chunked => loop {
                let size = self.line().await?.split(|byte| *byte == b';').next()?;
                let size = usize::from_str_radix(str::from_utf8(size).ok()?.trim(), 16).ok()?;
                if size == 0 {
                    while !self.line().await?.is_empty() {}
                    break;
                }
                self.take(size, excerpt.as_deref_mut()).await?;
                self.line().await?.is_empty().then_some(())?;
            },
        }
        let is_exact = self.at == self.received.len();
        self.received.clear();
        self.received.shrink_to(READ_BYTES);
        is_exact.then_some(())
    }

    async fn take(&mut self, mut length: usize, mut excerpt: Option<&mut Vec<u8>>) -> Option<()> {
        loop {
            let part = &self.received[self.at..];
            let part = &part[..part.len().min(length)];
            if let Some(excerpt) = &mut excerpt {
                let wanted = EXCERPT_BYTES_MAX.saturating_sub(excerpt.len());
                excerpt.extend_from_slice(&part[..part.len().min(wanted)]);
            }
            self.at += part.len();
            length -= part.len();
            if length == 0 {
                return Some(());
            }
            poll_fn(|context| self.poll_fill(context)).await.ok()?;
        }
    }

    async fn line(&mut self) -> Option<&[u8]> {
        let start = self.at;
        if !self.received[start..].contains(&b'\n') {
            self.fill_line().await?;
        }
        let end = start + self.received[start..].iter().position(|byte| *byte == b'\n')?;
        self.at = end + 1;
        Some(self.received[start..end].trim_ascii_end())
    }

    /// Reads until another line has ended, so that single bytes do not each cause a parse.
    async fn fill_line(&mut self) -> Option<()> {
        loop {
            let start = self.received.len();
            poll_fn(|context| self.poll_fill(context)).await.ok()?;
            if self.received[start..].contains(&b'\n') {
                return Some(());
            }
        }
    }

    /// Reads more of the response. The end of the stream and the size limit are errors.
    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let length = self.received.len();
        if length >= RESPONSE_BYTES_MAX {
            return Poll::Ready(Err(ErrorKind::InvalidData.into()));
        }
        if length == self.received.capacity() {
            self.received.reserve_exact(length.max(READ_BYTES));
        }
        let read = ready!(pin!(self.stream.read_buf(&mut self.received)).poll(context));
        let cause = read.as_ref().err().and_then(|it| it.get_ref()?.downcast_ref());
        if let Some(rustls::Error::AlertReceived(alert)) = cause {
            self.alert = Some(*alert);
        }
        match read? {
            0 => Poll::Ready(Err(ErrorKind::UnexpectedEof.into())),
            _ => Poll::Ready(Ok(())),
        }
    }
}

/// Returns the first head that is not informational and the position of its end, once it is there.
fn parse_head(bytes: &[u8]) -> Result<Option<(Head, usize)>, httparse::Error> {
    let mut at = 0;
    loop {
        let mut headers = [const { MaybeUninit::uninit() }; HEADERS_MAX];
        let mut response = httparse::Response::new(&mut []);
        let parsed = httparse::ParserConfig::default().parse_response_with_uninit_headers(
            &mut response,
            &bytes[at..],
            &mut headers,
        )?;
        let httparse::Status::Complete(length) = parsed else { return Ok(None) };
        at += length;
        if !matches!(response.code, Some(100 | 102..=199)) {
            return Ok(Some((Head::of(&response), at)));
        }
    }
}

impl Head {
    pub(super) fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    pub(super) fn is_redirect(&self) -> bool {
        (300..400).contains(&self.status)
    }

    fn of(response: &httparse::Response<'_, '_>) -> Self {
        let status = response.code.unwrap_or_default();
        let mut head = Self {
            status,
            framing: Framing::Close,
            keeps_alive: response.version == Some(1) && status >= 200,
            retry_after: None,
            reject: None,
            location: None,
        };
        let mut framings = 0;
        for header in response.headers.iter() {
            let is = |name: &str| header.name.eq_ignore_ascii_case(name);
            let value = || str::from_utf8(header.value).unwrap_or_default().trim();
            if is("content-length") {
                head.framing = value().parse().map_or(Framing::Close, Framing::Length);
                framings += 1;
            } else if is("transfer-encoding") {
                let is_chunked = value().eq_ignore_ascii_case("chunked");
                head.framing = if is_chunked { Framing::Chunked } else { Framing::Close };
                framings += 1;
            } else if is("connection") {
                let closes = value().split(',').any(|it| it.trim().eq_ignore_ascii_case("close"));
                head.keeps_alive &= !closes;
            } else if is("retry-after") {
                head.retry_after = retry_after(value());
            } else if is("courant-reject") {
                head.reject = Some(String::from_utf8_lossy(header.value).into_owned());
            } else if head.is_redirect() && is("location") {
                head.location = Some(String::from_utf8_lossy(header.value).into_owned());
            }
        }
        if matches!(status, 204 | 304) {
            head.framing = Framing::Length(0);
        } else if framings > 1 {
            head.framing = Framing::Close;
        }
        head
    }
}

/// Parses a number of seconds or an HTTP date.
fn retry_after(value: &str) -> Option<Duration> {
    if !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_digit()) {
        return Some(Duration::from_secs(value.parse().unwrap_or(u64::MAX)));
    }
    let date = httpdate::parse_http_date(value).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some(date.saturating_sub(Duration::from_millis(clock::wall_ms())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt as _;

    /// Returns the status and the body of a response that arrives `step` bytes at a time, and
    /// whether the connection can be reused.
    async fn read(response: String, step: usize) -> Result<(u16, String, bool), ResponseError> {
        let (near, mut far) = tokio::io::duplex(step);
        tokio::spawn(async move { far.write_all(response.as_bytes()).await });
        let (mut connection, mut excerpt) = (Connection::new(Box::new(near)), Vec::new());
        let head = connection.head().await?;
        let is_done = connection.body(head.framing, Some(&mut excerpt)).await.is_some();
        Ok((head.status, String::from_utf8(excerpt).unwrap(), is_done && head.keeps_alive))
    }

    #[tokio::test]
    async fn every_framing_is_read_however_it_is_split() {
        for (rest, expected) in [
            ("200 OK|Content-Length: 2||ok", (200, "ok", true)),
            ("204||", (204, "", true)),
            ("100 Continue||HTTP/1.1 103 Hints|Link: x||HTTP/1.1 204 ||", (204, "", true)),
            ("500 X|Transfer-Encoding: chunked||1;x=y|a|2|bc|0|T: v||", (500, "abc", true)),
            ("500 X|Transfer-Encoding: chunked||1|ab|0||", (500, "a", false)),
            ("500 X|Transfer-Encoding: chunked||fffffffffffffffff|a", (500, "", false)),
            ("500 X|Content-Length: 5||ab", (500, "ab", false)),
            ("500 X|Content-Length: 1|Content-Length: 2||ab", (500, "ab", false)),
            ("500 X||ab", (500, "ab", false)),
            ("200 OK|Connection: x, Close|Content-Length: 0||", (200, "", false)),
            ("101 Switching|Content-Length: 0||", (101, "", false)),
        ] {
            for step in [1, 7, 4096] {
                let response = format!("HTTP/1.1 {}", rest.replace('|', "\r\n"));
                let (status, body, is_reusable) = read(response, step).await.unwrap();
                assert_eq!((status, &body[..], is_reusable), expected, "{rest} by {step}");
            }
        }
    }

    #[tokio::test]
    async fn extra_bytes_and_long_bodies_end_the_connection() {
        let twice = "HTTP/1.1 204 \r\n\r\n".repeat(2);
        assert_eq!(read(twice, 4096).await.unwrap(), (204, String::new(), false));
        let long = format!("HTTP/1.1 500 X\r\nContent-Length: 99999\r\n\r\n{}", "x".repeat(99_999));
        assert_eq!(read(long, 4096).await.unwrap(), (500, "x".repeat(EXCERPT_BYTES_MAX), false));
    }

    #[tokio::test]
    async fn a_missing_or_endless_head_is_an_error() {
        let error = async |text: String| read(text, 4096).await.unwrap_err();
        assert!(matches!(error(String::new()).await, ResponseError::Dropped));
        assert!(matches!(error("SSH-2.0".to_owned()).await, ResponseError::Invalid(_)));
        let many = format!("HTTP/1.1 204 \r\n{}\r\n", "A: b\r\n".repeat(HEADERS_MAX + 1));
        assert_eq!(error(many).await.to_string(), "the response has more than 128 headers");
        let endless = "HTTP/1.1 100 Continue\r\n\r\n".repeat(10_000) + "HTTP/1.1 204 \r\n\r\n";
        assert!(matches!(error(endless).await, ResponseError::Incomplete));
    }

    #[tokio::test]
    async fn an_early_error_response_ends_the_upload() {
        let (near, mut far) = tokio::io::duplex(64);
        far.write_all(b"HTTP/1.1 413 Too Large\r\n\r\n").await.unwrap();
        let mut connection = Connection::new(Box::new(near));
        assert!(!connection.send(b"head", &[0; 1000]).await);
        assert_eq!(connection.head().await.unwrap().status, 413);
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        assert_eq!(retry_after("7"), Some(Duration::from_secs(7)));
        assert_eq!(retry_after("Sun, 06 Nov 1994 08:49:37 GMT"), Some(Duration::ZERO));
        assert!(retry_after("Fri, 01 Jan 2100 00:00:00 GMT") > Some(Duration::from_hours(1)));
        assert_eq!([retry_after("-1"), retry_after(""), retry_after("soon")], [None; 3]);
    }
}
