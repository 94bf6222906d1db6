//! `courant policy`: settings for all queues and exchanges whose names match a pattern.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use courant::{ApplyTo, POLICIES, Policy, PolicyRule, QueuePolicies, QueueType};
use courant_wire::text::{DestinationKind, Line};

use crate::cli::cmd::list::List;
use crate::cli::cmd::print_done;
use crate::cli::cmd::set::value_of;
use crate::cli::endpoint::{CommonFlags, ListFlags};
use crate::cli::folder_report::warn;
use crate::cli::item::Item;
use crate::cli::session::Session;

const HELP: &str = "\
A policy applies to existing and future queues and exchanges. If several policies
match, only the one with the highest priority applies. A queue's own setting
overrides the policy, except that the lower of two limits wins. \"courant show\"
displays where each setting comes from.

Examples:
  courant policy set retries '^orders\\.' max-attempts=5 retry-delay=10s
  courant policy set cap '.*' max-bytes=1GiB --operator
  courant policy ls
  courant policy delete retries
";

/// Apply settings to all queues and exchanges whose names match a pattern
#[derive(Debug, Subcommand)]
#[command(after_help = HELP)]
pub(crate) enum Policies {
    /// Create or replace a policy
    #[command(after_help = HELP)]
    Set(Set),
    /// List the policies
    #[command(name = "ls", visible_alias = "list")]
    List(ListFlags),
    /// Delete a policy. Its queues return to their own settings
    #[command(visible_alias = "rm")]
    Delete(Named),
}

#[derive(Debug, Args)]
pub(crate) struct Named {
    /// The name of the policy
    name: String,

    /// An operator policy, which applies in addition to the ordinary one and overrides it
    #[arg(long)]
    operator: bool,

    #[command(flatten)]
    common: CommonFlags,
}

#[derive(Debug, Args)]
pub(crate) struct Set {
    #[command(flatten)]
    named: Named,

    /// A regular expression. Begin it with ^ to match only the start of a name
    pattern: String,

    /// A queue setting and its value, as for courant set
    #[arg(value_name = "SETTING=VALUE", value_parser = parse_setting)]
    settings: Vec<(&'static str, String)>,

    /// The priority among the policies that match a name
    #[arg(long, value_name = "N", default_value_t = 0, allow_negative_numbers = true)]
    priority: i32,

    /// The objects that the policy applies to
    #[arg(long, value_name = "OBJECTS", default_value = "all")]
    #[arg(value_parser = ApplyTo::ALL.map(ApplyTo::as_str))]
    apply_to: String,

    /// The alternate exchange for matching exchanges that have none
    #[arg(long, visible_alias = "alternate-exchange", value_name = "EXCHANGE")]
    alternate: Option<String>,

    /// A RabbitMQ policy definition in JSON, instead of settings
    #[arg(long, value_name = "JSON", conflicts_with_all = ["settings", "alternate"])]
    #[expect(clippy::doc_markdown, reason = "this is help text")]
    definition: Option<String>,
}

/// A policy as the options of its DECLARE, apart from `operator`.
pub(super) type PolicyOptions = BTreeMap<String, String>;

/// Returns the options of a listed policy. A definition stands for the settings that it contains.
pub(super) fn options_of(item: &Item) -> PolicyOptions {
    let has_definition = item.get("definition").is_some();
    let is_implied = |key| has_definition && (key == "alternate" || Policy::find(key).is_some());
    let options =
        item.iter().filter(|(key, _)| !["policy", "operator"].contains(key) && !is_implied(*key));
    options.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// Writes the command that sets a policy, or deletes it if there are no options.
pub(super) fn write(
    out: &mut Vec<u8>,
    (is_operator, name): &(bool, String),
    options: Option<&PolicyOptions>,
) {
    let verb = if options.is_some() { "DECLARE" } else { "DELETE" };
    let mut line =
        Line::new(out, verb.as_bytes()).destination(DestinationKind::Policy, name.as_bytes());
    if *is_operator {
        line = line.yes_no("operator", true);
    }
    let options = options.into_iter().flatten();
    options.fold(line, |line, (key, value)| line.text(key, value.as_bytes())).end();
}

/// Returns the name and the value of a setting in the form that the broker lists.
pub(super) fn setting(name: &str, typed: &str) -> Result<(&'static str, String), String> {
    let name = name.trim().to_lowercase().replace('-', "_");
    let setting = Policy::find(&name).filter(|it| PolicyRule::allows(it)).ok_or_else(|| {
        let allowed = POLICIES.iter().filter(|it| PolicyRule::allows(it));
        let names: Vec<_> = allowed.map(|it| it.name).collect();
        format!("a policy cannot set {name}. It can set {}", names.join(", "))
    })?;
    let mut classic = QueuePolicies::default();
    classic.queue_type = QueueType::Classic;
    let value = setting.parse(&value_of(setting, typed.trim())?).ok();
    let value = value.filter(|value| setting.set(&mut classic, value.clone()).is_ok());
    let value = value.ok_or_else(|| format!("{name} takes {}", setting.accepted(&classic)))?;
    Ok((setting.name, setting.text(&value)))
}

fn parse_setting(typed: &str) -> Result<(&'static str, String), String> {
    let (name, value) =
        typed.split_once('=').ok_or("expected SETTING=VALUE, such as max-length=1000")?;
    setting(name, value)
}

/// Warns of the keys of a definition that have no effect. The broker reports other problems.
fn warn_of_ignored_keys(definition: &str) {
    let Ok(definition) = serde_json::from_str(definition) else { return };
    let ignored = courant_protocols::amqp::define_policy(&mut PolicyRule::default(), &definition);
    for key in ignored.unwrap_or_default() {
        warn(&format!("ignored the unsupported key {key:?}"));
    }
}

impl Policies {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Set(set) => {
                warn_of_ignored_keys(set.definition.as_deref().unwrap_or_default());
                let general = [
                    ("pattern", Some(set.pattern)),
                    ("priority", Some(set.priority.to_string())),
                    ("apply_to", Some(set.apply_to)),
                    ("alternate", set.alternate),
                    ("definition", set.definition),
                ];
                let general = general.into_iter().filter_map(|(key, value)| Some((key, value?)));
                let options =
                    general.chain(set.settings).map(|(key, value)| (key.to_owned(), value));
                set.named.change(Some(&options.collect()), "set").await
            }
            Self::List(ListFlags { json, endpoint }) => List::policies(json, endpoint).run().await,
            Self::Delete(named) => named.change(None, "deleted").await,
        }
    }
}

impl Named {
    async fn change(&self, options: Option<&PolicyOptions>, done: &str) -> anyhow::Result<()> {
        let command = |out: &mut Vec<u8>| write(out, &(self.operator, self.name.clone()), options);
        Session::once(&self.common.endpoint, "courant policy", command).await?;
        print_done(self.common.json, &[(done, &format!("policy:{}", self.name))])
    }
}
