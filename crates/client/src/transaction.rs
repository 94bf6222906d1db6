//! Atomic groups of publishes and acknowledgments.

use courant_wire::Handle;
use courant_wire::binary::{PublishHead, Verdict, request};

use crate::destination::Destination;
use crate::error::PublishError;
use crate::message::Message;
use crate::new_message::NewMessage;
use crate::trace;

/// A group of publishes and acknowledgments that [`Client::commit`] applies atomically.
///
/// A transaction can hold up to 10,000 operations and 16 MiB.
///
/// ```no_run
/// # use courant_client::{Client, Destination, Message, Transaction};
/// # async fn example(client: Client, order: Message) -> Result<(), Box<dyn std::error::Error>> {
/// let mut transaction = Transaction::new();
/// transaction.publish(&Destination::queue("invoices")?, "invoice 17")?;
/// transaction.ack(&order);
/// client.commit(transaction).await?;
/// # Ok(())
/// # }
/// ```
///
/// [`Client::commit`]: crate::Client::commit
#[derive(Clone, Debug, Default)]
pub struct Transaction {
    /// One PUBLISH or SETTLE frame per operation.
    pub(crate) frames: Vec<u8>,
    pub(crate) has_verdicts: bool,
    /// The connection of the first message that it acks.
    pub(crate) epoch: Option<u64>,
}

impl Transaction {
    /// Creates an empty transaction.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a message to publish. The commit waits for the disk, regardless of the message's
    /// confirm level.
    pub fn publish(
        &mut self,
        to: &Destination,
        message: impl Into<NewMessage>,
    ) -> Result<(), PublishError> {
        let mut message = message.into();
        trace::propagate(&mut message);
        message.check()?;
        let head = PublishHead {
            destination: to.wire(),
            is_transient: message.is_transient,
            is_mandatory: false,
            confirm: courant_wire::text::Confirm::Committed,
            has_properties: true,
        };
        let start = self.frames.len();
        let properties = |out: &mut Vec<u8>| out.extend_from_slice(&message.properties);
        let written = request::begin_publish(&mut self.frames, 0, &head).and_then(|open| {
            request::message_with(&mut self.frames, properties, &message.payload)?;
            open.end(&mut self.frames);
            Ok(())
        });
        written.map_err(|_| {
            self.frames.truncate(start);
            PublishError::TooMuchSaid
        })
    }

    /// Adds an acknowledgment. It has no effect on a live message.
    pub fn ack(&mut self, message: &Message) {
        if let Some(handle) = message.current_handle() {
            self.settle(Verdict::Ack, handle);
            self.epoch.get_or_insert(message.current_epoch());
        }
    }

    /// Adds a verdict for the delivery with this handle. Deadline extensions are not allowed.
    pub fn settle(&mut self, verdict: Verdict, handle: Handle) {
        self.has_verdicts = true;
        let open = request::begin_settle(&mut self.frames, 0, verdict, false, false);
        request::handle(&mut self.frames, handle);
        open.end(&mut self.frames);
    }
}
