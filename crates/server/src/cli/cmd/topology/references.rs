//! Checks that the objects that bindings, schedules, push subscriptions and exchanges refer to
//! exist after a plan.

use std::collections::BTreeSet;

use anyhow::bail;
use clap::ValueEnum as _;
use courant::queue_role::QueueRole;
use courant_wire::admin::Collection;
use courant_wire::text::DestinationKind;

use crate::cli::binding_key;
use crate::cli::cmd::topology::changes::{Plan, Step};
use crate::cli::cmd::topology::file::Topology;
use crate::cli::cmd::topology::pushes::{self, Push};
use crate::cli::cmd::topology::there::{all, is_own};
use crate::cli::folder_report::warn;
use crate::cli::refused::Refused;
use crate::cli::session::Session;

/// A queue or exchange that another object needs.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Reference {
    /// A description of the object that needs it.
    from: String,
    is_queue: bool,
    name: String,
}

impl Reference {
    fn of_schedule(schedule: &str, to: &str) -> Option<Self> {
        let (kind, name) = to.split_once(':')?;
        let from = format!("schedule \"{schedule}\"");
        Some(Self { from, is_queue: kind == "queue", name: name.to_owned() })
    }

    fn of_push((name, push): (&String, &Push)) -> Option<Self> {
        let queue = push.from.as_deref()?.strip_prefix("queue:")?.to_owned();
        Some(Self { from: format!("push subscription \"{name}\""), is_queue: true, name: queue })
    }

    fn all_in(topology: &Topology) -> BTreeSet<Self> {
        let mut all = BTreeSet::new();
        let mut add = |from: &str, is_queue, name: &str| {
            all.insert(Self { from: from.to_owned(), is_queue, name: name.to_owned() });
        };
        for binding in &topology.bindings {
            let from = format!("the binding from \"{}\" to \"{}\"", binding.from, binding.to.1);
            add(&from, false, &binding.from);
            add(&from, binding.to.0, &binding.to.1);
        }
        for (name, exchange) in &topology.exchanges {
            if let Some(alternate) = &exchange.alternate {
                add(&format!("exchange \"{name}\""), false, alternate);
            }
        }
        let schedules = topology.schedules.iter().flatten();
        all.extend(schedules.filter_map(|(name, schedule)| Self::of_schedule(name, &schedule.to)));
        all.extend(topology.pushes.iter().flatten().filter_map(Self::of_push));
        all
    }

    /// Asks the broker, because its lists omit the objects that the user cannot inspect.
    async fn is_missing(&self, session: &Session) -> bool {
        let kind = if self.is_queue { DestinationKind::Queue } else { DestinationKind::Exchange };
        let error = session.show(kind, &self.name).await.err();
        error.is_some_and(|error| error.downcast_ref().and_then(Refused::missing).is_some())
    }

    fn describe(&self) -> String {
        let kind = if self.is_queue { "queue" } else { "exchange" };
        format!("{} needs {kind} \"{}\"", self.from, self.name)
    }
}

/// Warns about new bindings whose keys do not suit their exchanges.
fn warn_about_wildcards(there: &Topology, wanted: &Topology) {
    for binding in wanted.bindings.iter().filter(|it| !there.bindings.contains(it)) {
        let name = &binding.from;
        let exchange = wanted.exchanges.get(name).or(there.exchanges.get(name));
        if let Some(kind) = exchange.and_then(|it| it.kind.to_possible_value())
            && let Some((_, key)) = binding.rule.iter().find(|(field, _)| field == "key")
        {
            binding_key::check(name, kind.get_name(), key);
        }
    }
}

/// Fails if a change needs a missing object, and warns if the plan leaves a reference dangling.
pub(super) async fn check(
    session: &Session,
    there: &Topology,
    wanted: &Topology,
    plan: &Plan,
) -> anyhow::Result<()> {
    warn_about_wildcards(there, wanted);
    let deleted = plan.steps.iter().filter_map(|step| match step {
        Step::DeleteQueue(name, _) => Some((true, name.as_str())),
        Step::DeleteExchange(name) => Some((false, name.as_str())),
        _ => None,
    });
    let deleted: BTreeSet<_> = deleted.collect();
    let (mut needed, mut existing) = (Reference::all_in(wanted), Reference::all_in(there));
    if wanted.schedules.is_none() && !deleted.is_empty() {
        // The plan keeps the schedules that the file does not manage.
        for item in all(session, Collection::Schedules).await? {
            let reference = || Reference::of_schedule(item.get("schedule")?, item.get("to")?);
            needed.extend(reference());
            existing.extend(reference());
        }
    }
    if wanted.pushes.is_none() && !deleted.is_empty() {
        let kept = pushes::read_all(session).await?;
        needed.extend(kept.iter().filter_map(Reference::of_push));
        existing.extend(kept.iter().filter_map(Reference::of_push));
    }
    for reference in needed.iter().filter(|it| !wanted.contains(it.is_queue, &it.name)) {
        let (name, needs) = (reference.name.as_str(), reference.describe());
        // The broker can create these objects itself.
        let is_automatic = name.is_empty()
            || is_own(name)
            || QueueRole::DeadLetters
                .owning_queue(name)
                .is_some_and(|of| wanted.queues.contains_key(of));
        let is_listed = there.contains(reference.is_queue, name);
        if deleted.contains(&(reference.is_queue, name)) {
            warn(&format!("{needs}, which --delete removes. To keep it, add it to the file"));
        } else if !is_automatic && !is_listed && reference.is_missing(session).await {
            let sentence = format!("{needs}, which is neither in the file nor on the broker");
            if !existing.contains(reference) {
                bail!("{sentence}. Correct the name, or add it to the file. Nothing was changed");
            }
            warn(&sentence);
        }
    }
    Ok(())
}
