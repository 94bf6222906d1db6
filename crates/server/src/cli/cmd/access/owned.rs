//! Finds what runs with a user's permissions, and removes a user without stopping that unnoticed.
//!
//! A failed search never prevents a removal, because revoking access must work while a shard is
//! down. Outboxes and UDP have configured users, which commands cannot remove.

use std::io::IsTerminal as _;

use anyhow::{Context, ensure};
use clap::Args;
use courant_wire::admin::{
    Answer, Collection, List, NewPush, NewSchedule, Request, Schedule, User,
};

use super::{Named, open};
use crate::cli::cmd::cluster::recover::confirm;
use crate::cli::cmd::print_done;
use crate::cli::cmd::push::{self, with_owner};
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::warn;
use crate::cli::session::{Session, expect_answer};
use crate::shell;

#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Give the user's schedules and push subscriptions to this user. This also works after the
    /// removal
    #[arg(long, value_name = "USER")]
    new_owner: Option<String>,

    /// Do not ask on a terminal, even if the removal stops something
    #[arg(long)]
    yes: bool,

    #[command(flatten)]
    named: Named,
}

/// A schedule or a push subscription.
#[derive(derive_more::Display)]
#[display("{noun} {name:?} in namespace {namespace:?}")]
struct Owned {
    noun: &'static str,
    name: String,
    namespace: String,
    /// A request that changes only the owner.
    transfer: Request,
}

impl Remove {
    pub(super) async fn run(self) -> anyhow::Result<()> {
        let Self { new_owner, yes, named: Named { name, common } } = self;
        let endpoint = &common.endpoint;
        let shown = common.look_up(Request::ShowUser { name: name.clone() }).await?;
        let user = if let Some(Answer::User(user)) = shown { Some(user) } else { None };
        let is_configured = user.as_ref().is_some_and(|it| it.source != "stored");
        if let Some(owner) = new_owner.filter(|_| !is_configured) {
            ensure!(owner != name, "the new owner must be a user other than {name:?}");
            common.ask(Request::ShowUser { name: owner.clone() }).await?;
            let all = find(endpoint, &name).await?;
            for owned in &all {
                owned.give_to(&owner, endpoint).await.with_context(|| {
                    format!("nobody was removed, because {owner:?} cannot own the {owned}")
                })?;
                print_done(common.json, &[("transferred", &owned.to_string()), ("to", &owner)])?;
            }
            if user.is_none() && !all.is_empty() {
                return Ok(());
            }
        }
        let mut user = user.filter(|_| !is_configured);
        let is_attended = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
        let asks = is_attended && !yes && !common.json;
        // The search takes time, so it follows the removal unless it needs that user's login.
        if let Some(user) = user.take_if(|_| asks || endpoint.user.as_ref() == Some(&name)) {
            let has_effects = warn_of_removal(endpoint, &user).await;
            if has_effects && asks {
                confirm(&format!("Removing the user {name:?} stops what is listed above"))?;
            }
        }
        let object = format!("user:{name}");
        common.change(Request::DeleteUser { name }, "removed", object).await?;
        if let Some(user) = user {
            warn_of_removal(endpoint, &user).await;
        }
        Ok(())
    }
}

/// Lists the consequences of removing a user. Returns false if it certainly stops nothing.
async fn warn_of_removal(endpoint: &Endpoint, user: &User) -> bool {
    let name = &user.name;
    if user.tokens.iter().any(|it| super::token::looks_imported(&it.name, it.expires.is_some())) {
        warn(&format!(
            "if {name:?} came from a file, remove its line too. Otherwise, the next import \
             restores the user and its tokens"
        ));
    }
    let owns = warn_of_owned(endpoint, name).await;
    if owns {
        warn(&format!(
            "to give them another owner, before or after the removal, run: courant user rm {} \
             --new-owner USER{}",
            shell::word(name),
            endpoint.address_flags()
        ));
    }
    warn_of_listeners(name, &user.anonymous_on);
    owns || !user.anonymous_on.is_empty()
}

impl Owned {
    async fn give_to(&self, owner: &str, endpoint: &Endpoint) -> anyhow::Result<()> {
        let session = open_in(endpoint, &self.namespace).await?;
        session.admin(with_owner(Some(owner.to_owned()), self.transfer.clone())).await.map(drop)
    }
}

/// Lists what has stopped because a user was disabled.
pub(super) async fn warn_of_disabled(endpoint: &Endpoint, name: &str) {
    if warn_of_owned(endpoint, name).await {
        warn("to give one another owner, use `schedule set` or `push set` with --owner");
    }
    let request = Request::ShowUser { name: name.to_owned() };
    if let Ok(session) = open(endpoint).await
        && let Ok(Answer::User(user)) = session.admin(request).await
    {
        warn_of_listeners(name, &user.anonymous_on);
    }
}

fn warn_of_listeners(user: &str, listeners: &[String]) {
    for listener in listeners {
        warn(&format!(
            "clients without credentials cannot connect without the user {user:?}. To admit them, \
             change {listener}.anonymous_user"
        ));
    }
}

/// Lists what a user owns. Returns false if that is certainly nothing.
async fn warn_of_owned(endpoint: &Endpoint, user: &str) -> bool {
    match find(endpoint, user).await {
        Ok(all) => {
            for owned in &all {
                warn(&format!("the {owned} stops without its owner {user:?}"));
            }
            !all.is_empty()
        }
        Err(error) => {
            warn(&format!(
                "cannot list the schedules and push subscriptions that stop without {user:?}: \
                 {error:#}"
            ));
            true
        }
    }
}

/// Returns what a user owns in all namespaces.
async fn find(endpoint: &Endpoint, user: &str) -> anyhow::Result<Vec<Owned>> {
    let page = |answer| expect_answer!(Namespaces, answer);
    let namespaces = open(endpoint).await?.all(|it| list(Collection::Namespaces, it), page).await?;
    let mut all = Vec::new();
    for namespace in namespaces {
        let session = open_in(endpoint, &namespace.name).await?;
        let mut add = |noun, owner: Option<String>, name, transfer| {
            if owner.as_deref() == Some(user) {
                all.push(Owned { noun, name, namespace: namespace.name.clone(), transfer });
            }
        };
        for schedule in schedules(&session).await? {
            let ttl_ms = Some(ttl_for_transfer(&schedule));
            let Schedule { name, owner, .. } = schedule;
            let new = NewSchedule { name: name.clone(), ttl_ms, ..NewSchedule::default() };
            add("schedule", owner, name, Request::SetSchedule(new.into()));
        }
        for push in push::all(&session).await? {
            let transfer = Request::SetPush(NewPush::new(&push.name).into());
            add("push subscription", push.owner, push.name, transfer);
        }
    }
    Ok(all)
}

/// Returns the time to live that a transfer repeats, because 0.4.0 changes the owner only along
/// with the message or its destination.
pub(in crate::cli::cmd) fn ttl_for_transfer(schedule: &Schedule) -> u64 {
    schedule.ttl_ms.unwrap_or(0)
}

/// Returns the schedules of a session's namespace.
pub(in crate::cli::cmd) async fn schedules(session: &Session) -> anyhow::Result<Vec<Schedule>> {
    let page = |answer| expect_answer!(Schedules, answer);
    session.all(|after| list(Collection::Schedules, after), page).await
}

fn list(what: Collection, after: Option<String>) -> Request {
    Request::List(List { what, after, ..List::default() })
}

async fn open_in(endpoint: &Endpoint, namespace: &str) -> anyhow::Result<Session> {
    Session::open(&endpoint.in_namespace(namespace), "courant user").await
}
