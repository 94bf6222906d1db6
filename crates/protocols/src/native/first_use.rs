//! Creates queues and topics on first use, for connections that have asked for it.
//!
//! Commands that can wait call [`FirstUse::provide`]. Publishes cannot wait, because they are taken
//! in batches. The handler therefore stops before a publish whose destination is missing, and
//! creates that in an empty command.
//!
//! If the check itself has to wait, the handler stops once per read for each destination, and
//! checks it in the empty command.

use crate::native::untaken::Untaken;
use crate::net::protocol::Stop;
use courant::{
    AdminRequest, Destination, DestinationId, ExchangeKind, ExchangeOptions, Operation,
    QueuePolicies, Refusal, Refused, Session,
};
use courant_wire::text::DestinationKind;

/// The most destinations that are remembered as checked.
const CHECKED_MAX: usize = 256;

/// The state of one connection.
#[derive(Debug, Default)]
pub(crate) struct FirstUse {
    pub(crate) is_on: bool,
    state: State,
    /// The destinations that were checked for the current input.
    checked: Vec<(DestinationKind, String)>,
    /// The destination of the previous publish in the current input.
    last_kind: Option<DestinationKind>,
    last_name: String,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Idle,
    /// The next publish needs this queue or topic.
    Missing(Box<(DestinationKind, String)>),
    /// The next publish proceeds, whether or not its destination exists.
    Tried,
    /// The next publish fails with this error.
    Failed(Box<Refused>),
}

impl FirstUse {
    pub(crate) fn new(is_on: bool) -> Self {
        Self { is_on, ..Self::default() }
    }

    /// Notes why the handler has stopped. Checks remain valid for the rest of the input.
    #[inline]
    pub(crate) fn note_stop(&mut self, stop: Stop) {
        self.last_kind = None;
        if !self.checked.is_empty() && !matches!(stop, Stop::Blocked | Stop::Command(0)) {
            self.checked = Vec::new();
        }
    }

    /// Returns true if the destination of a publish is missing, or has yet to be checked.
    fn may_be_missing(&self, session: &Session, kind: DestinationKind, name: &str) -> bool {
        let Some(what) = created_on_use(kind, name) else { return false };
        !self.checked.iter().any(|it| it.0 == kind && it.1 == name)
            && session.may_be_missing(what, Operation::Publish)
    }

    /// Checks the destination of a publish.
    #[cold]
    pub(super) fn check(
        &mut self,
        session: &Session,
        kind: DestinationKind,
        to: DestinationId,
    ) -> Result<(), Untaken> {
        let name = session.name_of(to);
        let is_repeated = self.last_kind == Some(kind) && self.last_name == name;
        match std::mem::take(&mut self.state) {
            State::Failed(refused) => return Err(Untaken::Invalid(*refused)),
            State::Idle | State::Missing(_)
                if !is_repeated && self.may_be_missing(session, kind, name) =>
            {
                self.state = State::Missing(Box::new((kind, name.to_owned())));
                return Err(Stop::Command(0).into());
            }
            State::Idle | State::Missing(_) | State::Tried => {}
        }
        if !is_repeated {
            self.last_kind = Some(kind);
            name.clone_into(&mut self.last_name);
        }
        Ok(())
    }

    /// Creates the destination that [`Self::check`] has found missing.
    pub(crate) async fn create_missing(&mut self, session: &mut Session) {
        let State::Missing(missing) = std::mem::take(&mut self.state) else { return };
        let provided = self.provide(session, (missing.0, &missing.1), Operation::Publish).await;
        // Remember the result only if the session cannot check the destination without waiting.
        if provided.is_ok() && self.may_be_missing(session, missing.0, &missing.1) {
            if self.checked.len() >= CHECKED_MAX {
                self.checked.clear();
            }
            self.checked.push(*missing);
        }
        self.state = provided.map_or_else(|it| State::Failed(Box::new(it)), |()| State::Tried);
    }

    /// Creates a queue or topic if it is missing and this connection has asked for that.
    pub(crate) async fn provide(
        &self,
        session: &mut Session,
        (kind, name): (DestinationKind, &str),
        operation: Operation,
    ) -> Result<(), Refused> {
        if self.is_on
            && let Some(what) = created_on_use(kind, name)
            && session.routed().is_missing(what, operation).await
        {
            return create(session, kind, name).await;
        }
        Ok(())
    }
}

/// Returns a destination if it is of a type that is created on first use.
fn created_on_use(kind: DestinationKind, name: &str) -> Option<Destination<'_>> {
    match kind {
        DestinationKind::Queue => Some(Destination::Queue(name)),
        DestinationKind::Topic => Some(Destination::Topic(name)),
        _ => None,
    }
}

async fn create(session: &mut Session, kind: DestinationKind, name: &str) -> Result<(), Refused> {
    let request = if kind == DestinationKind::Queue {
        AdminRequest::DeclareQueue(name, QueuePolicies::default())
    } else {
        AdminRequest::DeclareExchange(name, ExchangeOptions::of(ExchangeKind::Fanout))
    };
    // Boxed, so that the task of every other connection stays small.
    let Err(refused) = Box::pin(session.admin(request)).await else { return Ok(()) };
    match refused.refusal {
        // Another client was faster. The command proceeds, and reports any error itself.
        Refusal::DeclaredOtherwise | Refusal::QueueExclusive => Ok(()),
        _ => Err(refused),
    }
}
