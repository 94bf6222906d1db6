//! Queues, exchanges and bindings: declared, deleted, bound, purged.

use super::arguments::{QueueArguments, filter};
use super::channel::Channel;
use super::problem::{Problem, code};
use courant::{
    AdminAnswer, AdminRequest, BindTo, BindingRule, ExchangeKind, ExchangeOptions, Operation,
    Refusal, Resource,
};
use courant_wire::amqp::method::{self, Bind, ExchangeDeclare, QueueDeclare, id};
use courant_wire::amqp::{Field, MethodId};
use std::sync::atomic::Ordering;

/// What names begin with that are not for clients to give.
const RESERVED: &str = "amq.";
/// What the names of exchanges begin with that stand for alternates.
pub const STAND_IN: &str = "amq.alternate.";

impl Channel {
    pub(super) async fn declare_queue(
        &mut self,
        declare: &QueueDeclare<'_>,
    ) -> Result<(), Problem> {
        let QueueDeclare { name, bits, arguments } = declare;
        let [is_passive, is_durable, is_exclusive, auto_delete, no_wait] =
            [0, 1, 2, 3, 4].map(|nth| bits.is_set(nth));
        let name = match *name {
            "" if is_passive => self.queue_named("")?,
            "" => {
                let unique = self.session.give_queue_name();
                format!("amq.gen-{}", unique.trim_start_matches("$q."))
            }
            name => name.to_owned(),
        };
        if !is_passive {
            let flags = (is_durable, is_exclusive, auto_delete);
            let wanted = QueueArguments::read(flags, *arguments)?;
            let is_new = self.redeclare(&name, &wanted).await?;
            if is_new {
                if declare.name.starts_with(RESERVED) {
                    return Err(reserved("queue", &name));
                }
                let request = AdminRequest::DeclareQueue(&name, wanted.policies);
                self.session.admin(request).await?;
            }
        }
        let counts = self.session.inspect(&name).map_err(|it| queue_problem(it, &name))?;
        if !no_wait {
            let messages = u32::try_from(counts.ready).unwrap_or(u32::MAX);
            method::write(&mut self.replies, self.number, id::QUEUE_DECLARE_OK, |arguments| {
                arguments.short(name.as_bytes()).u32(messages).u32(counts.subscriptions)
            });
            self.reply();
        }
        self.last_queue = name;
        Ok(())
    }

    /// Sees that a queue that is there is like that. Returns true if it is not there.
    async fn redeclare(&mut self, name: &str, wanted: &QueueArguments) -> Result<bool, Problem> {
        let there = match self.session.queue_policies(name, Operation::Configure) {
            Ok(there) => there,
            Err(Refusal::NoSuchQueue) => return Ok(true),
            Err(refusal) => return Err(queue_problem(refusal, name)),
        };
        if there.exclusive && !wanted.policies.exclusive {
            return Err(queue_problem(Refusal::QueueExclusive, name));
        }
        if let Some(argument) = wanted.difference(&there) {
            let text = format!(
                "inequivalent arg '{argument}' for queue '{name}': it was declared with another \
                 value"
            );
            return Err(Problem::channel(code::PRECONDITION_FAILED, text));
        }
        // Whoever declares a queue uses it.
        self.session.admin(AdminRequest::DeclareQueue(name, there)).await?;
        Ok(false)
    }

