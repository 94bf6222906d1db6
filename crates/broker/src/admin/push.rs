//! Creates, changes, tests, lists and deletes push subscriptions.

use crate::session::local::ShardSession;
use std::sync::Arc;
use std::time::Duration;

use courant_engine::limits::{PUSHES_MAX, PUSHES_PER_NAMESPACE_MAX};
use courant_engine::{ListedPush, Refusal};
use tokio::sync::OwnedMutexGuard;

use crate::error::Refused;
use crate::push::registry::FORMAT;
use crate::push::report::redact;
use crate::push::status::printable;
use crate::push::{
    PushChange, PushDefinition, PushReport, PushResponse, RESPONSE_TEXT_BYTES_MAX, Secret, stored,
};

/// The most subscriptions on a page. Each can have a long URL and several responses.
pub(crate) const PAGE_MAX: usize = 100;
/// The longest wait for a test request, which is shorter than the read timeout of clients.
const TEST_TIMEOUT_MAX: Duration = Duration::from_secs(20);

/// The right to change definitions. See `Registry::writing`.
type Turn = OwnedMutexGuard<bool>;

pub(crate) fn failed(refusal: Refusal, action: &str, name: &str, problem: &str) -> Refused {
    let sentence = format!("cannot {action} push subscription \"{name}\": {problem}");
    Refused { refusal, sentence }
}

fn decode(listed: &ListedPush) -> Option<PushDefinition> {
    stored::decode(&listed.namespace, &listed.name, &listed.push)
}

/// Adds to the report of a paused subscription that its queue does not exist. The sender looks for
/// the queue only while the subscription runs.
pub(crate) fn note_missing_queue(report: &mut PushReport) {
    if let Some(queue) = report.queue.as_ref().filter(|_| report.paused) {
        let reason = report.problem.take().map_or_default(|it| format!("{it}, and "));
        report.problem = Some(format!(
            "{reason}queue {queue:?} does not exist. Declare it, or remove the subscription"
        ));
    }
}

