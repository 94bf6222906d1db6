//! The state that the task of a subscription has, whether it is a webhook or a dial-back.

use super::allowlist::DialError;
use super::dialer::Dialer;
use super::target::Target;
use crate::net::options::NativeOptions;
use courant::push::{PushDefinition, PushState, PushStatus};
use courant::{Broker, Refusal};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How often a subscription that cannot run checks whether it can.
pub(super) const RETRY_EVERY: Duration = Duration::from_secs(1);

/// The configuration that all subscriptions share.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) dialer: Arc<Dialer>,
    pub(super) native: Arc<NativeOptions>,
}

/// Everything that determines what a task does.
#[derive(Clone)]
pub(super) struct Plan {
    pub(super) push: PushDefinition,
    pub(super) settings: Settings,
}

impl Plan {
    /// Returns true if the definition and the allowlist are the same.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.push == other.push && Arc::ptr_eq(&self.settings.dialer, &other.settings.dialer)
    }
}

/// The reason why a subscription does not deliver, with the fix.
pub(super) struct Problem(pub(super) PushState, pub(super) String);

impl Problem {
    /// Describes an error from starting the session or the subscription.
    pub(super) fn of(refusal: Refusal, broker: &Broker, push: &PushDefinition) -> Self {
        let (owner, queue) = (push.owner.as_deref().unwrap_or_default(), push.queue.as_deref());
        let fix = "or set the subscription again as another user";
        match (refusal, queue) {
            (Refusal::NoSuchQueue, Some(queue)) => Self(
                PushState::NoQueue,
                format!("queue {queue:?} does not exist. Declare it, or remove the subscription"),
            ),
            (Refusal::AccessRevoked, _) => Self(
                PushState::Unauthorized,
                format!("user {owner:?} no longer exists. Restore the user, {fix}"),
            ),
            (Refusal::NotAllowed, _) => {
                let mut without_queue = push.clone();
                without_queue.queue = None;
                let missing = match queue {
                    Some(queue) if broker.check_push_owner(&without_queue).is_ok() => {
                        format!("consume permission on queue {queue:?}")
                    }
                    _ => format!("configure permission on push subscription {:?}", push.name),
                };
                let text = format!("user {owner:?} lacks the {missing}. Grant it, {fix}");
                Self(PushState::Unauthorized, text)
            }
            _ => Self(PushState::Starting, format!("cannot start: {}", refusal.summary())),
        }
    }
}

impl From<DialError> for Problem {
    fn from(error: DialError) -> Self {
        match error {
            DialError::Denied(denied) => Self(PushState::Denied, denied.0),
            DialError::Unreachable(text) => Self(PushState::Unreachable, text),
        }
    }
}

/// Reports the state of a subscription, and logs its changes.
pub(super) struct Reporter {
    pub(super) status: Arc<PushStatus>,
    namespace: String,
    name: String,
    state: PushState,
}

impl Reporter {
    pub(super) fn active(&mut self) {
        if self.state == PushState::Active {
            return;
        }
        if self.state != PushState::Starting {
            tracing::info!(
                namespace = self.namespace,
                push = self.name,
                "push subscription resumed"
            );
        }
        self.state = PushState::Active;
        self.status.set_state(PushState::Active, "");
    }

    pub(super) fn problem(&mut self, Problem(state, detail): Problem) {
        self.status.set_state(state, &detail);
        // The broker's shutdown also prevents a start, which needs no warning.
        if std::mem::replace(&mut self.state, state) != state && state != PushState::Starting {
            let (namespace, push, state) = (&self.namespace, &self.name, state.as_str());
            tracing::warn!(namespace, push, state, "push subscription is waiting: {detail}");
        }
    }
}

pub(super) struct Task {
    pub(super) broker: Broker,
    /// The latest plan that the task has seen.
    pub(super) plan: Plan,
    pub(super) reporter: Reporter,
    /// Whether the subscription was removed, or the pusher is stopping.
    pub(super) is_stopped: bool,
    plans: watch::Receiver<Plan>,
}

impl Task {
    /// Creates a task that stops when the sender of `plans` is dropped.
    pub(super) fn new(broker: Broker, mut plans: watch::Receiver<Plan>) -> Self {
        let plan = plans.borrow_and_update().clone();
        let reporter = Reporter {
            status: broker.push_status(&plan.push),
            namespace: plan.push.namespace.clone(),
            name: plan.push.name.clone(),
            state: PushState::Starting,
        };
        Self { broker, plan, reporter, is_stopped: false, plans }
    }

    /// Waits until the task is stopped, or its plan or its owner's permissions may have changed.
    /// This never completes once the task has been stopped, and is safe to cancel.
    pub(super) async fn changed(&mut self) {
        if self.is_stopped {
            return std::future::pending().await;
        }
        match self.plans.changed().await {
            Ok(()) => self.plan = self.plans.borrow_and_update().clone(),
            Err(_) => self.is_stopped = true,
        }
    }

    /// Returns true if the subscription should be delivering.
    pub(super) fn is_wanted(&self) -> bool {
        !self.is_stopped && !self.plan.push.paused
    }

    /// Waits until the subscription may run, and returns its target. Returns `None` once stopped.
    pub(super) async fn ready(&mut self) -> Option<Target> {
        while !self.is_stopped {
            if !self.plan.push.paused {
                match self.check() {
                    Ok(target) => return Some(target),
                    Err(problem) => self.reporter.problem(problem),
                }
                let _ = tokio::time::timeout(RETRY_EVERY, self.changed()).await;
                continue;
            }
            self.reporter.state = PushState::Starting;
            self.reporter.status.set_state(PushState::Starting, "");
            self.changed().await;
        }
        None
    }

    /// Checks the owner's permissions, and the parts of the allowlist that need no DNS query.
    pub(super) fn check(&self) -> Result<Target, Problem> {
        let Plan { push, settings } = &self.plan;
        self.broker.check_push_owner(push).map_err(|it| Problem::of(it, &self.broker, push))?;
        let target = Target::parse(&push.url).map_err(DialError::from)?;
        settings.dialer.allow.screen(&target).map_err(DialError::from)?;
        Ok(target)
    }

    /// Waits for some time. A stop, a new definition or a new allowlist ends the wait early.
    pub(super) async fn sleep(&mut self, time: Duration) {
        let before = self.plan.clone();
        let changed = async {
            while !self.is_stopped && self.plan.is_like(&before) {
                self.changed().await;
            }
        };
        let _ = tokio::time::timeout(time, changed).await;
    }
}