    pub(super) async fn delete_queue(
        &mut self,
        name: &str,
        (if_unused, if_empty, no_wait): (bool, bool, bool),
    ) -> Result<(), Problem> {
        let name = self.queue_named(name)?;
        let messages = self.session.inspect(&name).map_or(0, |counts| counts.ready);
        let what = Resource::Queue(&name);
        self.unsettled.is_deleting.store(!no_wait, Ordering::SeqCst);
        let deleted = self.session.admin(AdminRequest::Delete { what, if_empty, if_unused }).await;
        match deleted.as_ref().map_err(|refused| refused.refusal) {
            Ok(_) | Err(Refusal::NoSuchQueue) => {}
            Err(Refusal::NotAllowed) => return deleted.map(drop).map_err(Problem::from),
            Err(Refusal::QueueInUse) => {
                let text = format!("queue '{name}' in use");
                return Err(Problem::channel(code::PRECONDITION_FAILED, text));
            }
            Err(Refusal::QueueNotEmpty) => {
                let text = format!("queue '{name}' not empty");
                return Err(Problem::channel(code::PRECONDITION_FAILED, text));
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
        if !no_wait {
            let messages = u32::try_from(messages).unwrap_or(u32::MAX);
            method::write(&mut self.replies, self.number, id, |arguments| arguments.u32(messages));
            self.reply();
        }
    }

    fn done(&mut self, id: MethodId, no_wait: bool) {
        if !no_wait {
            method::plain(&mut self.replies, self.number, id);
            self.reply();
        }
    }

    pub(super) async fn declare_exchange(
        &mut self,
        declare: &ExchangeDeclare<'_>,
    ) -> Result<(), Problem> {
        let ExchangeDeclare { name, kind, bits, arguments } = declare;
        let [is_passive, _is_durable, auto_delete, is_internal, no_wait] =
            [0, 1, 2, 3, 4].map(|nth| bits.is_set(nth));
        not_default(name)?;
        if is_passive {
            self.session.inspect_exchange(name).map_err(|it| exchange_problem(it, name))?;
            self.done(id::EXCHANGE_DECLARE_OK, no_wait);
            return Ok(());
        }
        let word = match (*kind, arguments.get("x-delayed-type")) {
            ("x-delayed-message", Some(Field::Text(kind))) => {
                std::str::from_utf8(kind).unwrap_or_default()
            }
            ("x-consistent-hash", _) => ExchangeKind::Hash.as_str(),
            (kind, _) => kind,
        };
        let kind = ExchangeKind::from_word(word).ok_or_else(|| {
            // RabbitMQ 3 closes the connection; its clients wait for that.
            Problem::connection(code::COMMAND_INVALID, format!("unknown exchange type '{kind}'"))
        })?;
        let alternate = match arguments.get("alternate-exchange") {
            None => None,
            Some(Field::Text(name)) => std::str::from_utf8(name).ok(),
            Some(_) => {
                let text = "invalid arg 'alternate-exchange': it takes the name of an exchange";
                return Err(Problem::channel(code::PRECONDITION_FAILED, text));
            }
        };
        let is_there = self.session.inspect_exchange(name).is_ok();
        if name.starts_with(RESERVED) && !is_there {
            return Err(reserved("exchange", name));
        }
        let alternate = match alternate {
            Some(alternate) => Some(self.stand_in(alternate).await?),
            None => None,
        };
        let alternate = alternate.as_deref();
        let options = ExchangeOptions { kind, is_internal, auto_delete, alternate };
        let declared = self.session.admin(AdminRequest::DeclareExchange(name, options)).await;
        if declared.is_ok() && !is_there {
            self.stand_for(name).await?;
        }
        declared.map_err(|refused| match refused.refusal {
            Refusal::DeclaredOtherwise => {
                let option = self.session.exchange_difference(name, options);
                let argument = match option {
                    Some("kind") | None => "type",
                    Some("alternate") => "alternate-exchange",
                    Some(other) => other,
                };
                let text = format!(
                    "inequivalent arg '{argument}' for exchange '{name}': it was declared with \
                     another value"
                );
                Problem::channel(code::PRECONDITION_FAILED, text)
            }
            _ => refused.into(),
        })?;
        self.done(id::EXCHANGE_DECLARE_OK, no_wait);
        Ok(())
    }

    /// The exchange that stands for an alternate. `RabbitMQ`'s is a name: it may be declared later,
    /// or be deleted and come again. Here it is an exchange, so another one stands between, which
    /// hands everything on to whatever has the name.
    async fn stand_in(&mut self, alternate: &str) -> Result<String, Problem> {
        let name = format!("{STAND_IN}{alternate}");
        let options = ExchangeOptions::of(ExchangeKind::Fanout);
        self.session.admin(AdminRequest::DeclareExchange(&name, options)).await?;
        if self.session.inspect_exchange(alternate).is_ok() {
            self.stand_for(alternate).await?;
        }
        Ok(name)
    }

    /// Lets an exchange that is there get what its stand-in gets, if it has one.
    async fn stand_for(&mut self, name: &str) -> Result<(), Problem> {
        let stand_in = format!("{STAND_IN}{name}");
        if self.session.inspect_exchange(&stand_in).is_ok() {
            let (from, to) = (Resource::Exchange(&stand_in), Resource::Exchange(name));
            self.session.admin(AdminRequest::Bind(from, to, BindingRule::Key(b""))).await?;
        }
        Ok(())
    }

    pub(super) async fn delete_exchange(
        &mut self,
        name: &str,
        (if_unused, no_wait): (bool, bool),
    ) -> Result<(), Problem> {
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
                let text = format!("exchange '{name}' in use");
                return Err(Problem::channel(code::PRECONDITION_FAILED, text));
            }
            Err(refused) => return Err(refused.into()),
        }
        self.done(id::EXCHANGE_DELETE_OK, no_wait);
        Ok(())
    }

