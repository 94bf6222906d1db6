//! `courant role`: manages stored roles.

use std::collections::{BTreeSet, HashMap};

use clap::{Args, Subcommand};
use courant_wire::admin::{Answer, Request, Role};

use super::{CommonFlags, Named, open};
use crate::cli::folder_report::warn;
use crate::cli::session::{Session, expect_answer};

const HELP: &str = "\
A role applies to the namespace in --namespace, which is / by default. Repeat an
option for several patterns. In a pattern, * matches one segment of a name, # any
number of segments, %u the user's name and %c the client ID.

Examples:
  courant role set worker --consume jobs --inspect jobs --publish 'results.#'
  courant role set devices --publish 'd.%u.#' --consume 'd.%u.#'
  courant role ls
";

/// Create, list and remove roles
#[derive(Debug, Subcommand)]
#[command(after_help = HELP)]
pub(crate) enum Roles {
    /// Create or replace a role. The change applies to open connections
    #[command(after_help = HELP)]
    Set(Set),
    /// List the roles
    #[command(name = "ls", visible_alias = "list")]
    List(CommonFlags),
    /// Remove a role that no user has
    #[command(name = "rm", visible_alias = "delete")]
    Remove(Named),
}

#[derive(Debug, Args)]
pub(crate) struct Set {
    #[command(flatten)]
    named: Named,

    /// Names that the role may publish to
    #[arg(long, value_name = "PATTERN")]
    publish: Vec<String>,

    /// Names that the role may consume from, purge and rewind
    #[arg(long, value_name = "PATTERN")]
    consume: Vec<String>,

    /// Names that the role may declare, bind and delete
    #[arg(long, value_name = "PATTERN")]
    configure: Vec<String>,

    /// Names whose counts and settings the role may view
    #[arg(long, value_name = "PATTERN")]
    inspect: Vec<String>,

    /// Permit any user ID in AMQP messages
    #[arg(long)]
    impersonate: bool,

    /// Apply the role to all namespaces
    #[arg(long)]
    all_namespaces: bool,
}

impl Roles {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Set(set) => {
                let (Named { name, common }, mut role) = (set.named, Role::default());
                role.namespace = (!set.all_namespaces).then(|| common.endpoint.namespace().into());
                let lists = [&set.publish, &set.consume, &set.configure, &set.inspect];
                lists.into_iter().flatten().for_each(|it| warn_of_mistake(it));
                (role.name, role.impersonate) = (name.clone(), set.impersonate);
                (role.publish, role.consume) = (set.publish, set.consume);
                (role.configure, role.inspect) = (set.configure, set.inspect);
                let old = common.look_up(Request::ShowRole { name: name.clone() }).await?;
                let request = Request::SetRole(role.clone().into());
                common.change(request, "set", format!("role:{name}")).await?;
                if let Some(Answer::Role(old)) = old
                    && !grants_the_same(&old, &role)
                {
                    let [_, _, namespace, permissions] = row(&old);
                    let permissions = if permissions.is_empty() { "none" } else { &permissions };
                    warn(&format!(
                        "replaced the role {name:?} for all of its users. Its permissions in \
                         namespace {namespace} were: {permissions}"
                    ));
                }
                Ok(())
            }
            Self::List(common) => {
                let roles = all(&open(&common.endpoint).await?).await?;
                common.print(&roles, ["Role", "Source", "Namespace", "Permissions"], row)
            }
            Self::Remove(Named { name, common }) => {
                let object = format!("role:{name}");
                common.change(Request::DeleteRole { name }, "removed", object).await
            }
        }
    }
}

async fn all(session: &Session) -> anyhow::Result<Vec<Role>> {
    let page = |answer| expect_answer!(Roles, answer);
    session.all(|after| Request::ListRoles { after, count: Some(200) }, page).await
}

/// Returns the names of the roles that the broker has with other permissions.
pub(super) async fn differing<'a>(
    session: &Session,
    roles: &'a [Role],
) -> anyhow::Result<Vec<&'a str>> {
    let existing = all(session).await?;
    let existing: HashMap<_, _> = existing.iter().map(|it| (&it.name, it)).collect();
    let differs = |new: &&Role| existing.get(&new.name).is_some_and(|it| !grants_the_same(it, new));
    Ok(roles.iter().filter(differs).map(|it| it.name.as_str()).collect())
}

fn grants_the_same(one: &Role, other: &Role) -> bool {
    let [one, other] = [one, other].map(|it| {
        let lists = [&it.publish, &it.consume, &it.configure, &it.inspect];
        (&it.namespace, it.impersonate, lists.map(BTreeSet::from_iter))
    });
    one == other
}

/// Warns of a valid pattern that is written like a destination or an MQTT filter.
fn warn_of_mistake(pattern: &str) {
    if ["queue:", "topic:", "exchange:"].iter().any(|it| pattern.starts_with(it)) {
        warn(&format!("the pattern {pattern:?} takes its prefix as part of the name. Omit it"));
    } else if pattern.ends_with("/#") || pattern.contains("/+") {
        warn(&format!("the pattern {pattern:?} is an MQTT filter. Write . for / and * for +"));
    }
}

fn row(role: &Role) -> [String; 4] {
    let lists = [&role.publish, &role.consume, &role.configure, &role.inspect];
    let lists = courant::Operation::ALL.into_iter().zip(lists).filter(|(_, it)| !it.is_empty());
    let lists = lists.map(|(operation, it)| format!("{} {}", operation.as_str(), it.join(" ")));
    let all: Vec<_> = lists.chain(role.impersonate.then(|| "impersonate".to_owned())).collect();
    [&role.name, &role.source, role.namespace.as_deref().unwrap_or("(all)"), &all.join("; ")]
        .map(str::to_owned)
}
