//! Handles the connection events of `courant sub`, and reports disconnects, reconnects and errors
//! on stderr.

use std::future::Future;
use std::io::{self, Write};
use std::time::Duration;

use courant_client::{Client, Event, Events, Retry};
use tokio::time::timeout;

use crate::cli::folder_report::plural;
use crate::cli::refused::Refused;
use crate::visible::one_line;

/// How long the broker may take to answer at the end.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);

/// The connection to the broker, which the client reestablishes automatically.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) events: Events,
    pub(super) client: Client,
    /// The address of the latest connection that was reported.
    pub(super) address: String,
    /// What to know about messages that are published while there is no connection.
    pub(super) meanwhile: &'static str,
    pub(super) is_up: bool,
    /// The current outage has been explained by a missing leader.
    pub(super) has_reported_no_leader: bool,
    /// How often it was lost.
    pub(super) losses: u64,
    /// The number of acks, nacks and rejects that failed.
    pub(super) failures: u64,
}

impl Connection {
    /// Waits for the next event. Fails if the broker rejects the reconnection.
    pub(super) async fn next_event(&mut self) -> Result<(), Refused> {
        match self.events.next().await {
            Some(event) => self.report(event),
            None => std::future::pending().await,
        }
    }

    /// Waits for an answer of the broker, but not longer than the connection lasts.
    pub(super) async fn wait_for<T>(&mut self, answer: impl Future<Output = T>) -> Option<T> {
        let mut answer = std::pin::pin!(timeout(ANSWER_TIME_MAX, answer));
        while self.is_up {
            tokio::select! {
                biased;
                answer = &mut answer => return answer.ok(),
                // It has ended anyway.
                _ = self.next_event() => {}
            }
        }
        None
    }

    /// Reports the events that have happened already.
    pub(super) fn report_rest(&mut self) {
        while let Some(event) = self.events.try_next() {
            // It has ended anyway.
            let _ = self.report(event);
        }
    }

    fn report(&mut self, event: Event) -> Result<(), Refused> {
        match event {
            Event::Disconnected { cause } => {
                (self.is_up, self.losses) = (false, self.losses + u64::from(self.is_up));
                let address = &self.address;
                print_note(&format!("lost the connection to {address} ({cause}). Reconnecting"));
            }
            Event::Connected => {
                (self.is_up, self.has_reported_no_leader) = (true, false);
                let before = std::mem::replace(&mut self.address, self.client.address().to_owned());
                let to = if before == self.address {
                    String::new()
                } else {
                    format!(" to {}", self.address)
                };
                print_note(&format!("reconnected{to}{}", self.meanwhile));
            }
            Event::Refused(refusal)
                if refusal.name == "no-leader" && !self.has_reported_no_leader =>
            {
                self.has_reported_no_leader = true;
                print_note(&format!("still reconnecting: {}", refusal.sentence));
            }
            Event::Refused(refusal) if !self.is_up && refusal.retry == Retry::Later => {}
            Event::Refused(refusal) if !self.is_up => return Err(Refused::of(refusal)),
            // The message will be redelivered.
            Event::Refused(refusal) => self.fail(&Refused::of(refusal).to_string()),
            Event::LiveLost { messages, .. } => {
                let lost = plural(messages, "message", "messages");
                print_note(&format!("lost {lost} because stdout is read too slowly"));
            }
            _ => {}
        }
        Ok(())
    }

    /// Reports and counts a failed ack, nack or reject.
    pub(super) fn fail(&mut self, sentence: &str) {
        self.failures += 1;
        print_note(sentence);
    }
}

fn print_note(sentence: &str) {
    // A closed stderr does not stop the command.
    let _ = writeln!(io::stderr(), "courant: {}", one_line(sentence));
}