    /// Binds a queue or an exchange, or ends that.
    pub(super) async fn bind(
        &mut self,
        bind: &Bind<'_>,
        (is_queue, is_bind): (bool, bool),
    ) -> Result<(), Problem> {
        not_default(bind.from)?;
        let to = if is_queue {
            self.queue_named(bind.to)?
        } else {
            not_default(bind.to)?;
            bind.to.to_owned()
        };
        let (target, to) = if is_queue {
            (BindTo::Queue(&to), Resource::Queue(&to))
        } else {
            (BindTo::Exchange(&to), Resource::Exchange(&to))
        };
        let kind = self.session.exchange_kind(bind.from, target);
        let rule = match kind {
            Some(ExchangeKind::Headers) => BindingRule::Headers(filter(bind.arguments)?),
            _ => BindingRule::Key(bind.key),
        };
        let from = Resource::Exchange(bind.from);
        let request = if is_bind {
            AdminRequest::Bind(from, to, rule)
        } else {
            AdminRequest::Unbind(from, to, rule)
        };
        match self.session.admin(request).await {
            Ok(_) => {}
            // What is not there is not bound.
            Err(refused)
                if !is_bind
                    && matches!(
                        refused.refusal,
                        Refusal::NoSuchBinding | Refusal::NoSuchQueue | Refusal::NoSuchExchange
                    ) => {}
            Err(refused) => {
                return Err(match refused.refusal {
                    Refusal::NoSuchExchange => exchange_problem(refused.refusal, bind.from),
                    _ => admin_problem(refused, to.name()),
                });
            }
        }
        let id = match (is_queue, is_bind) {
            (true, true) => id::QUEUE_BIND_OK,
            (true, false) => id::QUEUE_UNBIND_OK,
            (false, true) => id::EXCHANGE_BIND_OK,
            (false, false) => id::EXCHANGE_UNBIND_OK,
        };
        self.done(id, bind.no_wait);
        Ok(())
    }
}

/// Nothing can be done with the exchange that queues are bound to by their names.
fn not_default(exchange: &str) -> Result<(), Problem> {
    if exchange.is_empty() {
        let text = "operation not permitted on the default exchange";
        return Err(Problem::channel(code::ACCESS_REFUSED, text));
    }
    Ok(())
}

fn reserved(what: &str, name: &str) -> Problem {
    let text = format!("{what} name '{name}' contains reserved prefix 'amq.*'");
    Problem::channel(code::ACCESS_REFUSED, text)
}

/// A refusal in the words that programs look for.
pub(super) fn queue_problem(refusal: Refusal, name: &str) -> Problem {
    match refusal {
        Refusal::NoSuchQueue => Problem::said(refusal, format!("no queue '{name}'")),
        Refusal::QueueExclusive => Problem::said(
            refusal,
            format!("cannot obtain exclusive access to locked queue '{name}'"),
        ),
        _ => Problem::about(refusal, name),
    }
}

/// Like [`queue_problem`], but keeps the text of a denial, which names the user and the permission.
fn admin_problem(refused: courant::Refused, queue: &str) -> Problem {
    match refused.refusal {
        Refusal::NotAllowed => refused.into(),
        refusal => queue_problem(refusal, queue),
    }
}

fn exchange_problem(refusal: Refusal, name: &str) -> Problem {
    match refusal {
        Refusal::NoSuchExchange => Problem::said(refusal, format!("no exchange '{name}'")),
        _ => Problem::about(refusal, name),
    }
}
