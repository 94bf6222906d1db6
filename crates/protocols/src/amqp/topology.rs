//! The methods that declare, delete, bind and purge queues and exchanges.

use super::channel::Channel;
use super::declare::{self, RESERVED, not_default, reserved};
use super::problem::{Problem, admin_problem, exchange_problem, queue_problem};
use super::publish::REPLY_TO;
use courant::{AdminAnswer, AdminRequest, REPLY_ADDRESS_PREFIX, Refusal, Resource};
use courant_wire::amqp::MethodId;
use courant_wire::amqp::method::{Bind, ExchangeDeclare, QueueDeclare, id};
use std::sync::atomic::Ordering;

/// Removes line breaks from a name, as `RabbitMQ` does when it declares, binds or deletes. Names
/// that come from a file often end with one.
fn one_line(name: &str) -> String {
    name.replace(['\r', '\n'], "")
}

impl Channel {
    pub(super) async fn declare_queue(
        &mut self,
        declare: &QueueDeclare<'_>,
    ) -> Result<(), Problem> {
        let QueueDeclare { name, bits, arguments } = declare;
        let [is_passive, is_durable, is_exclusive, auto_delete, no_wait] =
            [0, 1, 2, 3, 4].map(|nth| bits.is_set(nth));
        let given = one_line(name);
        let name = match &*given {
            "" if is_passive => self.queue_named("")?,
            "" => {
                let unique = self.session.give_queue_name();
                format!("amq.gen-{}", unique.trim_start_matches("$q."))
            }
            name => name.to_owned(),
        };
        let (ready, consumers) = if name == REPLY_TO {
            (0, 1)
        } else {
            if !is_passive && !name.starts_with(REPLY_ADDRESS_PREFIX) {
                let flags = (is_durable, is_exclusive, auto_delete);
                let is_generated = given.is_empty();
                declare::queue(&mut self.session, (&name, is_generated), flags, *arguments).await?;
            }
            match self.session.routed().probe_queue(&name).await {
                Ok((counts, _)) => (counts.ready, counts.subscriptions),
                // An RPC server uses this to check whether a client is still waiting for its reply.
                Err(Refusal::QueueExclusive) if name.starts_with(REPLY_ADDRESS_PREFIX) => (0, 1),
                Err(refusal) => return Err(queue_problem(refusal, &name)),
            }
        };
        let messages = u32::try_from(ready).unwrap_or(u32::MAX);
        self.respond(id::QUEUE_DECLARE_OK, no_wait, |it| {
            it.short(name.as_bytes()).u32(messages).u32(consumers)
        });
        self.last_queue = name;
        Ok(())
    }

    pub(super) async fn delete_queue(
        &mut self,
        name: &str,
        (if_unused, if_empty, no_wait): (bool, bool, bool),
    ) -> Result<(), Problem> {
        let name = one_line(&self.queue_named(name)?);
        let messages = self.session.routed().probe_queue(&name).await.map_or(0, |(it, _)| it.ready);
        let what = Resource::Queue(&name);
        self.unsettled.is_deleting.store(!no_wait, Ordering::SeqCst);
        let deleted = self.session.admin(AdminRequest::Delete { what, if_empty, if_unused }).await;
        match deleted.as_ref().map_err(|refused| refused.refusal) {
            Ok(_) | Err(Refusal::NoSuchQueue) => {}
            Err(Refusal::NotAllowed) => return deleted.map(drop).map_err(Problem::from),
            Err(Refusal::QueueInUse) => {
                return Err(Problem::precondition(format!("queue '{name}' in use")));
            }
            Err(Refusal::QueueNotEmpty) => {
                return Err(Problem::precondition(format!("queue '{name}' not empty")));
            }
            Err(refusal) => return Err(queue_problem(refusal, &name)),
        }
        self.counted(id::QUEUE_DELETE_OK, messages, no_wait);
        self.unsettled.is_deleting.store(false, Ordering::SeqCst);
        Ok(())
    }

    pub(super) async fn purge(&mut self, name: &str, no_wait: bool) -> Result<(), Problem> {
        let name = self.queue_named(name)?;
        let purged = self.session.admin(AdminRequest::Purge(&name)).await;
        let messages = match purged.map_err(|refused| admin_problem(refused, &name))? {
            AdminAnswer::Purged(messages) => messages,
            _ => 0,
        };
        self.counted(id::PURGE_OK, messages, no_wait);
        Ok(())
    }

    fn counted(&mut self, id: MethodId, messages: u64, no_wait: bool) {
        self.respond(id, no_wait, |it| it.u32(u32::try_from(messages).unwrap_or(u32::MAX)));
    }

    pub(super) async fn declare_exchange(
        &mut self,
        declare: &ExchangeDeclare<'_>,
    ) -> Result<(), Problem> {
        let ExchangeDeclare { name, kind, bits, arguments } = declare;
        let [is_passive, is_durable, auto_delete, is_internal, no_wait] =
            [0, 1, 2, 3, 4].map(|nth| bits.is_set(nth));
        let name = &*one_line(name);
        not_default(name)?;
        declare::provide_built_in(&mut self.session, name).await?;
        if !is_passive {
            let flags = (is_durable, auto_delete, is_internal);
            declare::exchange(&mut self.session, (name, kind), flags, *arguments).await?;
        } else if self.session.exchange_of_stopped_shard(name, None).is_none() {
            let found = self.session.routed().probe_exchange(name).await;
            found.map_err(|it| exchange_problem(it, name))?;
        }
        self.respond(id::EXCHANGE_DECLARE_OK, no_wait, |it| it);
        Ok(())
    }

    pub(super) async fn delete_exchange(
        &mut self,
        name: &str,
        (if_unused, no_wait): (bool, bool),
    ) -> Result<(), Problem> {
        let name = &*one_line(name);
        not_default(name)?;
        if name.starts_with(RESERVED) {
            return Err(reserved("exchange", name));
        }
        let request =
            AdminRequest::Delete { what: Resource::Exchange(name), if_empty: false, if_unused };
        match self.session.admin(request).await {
            Ok(_) => {}
            Err(refused) if refused.refusal == Refusal::NoSuchExchange => {}
            Err(refused) if refused.refusal == Refusal::ExchangeInUse => {
                return Err(Problem::precondition(format!("exchange '{name}' in use")));
            }
            Err(refused) => return Err(refused.into()),
        }
        self.respond(id::EXCHANGE_DELETE_OK, no_wait, |it| it);
        Ok(())
    }

    /// Creates or removes a binding to a queue or an exchange.
    pub(super) async fn bind(
        &mut self,
        bind: &Bind<'_>,
        (is_queue, is_bind): (bool, bool),
    ) -> Result<(), Problem> {
        not_default(bind.from)?;
        let name = if is_queue { self.queue_named(bind.to)? } else { bind.to.to_owned() };
        let (from, name) = (one_line(bind.from), one_line(&name));
        // If both the queue and the key are empty, both stand for the last declared queue.
        let key =
            if bind.to.is_empty() && bind.key.is_empty() { name.as_bytes() } else { bind.key };
        let to = if is_queue { Resource::Queue(&name) } else { Resource::Exchange(&name) };
        declare::binding(&mut self.session, (&from, to), (key, bind.arguments), is_bind).await?;
        let id = match (is_queue, is_bind) {
            (true, true) => id::QUEUE_BIND_OK,
            (true, false) => id::QUEUE_UNBIND_OK,
            (false, true) => id::EXCHANGE_BIND_OK,
            (false, false) => id::EXCHANGE_UNBIND_OK,
        };
        self.respond(id, bind.no_wait, |it| it);
        Ok(())
    }
}
