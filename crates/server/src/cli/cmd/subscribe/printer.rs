//! Writes pages of messages to stdout, one at a time, however slowly it is read.
//!
//! A write to a pipe succeeds before anything reads it, so `sub | head -1` would consume a full
//! page. Output to a pipe therefore starts slowly: a page has at most as many messages as have
//! been read so far, and it counts as written only when the pipe is empty again.

use std::future::Future;
use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::time::Duration;

use courant_client::Message;
use rustix::fs::{FileType, fstat};
use tokio::io::Interest;
use tokio::net::unix::pipe;
use tokio::time::{Instant, sleep};

use crate::cli::folder_report::write_stdout;

/// The slow start ends after this many messages have been read.
const SLOW_START_MESSAGES: usize = 1000;
/// The slow start also ends if the reader leaves a page in the pipe for this long.
const READ_TIME_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Messages that go to stdout together.
#[derive(Debug, Default)]
pub(super) struct Page {
    pub(super) text: Vec<u8>,
    /// What to ack once it is out.
    pub(super) messages: Vec<Message>,
}

/// The result is true if the reader is known to have read the page.
type Writing = Pin<Box<dyn Future<Output = (Page, io::Result<bool>)>>>;

async fn write(mut page: Page, waits: bool) -> (Page, io::Result<bool>) {
    let text = std::mem::take(&mut page.text);
    let written = async move {
        tokio::task::spawn_blocking(move || write_stdout(&text)).await??;
        if waits { wait_until_read().await } else { Ok(false) }
    };
    (page, written.await)
}

/// Waits until the pipe is empty. Returns false on timeout, and fails if the reader closes it.
async fn wait_until_read() -> io::Result<bool> {
    let (stdout, deadline) = (io::stdout(), Instant::now() + READ_TIME_MAX);
    while Instant::now() < deadline {
        match crate::platform::unread_bytes(&stdout) {
            Ok(0) => return Ok(true),
            Ok(_) => sleep(POLL_INTERVAL).await,
            Err(error @ rustix::io::Errno::PIPE) => return Err(error.into()),
            Err(_) => break,
        }
    }
    Ok(false)
}

/// Writes to stdout.
pub(super) struct Printer {
    writing: Option<Writing>,
    /// The number of messages that have been read, until the slow start ends.
    read: Option<usize>,
}

impl Printer {
    /// Only a pipe starts slowly.
    pub(super) fn new(starts_slowly: bool) -> Self {
        let is_pipe = fstat(io::stdout())
            .is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Fifo);
        let read = (starts_slowly && is_pipe).then_some(0);
        Self { writing: None, read }
    }

    pub(super) fn is_resting(&self) -> bool {
        self.writing.is_none()
    }

    /// Returns true if the pending write detects a closed pipe itself.
    pub(super) fn watches_reader(&self) -> bool {
        self.read.is_some() && !self.is_resting()
    }

    /// Returns how many more messages the next page can take.
    pub(super) fn capacity(&self, page: &Page) -> usize {
        self.read.map_or(usize::MAX, |read| read.max(1).saturating_sub(page.messages.len()))
    }

    /// Starts to write a page, unless another one is still being written.
    pub(super) fn start(&mut self, page: &mut Page) {
        if self.is_resting() {
            self.writing = Some(Box::pin(write(std::mem::take(page), self.read.is_some())));
        }
    }

    /// Waits for the pending write, or forever if there is none. This is cancel safe.
    pub(super) async fn finish(&mut self) -> (Page, io::Result<()>) {
        let Some(writing) = &mut self.writing else {
            return std::future::pending().await;
        };
        let (page, written) = writing.await;
        self.writing = None;
        let read = self.read.map(|read| read + page.messages.len());
        self.read = read.filter(|read| matches!(written, Ok(true)) && *read < SLOW_START_MESSAGES);
        (page, written.map(drop))
    }
}

/// Tells when nobody reads stdout any more, where that can be seen: a file has no reader that
/// leaves.
#[derive(Debug)]
pub(super) struct Reader(Option<pipe::Sender>);

impl Reader {
    pub(super) fn watch() -> Self {
        let stdout = io::stdout().as_fd().try_clone_to_owned();
        Self(stdout.and_then(pipe::Sender::from_owned_fd_unchecked).ok())
    }

    /// Waits until the reader has left; for ever if that can't be seen.
    pub(super) async fn gone(&self) {
        if let Some(pipe) = &self.0
            && pipe.ready(Interest::ERROR).await.is_ok()
        {
            return;
        }
        std::future::pending::<()>().await;
    }
}
