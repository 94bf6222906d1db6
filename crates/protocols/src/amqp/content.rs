//! Reads the frames of a published message, either all at once or one by one as they arrive.

use crate::amqp::channel::{Arriving, Channel};
use crate::amqp::handler::{Batches, Handler, Untaken, unexpected};
use crate::amqp::problem::{Problem, code};
use crate::amqp::publish::{BATCH_MAX, Incoming, PublishBatch};
use crate::net::protocol::Stop;
use courant::Session;
use courant::memory::Reservation;
use courant_wire::amqp::method::id;
use courant_wire::amqp::{ContentHeader, Frame, FrameKind, Method, Read, frame};
use std::sync::Arc;

/// The largest body, which is also the default of `RabbitMQ`.
const BODY_BYTES_MAX: u64 = 16 << 20;
/// The overhead of a frame, in bytes.
const FRAMING_BYTES: usize = 8;

impl Handler {
    /// Adds a complete message to the batch. For an incomplete one, keeps the method and the
    /// header.
    pub(super) fn take_publish<'a>(
        &mut self,
        ahead: &'a [u8],
        frame: Frame<'a>,
        batches: &mut Batches<'a>,
    ) -> Result<usize, Untaken> {
        let frame_max = self.line.agreed.frame_max;
        let mut size = frame.size();
        let is_next = |next: &Frame<'_>, kind| next.kind == kind && next.channel == frame.channel;
        let header = match frame::read(ahead.get(size..).unwrap_or_default(), frame_max) {
            Read::Incomplete(wanted) if size + wanted <= frame_max => {
                return Err(Stop::Incomplete(size + wanted).into());
            }
            Read::Frame(next) if is_next(&next, FrameKind::Header) => next,
            _ => return self.take_start(frame, None, batches),
        };
        size += header.size();
        let content = ContentHeader::read(header.payload).map_err(Problem::from)?;
        let mut body = &[][..];
        if content.body_size > 0 {
            match frame::read(ahead.get(size..).unwrap_or_default(), frame_max) {
                Read::Incomplete(wanted)
                    if size + wanted.max(FRAMING_BYTES) <= frame_max
                        && content.body_size <= (frame_max - size - FRAMING_BYTES) as u64 =>
                {
                    return Err(Stop::Incomplete(size + wanted).into());
                }
                Read::Frame(next)
                    if is_next(&next, FrameKind::Body)
                        && next.payload.len() as u64 == content.body_size =>
                {
                    size += next.size();
                    body = next.payload;
                }
                _ => return self.take_start(frame, Some((header, content.body_size)), batches),
            }
        }
        let Ok(Method::Publish(publish)) = Method::read(frame.payload) else {
            let text = "the basic.publish frame is truncated";
            return Err(Problem::connection(code::SYNTAX_ERROR, text).into());
        };
        let message = Incoming { publish, header: header.payload, body };
        let extends_batch =
            batches.channel == frame.channel && (1..BATCH_MAX).contains(&batches.publishes.len());
        if !extends_batch {
            match self.finish(batches) {
                Err(Stop::Blocked) if self.may_queue_behind_shards(frame.channel) => {}
                finished => finished?,
            }
            batches.channel = frame.channel;
        }
        let checked = check(&message, &content, &self.user, &self.session);
        let Some(channel) = self.channel(frame.channel) else { return Ok(size) };
        checked.and_then(|()| match channel.transaction {
            Some(_) => channel.add_to_transaction(frame.payload, message, &content.basic),
            None => channel.add(message, &content.basic, &mut batches.publishes),
        })?;
        Ok(size)
    }

    /// Keeps the method of a message that arrives in parts, and its header if that is here too. If
    /// the body has to wait for memory, this leaves both to [`Self::run_content`].
    #[cold]
    fn take_start(
        &mut self,
        method: Frame<'_>,
        header: Option<(Frame<'_>, u64)>,
        batches: &mut Batches<'_>,
    ) -> Result<usize, Untaken> {
        self.finish(batches)?;
        let Some((header, body_size)) = header else {
            self.begin_arriving(method);
            return Ok(method.size());
        };
        let consumed = method.size() + header.size();
        let size = check_size(body_size)?;
        let mut room = self.session.outbox().memory().input();
        if !room.try_grow(size) {
            return Err(Stop::Command(consumed).into());
        }
        self.begin_arriving(method);
        self.keep_header(header, size, room);
        Ok(consumed)
    }

    /// Handles the method frame or header frame of a message that arrives in parts, or both.
    /// Returns `None` for any other frame.
    pub(super) async fn run_content(
        &mut self,
        command: &[u8],
        frame: Frame<'_>,
    ) -> Option<Result<(), Problem>> {
        let mut header = frame;
        if frame.kind == FrameKind::Method {
            if frame.channel == 0 || Method::id(frame.payload) != id::PUBLISH {
                return None;
            }
            self.begin_arriving(frame);
            let after = command.get(frame.size()..).unwrap_or_default();
            let Read::Frame(next) = frame::read(after, self.line.agreed.frame_max) else {
                return Some(Ok(()));
            };
            header = next;
        }
        Some(self.begin_body(header).await)
    }

    /// Keeps the method of a message whose other frames come later.
    fn begin_arriving(&mut self, frame: Frame<'_>) {
        if let Some(channel) = self.channel(frame.channel) {
            let method = frame.payload.to_vec();
            channel.arriving = Some(Arriving { method, ..Arriving::default() });
        }
    }

    /// Keeps the header of a message, and waits until memory is available for its body.
    async fn begin_body(&mut self, frame: Frame<'_>) -> Result<(), Problem> {
        let content = ContentHeader::read(frame.payload)?;
        let size = check_size(content.body_size)?;
        // A connection that holds a reservation must not wait for another, because the frames that
        // would release the first one come later in the stream.
        let has_room = |it: &Channel| it.arriving.as_ref().is_some_and(|it| it.room.bytes() > 0);
        let mut room = self.session.outbox().memory().input();
        if self.open_channels().any(has_room) {
            room.try_grow(size);
        } else {
            room = room.grown(size).await;
        }
        self.keep_header(frame, size, room);
        Ok(())
    }

    fn keep_header(&mut self, frame: Frame<'_>, size: usize, room: Reservation) {
        if let Some(arriving) =
            self.channel(frame.channel).and_then(|channel| channel.arriving.as_mut())
        {
            arriving.header = frame.payload.to_vec();
            (arriving.size, arriving.room) = (size, room);
        }
    }

    /// Handles a content frame, and publishes the message once it is complete.
    pub(super) fn take_part<'a>(
        &mut self,
        frame: Frame<'a>,
        batches: &mut Batches<'a>,
    ) -> Result<usize, Untaken> {
        self.finish(batches)?;
        let user = Arc::clone(&self.user);
        let Some(channel) = self.channel(frame.channel) else { return Ok(frame.size()) };
        let Some(mut arriving) = channel.arriving.take() else { return Ok(frame.size()) };
        let before = arriving.body.len();
        match frame.kind {
            FrameKind::Header if arriving.header.is_empty() => {
                let content = ContentHeader::read(frame.payload).map_err(Problem::from)?;
                if content.body_size > 0 {
                    channel.arriving = Some(arriving);
                    return Err(Stop::Command(frame.size()).into());
                }
                arriving.header = frame.payload.to_vec();
            }
            FrameKind::Body
                if !arriving.header.is_empty() && before + frame.payload.len() <= arriving.size =>
            {
                // The declared size is only trusted if that much memory is reserved for it.
                if arriving.room.bytes() > 0 {
                    arriving.body.reserve_exact(arriving.size - before);
                }
                arriving.body.extend_from_slice(frame.payload);
            }
            _ => return Err(unexpected("expected the next content frame of the message").into()),
        }
        if arriving.body.len() < arriving.size {
            channel.arriving = Some(arriving);
            self.arriving_bytes += frame.payload.len();
            return Ok(frame.size());
        }
        let published = channel.publish_arrived(&arriving, &user);
        channel.publisher.hold(arriving.room);
        self.note_blocked(frame.channel, batches);
        self.arriving_bytes = self.arriving_bytes.saturating_sub(before);
        published?;
        Ok(frame.size())
    }
}

