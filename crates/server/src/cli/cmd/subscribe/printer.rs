//! Writes pages of messages to stdout, one at a time, however slowly it is read.

use std::future::Future;
use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;

use courant_client::Message;
use tokio::io::{AsyncWriteExt, Interest, Stdout};
use tokio::net::unix::pipe;

/// Messages that go to stdout together.
#[derive(Debug, Default)]
pub(super) struct Page {
    pub(super) text: Vec<u8>,
    /// What to ack once it is out.
    pub(super) messages: Vec<Message>,
}

type Writing = Pin<Box<dyn Future<Output = (Stdout, Page, io::Result<()>)>>>;

async fn write(mut stdout: Stdout, page: Page) -> (Stdout, Page, io::Result<()>) {
    let written = match stdout.write_all(&page.text).await {
        Ok(()) => stdout.flush().await,
        Err(error) => Err(error),
    };
    (stdout, page, written)
}

/// Stdout: either at rest, or with a page on its way.
pub(super) enum Printer {
    Resting(Stdout),
    Writing(Writing),
    Gone,
}

impl Printer {
    pub(super) fn new() -> Self {
        Self::Resting(tokio::io::stdout())
    }

    pub(super) fn is_resting(&self) -> bool {
        matches!(self, Self::Resting(_))
    }

    /// Starts to write a page. One that is on its way stays where it is.
    pub(super) fn start(&mut self, page: &mut Page) {
        match std::mem::replace(self, Self::Gone) {
            Self::Resting(stdout) => {
                *self = Self::Writing(Box::pin(write(stdout, std::mem::take(page))));
            }
            busy => *self = busy,
        }
    }

    /// Waits for the page on its way; for ever without one. Loses nothing when it is given up.
    pub(super) async fn finish(&mut self) -> (Page, io::Result<()>) {
        let Self::Writing(writing) = self else {
            return std::future::pending().await;
        };
        let (stdout, page, written) = writing.await;
        *self = Self::Resting(stdout);
        (page, written)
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