/// A request for the subscriptions of one shard.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) enum PushRequest<'a> {
    Set(&'a str, #[serde(borrow)] PushChange<'a>),
    Show(&'a str),
    List(Option<String>, usize),
    Test(&'a str),
    Rotate(&'a str),
    Delete(&'a str),
}

/// The response to a [`PushRequest`]. It can contain a secret, so it does not implement `Debug`.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) enum PushReply {
    Done,
    Push { report: Box<PushReport>, secret: Option<String>, is_new: bool },
    Pushes(Vec<PushReport>, Option<String>),
    Response(PushResponse),
}

impl ShardSession {
    /// Runs a request for the push subscriptions that this shard stores.
    pub(crate) async fn serve_push(
        &mut self,
        request: PushRequest<'_>,
    ) -> Result<PushReply, Refused> {
        let (report, is_new) = match request {
            PushRequest::Set(name, change) => self.set_push(name, &change).await?,
            PushRequest::Show(name) => (self.show_push(name)?, false),
            PushRequest::Rotate(name) => (self.rotate_push(name).await?, false),
            PushRequest::List(after, count) => return self.list_pushes(after.as_deref(), count),
            PushRequest::Test(name) => return self.test_push(name).await.map(PushReply::Response),
            PushRequest::Delete(name) => {
                self.delete_push(name).await.map_err(|it| Refused::about(it, name))?;
                return Ok(PushReply::Done);
            }
        };
        let secret = report.secret.as_ref().map(Secret::reveal);
        Ok(PushReply::Push { report: Box::new(report), secret, is_new })
    }

    /// Creates or changes a subscription. Also returns whether it is new.
    async fn set_push(
        &mut self,
        name: &str,
        change: &PushChange<'_>,
    ) -> Result<(PushReport, bool), Refused> {
        // The check of a URL may resolve its host, so it follows all other checks, and it does not
        // hold up other changes.
        let (old, _) = self.changed_push(name, change)?;
        let old_queue = old.and_then(|old| old.queue);
        if let Some(queue) = change.queue.filter(|it| old_queue.as_deref() != Some(it)) {
            Box::pin(self.check_remote_push_queue(name, queue)).await?;
        }
        if let Some((url, sender)) = change.url.zip(self.shard.pushes.sender()) {
            let checked = sender.check(url).await;
            checked.map_err(|why| failed(Refusal::TargetNotAllowed, "set", name, &why))?;
        }
        let mut turn = self.push_turn().await.map_err(|it| Refused::about(it, name))?;
        let (old, new) = self.changed_push(name, change)?;
        if old.is_none() {
            self.check_push_format(name)?;
        }
        if old.as_ref() != Some(&new) {
            match self.store_push(&mut turn, &new, change.is_only_pause()).await {
                Err(Refusal::NamespaceQuota) => {
                    let problem = format!(
                        "the limit is {PUSHES_PER_NAMESPACE_MAX} per namespace and {PUSHES_MAX} \
                         in total. Delete one that is no longer needed"
                    );
                    return Err(failed(Refusal::NamespaceQuota, "create", name, &problem));
                }
                written => written.map_err(|refusal| Refused::about(refusal, name))?,
            }
        }
        let is_same_target = |old: &PushDefinition| {
            old.url == new.url && old.queue == new.queue && old.headers == new.headers
        };
        if !old.as_ref().is_none_or(is_same_target) {
            // They could quote another queue's messages, or headers that are no longer redacted.
            self.shard.pushes.peek(&new.id).forget_responses();
        }
        let mut report = self.show_push(name)?;
        report.secret = new.secret.filter(|_| old.is_none());
        Ok((report, old.is_none()))
    }

    /// Checks a change, and returns the definitions before and after it.
    fn changed_push(
        &self,
        name: &str,
        change: &PushChange<'_>,
    ) -> Result<(Option<PushDefinition>, PushDefinition), Refused> {
        let about = |refusal| Refused::about(refusal, name);
        let allowed = self.shard.lock().engine.may_set_push(self.id, name, change.queue);
        let namespace = allowed.map_err(about)?;
        let old = match self.push_definition(name) {
            Err(Refusal::NoSuchPush) if change.url.is_some() => None,
            Err(Refusal::NoSuchPush) if !change.is_only_pause() => {
                let problem = "it does not exist. To create it, specify a URL";
                return Err(failed(Refusal::NoSuchPush, "change", name, problem));
            }
            found => Some(found.map_err(about)?),
        };
        let old_queue = old.as_ref().and_then(|old| old.queue.as_deref());
        if !change.is_only_pause() {
            let queue = change.queue.or(old_queue);
            self.shard.lock().engine.may_set_push(self.id, name, queue).map_err(about)?;
        }
        let new = change.apply(old.as_ref());
        let mut new = new.map_err(|problem| failed(Refusal::BadPush, "set", name, &problem))?;
        if let Some(queue) = self.local_push_queue(change.queue).filter(|it| Some(*it) != old_queue)
        {
            let checked = self.shard.lock().engine.check_push_queue(namespace, queue);
            checked.map_err(|refusal| Refused::about(refusal, queue))?;
        }
        if !change.is_only_pause() {
            name.clone_into(&mut new.name);
            self.take_push(&mut new)?;
        }
        Ok((old, new))
    }

    /// Makes this session's user the owner. A session that has not logged in leaves it without one.
    fn take_push(&self, push: &mut PushDefinition) -> Result<(), Refused> {
        (push.namespace, push.owner) = (self.namespace_name()?.to_string(), self.as_owner()?);
        push.client_id = push.owner.as_ref().map_or("", |_| &self.outbox.client.id).to_owned();
        Ok(())
    }

    /// Rejects the first subscription of a cluster as long as it would stop a member.
    fn check_push_format(&self, name: &str) -> Result<(), Refused> {
        let Some(check) = self.shard.pushes.format_check.get() else { return Ok(()) };
        let has_any = self.shard.lock().engine.pushes().next().is_some();
        if has_any {
            return Ok(());
        }
        check(FORMAT).map_err(|why| failed(Refusal::ClusterConflict, "create", name, &why))
    }

    async fn rotate_push(&mut self, name: &str) -> Result<PushReport, Refused> {
        let about = |refusal| Refused::about(refusal, name);
        let invalid =
            |problem: &str| failed(Refusal::BadPush, "rotate the secret of", name, problem);
        let mut turn = self.push_turn().await.map_err(about)?;
        let mut push = self.push_to_use(name).map_err(about)?;
        if push.is_dial_back() {
            return Err(invalid("dial-back has no secret, because the consumer logs in"));
        }
        let secret = Secret::generate().map_err(|problem| invalid(&problem))?;
        push.previous_secret = push.secret.replace(secret);
        push.rotated_ms = self.shard.clock.wall_ms();
        self.take_push(&mut push)?;
        self.store_push(&mut turn, &push, false).await.map_err(about)?;
        let mut report = self.show_push(name)?;
        report.secret = push.secret;
        Ok(report)
    }

    async fn test_push(&mut self, name: &str) -> Result<PushResponse, Refused> {
        let mut push = self.push_to_use(name).map_err(|it| Refused::about(it, name))?;
        push.timeout = push.timeout.min(TEST_TIMEOUT_MAX);
        let Some(sender) = self.shard.pushes.sender() else {
            let problem = "this broker runs no sender for push subscriptions";
            let problem = self.shard.pushes.drill.get().unwrap_or(&problem);
            return Err(failed(Refusal::NotSupported, "test", name, problem));
        };
        let tested = sender.test(&push).await;
        let response = tested.map_err(|why| failed(Refusal::TargetNotAllowed, "test", name, &why));
        let mut response = response?.cleaned();
        response.text = redact(&push, response.text);
        Ok(response)
    }

    async fn delete_push(&mut self, name: &str) -> Result<(), Refusal> {
        let (id, mut turn) = (self.id, self.push_turn().await?);
        *turn = true;
        self.write_records(|engine, _| Ok(vec![engine.admit_push_deletion(id, name)?])).await?;
        *turn = false;
        Ok(())
    }

    /// Pauses a subscription for the sender, unless it now has another ID or URL.
    pub(crate) async fn pause_push_because(
        &mut self,
        known: &PushDefinition,
        reason: &str,
    ) -> Result<(), Refusal> {
        let mut turn = self.push_turn().await?;
        let mut push = match self.push_definition(&known.name) {
            Ok(push) if push.id == known.id && push.url == known.url && !push.paused => push,
            Ok(_) | Err(Refusal::NoSuchPush) => return Ok(()),
            Err(refusal) => return Err(refusal),
        };
        push.paused = true;
        push.pause_reason = Some(printable(reason, RESPONSE_TEXT_BYTES_MAX));
        self.store_push(&mut turn, &push, true).await
    }

    fn show_push(&self, name: &str) -> Result<PushReport, Refused> {
        let listed = self.shard.lock().engine.push(self.id, name);
        let report = listed.and_then(|it| self.push_report(&it).ok_or(Refusal::NoSuchPush));
        report.map_err(|refusal| Refused::about(refusal, name))
    }

    fn list_pushes(&self, after: Option<&str>, count: usize) -> Result<PushReply, Refused> {
        let count = count.clamp(1, PAGE_MAX);
        let listed = self.listed_pushes(after, count + 1, |_| true);
        let mut listed = listed.map_err(|refusal| Refused::about(refusal, "pushes"))?;
        let has_more = listed.len() > count;
        listed.truncate(count);
        let next = listed.last().filter(|_| has_more).map(|last| last.name.to_string());
        Ok(PushReply::Pushes(listed.iter().filter_map(|it| self.push_report(it)).collect(), next))
    }

    /// Returns up to `count` of the visible subscriptions that `is_wanted` selects.
    pub(super) fn listed_pushes(
        &self,
        after: Option<&str>,
        count: usize,
        is_wanted: impl Fn(&ListedPush) -> bool,
    ) -> Result<Vec<ListedPush>, Refusal> {
        let state = self.shard.lock();
        let all = state.engine.list_pushes(self.id, after)?;
        Ok(all.filter(is_wanted).take(count).collect())
    }

    pub(super) fn push_report(&self, listed: &ListedPush) -> Option<PushReport> {
        let mut report = self.shard.pushes.report(&decode(listed)?, listed.may_read_responses);
        if !(listed.may_configure && listed.may_read_responses) {
            report.hide_path();
        }
        if listed.is_queue_missing && self.local_push_queue(report.queue.as_deref()).is_some() {
            note_missing_queue(&mut report);
        }
        Some(report)
    }

    fn push_definition(&self, name: &str) -> Result<PushDefinition, Refusal> {
        let listed = self.shard.lock().engine.push(self.id, name)?;
        decode(&listed).ok_or(Refusal::NoSuchPush)
    }

    /// Returns a subscription that this session could also have set.
    fn push_to_use(&self, name: &str) -> Result<PushDefinition, Refusal> {
        self.shard.lock().engine.may_set_push(self.id, name, None)?;
        let push = self.push_definition(name)?;
        self.shard.lock().engine.may_set_push(self.id, name, push.queue.as_deref())?;
        Ok(push)
    }

    /// Waits until no other change is in progress, and all earlier ones have been applied.
    async fn push_turn(&mut self) -> Result<Turn, Refusal> {
        let mut turn = Arc::clone(&self.shard.pushes.writing).lock_owned().await;
        if *turn {
            self.write_records(|_, _| Ok(Vec::new())).await?;
            *turn = false;
        }
        Ok(turn)
    }

    /// Stores a definition. `keeps` is true if its owner and its target are unchanged.
    async fn store_push(
        &mut self,
        turn: &mut Turn,
        push: &PushDefinition,
        keeps: bool,
    ) -> Result<(), Refusal> {
        let (id, encoded) = (self.id, stored::encode(push).ok_or(Refusal::BadName)?);
        let named = (push.name.as_str(), &encoded);
        **turn = true;
        self.write_records(|engine, _| Ok(vec![engine.admit_push(id, named, keeps)?])).await?;
        **turn = false;
        Ok(())
    }
}