impl Channel {
    /// Publishes a message that arrived in parts.
    fn publish_arrived(&mut self, arriving: &Arriving, user: &str) -> Result<(), Problem> {
        let Arriving { method, header, body, .. } = arriving;
        let Method::Publish(publish) = Method::read(method)? else { return Ok(()) };
        let content = ContentHeader::read(header)?;
        let message = Incoming { publish, header, body };
        check(&message, &content, user, &self.session)?;
        if self.transaction.is_some() {
            return self.add_to_transaction(method, message, &content.basic);
        }
        let mut batch = PublishBatch::default();
        self.add(message, &content.basic, &mut batch)?;
        self.publish(Some(&mut batch))
    }
}

/// Rejects a message whose properties are not allowed.
fn check(
    message: &Incoming<'_>,
    content: &ContentHeader<'_>,
    user: &str,
    session: &Session,
) -> Result<(), Problem> {
    check_size(content.body_size)?;
    if message.publish.is_immediate {
        return Err(Problem::connection(code::NOT_IMPLEMENTED, "immediate=true"));
    }
    match content.basic.user_id {
        Some(said) if said != user && !session.may_impersonate() => {
            let text =
                format!("user_id property set to '{said}' but authenticated user was '{user}'");
            Err(Problem::channel(code::PRECONDITION_FAILED, text))
        }
        _ => Ok(()),
    }
}

/// Returns the size of a body, unless it is too large.
fn check_size(bytes: u64) -> Result<usize, Problem> {
    usize::try_from(bytes).ok().filter(|_| bytes <= BODY_BYTES_MAX).ok_or_else(|| {
        let text =
            format!("message size {bytes} is larger than configured max size {BODY_BYTES_MAX}");
        Problem::channel(code::PRECONDITION_FAILED, text)
    })
}
