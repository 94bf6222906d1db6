//! `courant export`, `plan` and `apply`: manage the broker's topology with a file.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;
use serde_json::json;

use crate::cli::cmd::push;
use crate::cli::endpoint::{CommonFlags, Endpoint};
use crate::cli::failure::sentence;
use crate::cli::folder_report::{plural, print, print_either, print_verbatim, warn};
use crate::cli::refused::Refused;
use crate::cli::session::Session;
use crate::encoding;

mod changes;
mod file;
mod policies;
mod pushes;
mod references;
mod schedules;
mod there;
mod values;

use crate::cli::cmd::topology::changes::{Plan, Step};
use crate::cli::cmd::topology::file::Topology;
use crate::cli::cmd::topology::there::There;
use crate::shell;

pub(super) const HELP: &str = "\
A topology file lists the queues, exchanges, bindings, policies, schedules and push
subscriptions that should exist. A setting that the file omits is reset to its
default, except for the headers of a push subscription.

Objects that are missing from the file are deleted only with --delete. Schedules and
push subscriptions are deleted only if the file has a [schedules] or [pushes] table.
Auto-delete queues, and the QUEUE/dead and QUEUE/results of a queue, are changed
only if the file names them. Exclusive queues, MQTT session queues and exchanges
named amq.* are never changed.

  [queues.orders]
  max_length = 100000
  retry_delay = \"10s\"

  [policies.retries]
  pattern = \"^orders\"
  max_attempts = 5

  [exchanges.logs]
  type = \"topic\"

  [[bindings]]
  from = \"logs\"
  to = \"orders\"
  key = \"app.*.error\"

  [schedules.nightly]
  cron = \"0 2 * * *\"
  to = \"orders\"
  body = \"reconcile\"

  [pushes.billing]
  from = \"orders\"
  url = \"https://pay.example/hook\"

Examples:
  courant export > topology.toml
  courant plan topology.toml
  courant apply topology.toml
";

/// Print the queues, exchanges, bindings and other definitions as a topology file
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Export {
    #[command(flatten)]
    endpoint: Endpoint,
}

/// Change the broker to match a topology file
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Apply {
    #[command(flatten)]
    wanted: Wanted,

    /// Apply the changes only if they still match this ID from "courant plan"
    #[arg(long, value_name = "ID")]
    plan: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Wanted {
    /// Topology file, or - for stdin
    file: PathBuf,

    /// Delete the objects that are not in the file, including their messages
    #[arg(long, visible_alias = "prune")]
    delete: bool,

    /// Allow --delete with an empty file, which deletes everything
    #[arg(long, requires = "delete")]
    allow_empty: bool,

    #[command(flatten)]
    common: CommonFlags,
}

impl Export {
    /// Prints the file.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.endpoint, "courant export").await?;
        session.warn_if_restricted(&self.endpoint).await;
        let mut topology = There::read(&session).await?.lasting();
        match schedules::read_all(&session).await {
            Ok((schedules, inexact)) => {
                for name in inexact {
                    warn(&format!(
                        "the message of schedule \"{name}\" has headers or properties that a \
                         topology file cannot express. They are not exported"
                    ));
                }
                topology.schedules = Some(schedules).filter(|schedules| !schedules.is_empty());
            }
            // A partial table would make `--delete` remove the other schedules.
            Err(error) if error.downcast_ref().is_some_and(is_permanent) => {
                warn(&format!("no schedules are exported, because one is unreadable: {error}"));
            }
            Err(error) => return Err(error),
        }
        let pushes = pushes::read_all(&session).await?;
        for (name, _) in pushes.iter().filter(|(_, push)| !push.header_names().is_empty()) {
            warn(&format!(
                "the headers of push subscription \"{name}\" are not exported, because the broker \
                 never reveals their values"
            ));
        }
        topology.pushes = Some(pushes).filter(|pushes| !pushes.is_empty());
        print_verbatim(&topology.toml())
    }
}

/// Returns false for the error of a shard that does not respond, which must not shorten an export.
fn is_permanent(refused: &Refused) -> bool {
    refused.number() != courant::Refusal::ShardUnavailable.number()
}

impl Apply {
    /// Makes the changes in order, and prints each one when it is complete.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.wanted.common.endpoint, "courant apply").await?;
        let plan = self.wanted.plan(&session).await?;
        if let Some(id) = self.plan.as_ref().filter(|id| **id != plan.id()) {
            bail!(
                "plan {id} is out of date, because the broker or the file has changed\n\
                 To see the current plan, run: courant plan {}{}{}",
                shell::path(&self.wanted.file),
                self.wanted.delete_flags(),
                session.flags
            );
        }
        for (done, step) in plan.steps.iter().enumerate() {
            if let Err(error) = step.run(&session).await {
                bail!(
                    "this change failed: {step}\n{}\n\
                     Changes made: {done}. Not made: {}. Nothing was rolled back",
                    sentence(&error),
                    plan.steps.len() - done
                );
            }
            if !self.wanted.common.json {
                print(&format!("{step}\n"))?;
            }
            if let Step::SetPush(change) = step
                && change.is_new
                && change.new.from.is_some()
            {
                // The output of this command often ends up in the log of a deployment.
                warn(&format!(
                    "the secret of the new webhook is not printed. To get one, run: courant push \
                     rotate {}{}",
                    shell::word(&push::word(&change.new.name)),
                    session.flags
                ));
            }
        }
        let text = format!("{} made\n", plural(plan.steps.len() as u64, "change", "changes"));
        print_either(self.wanted.common.json, &json!({ "changes": plan.steps.len() }), &text)
    }
}

impl Wanted {
    /// Prints the plan and does nothing.
    pub(crate) async fn print_plan(self) -> anyhow::Result<()> {
        let session = Session::open(&self.common.endpoint, "courant plan").await?;
        let plan = self.plan(&session).await?;
        let mut text = plan.to_string();
        if !plan.steps.is_empty() {
            let (file, id) = (shell::path(&self.file), plan.id());
            let delete = self.delete_flags();
            let _ = writeln!(
                text,
                "\nTo apply exactly this plan, run: courant apply {file}{delete} --plan {id}{}",
                session.flags
            );
        }
        print_either(self.common.json, &plan.json(), &text)
    }

    fn delete_flags(&self) -> &'static str {
        match (self.delete, self.allow_empty) {
            (true, true) => " --delete --allow-empty",
            (true, false) => " --delete",
            (false, _) => "",
        }
    }

    async fn plan(&self, session: &Session) -> anyhow::Result<Plan> {
        let file = self.file.display();
        let bytes = if self.file == Path::new("-") {
            let mut bytes = Vec::new();
            std::io::Read::read_to_end(&mut std::io::stdin().lock(), &mut bytes)?;
            bytes
        } else {
            std::fs::read(&self.file).with_context(|| format!("cannot read {file}"))?
        };
        let text = encoding::text(&bytes).with_context(|| format!("cannot read {file}"))?;
        let wanted = Topology::read(text).with_context(|| format!("in {file}"))?;
        if self.delete && !self.allow_empty && wanted.is_empty() {
            bail!(
                "{file} defines nothing, so --delete would delete every queue and exchange. Check \
                 the file, or add --allow-empty if that is what you want"
            );
        }
        session.warn_if_restricted(&self.common.endpoint).await;
        let mut there = There::read(session).await?;
        if wanted.schedules.is_some() {
            let read = schedules::read_all(session).await.context("cannot read the schedules")?;
            there.topology.schedules = Some(read.0);
        }
        if wanted.pushes.is_some() {
            let read = pushes::read_all(session).await;
            there.topology.pushes = Some(read.context("cannot read the push subscriptions")?);
        }
        let plan = Plan::new(&there, &wanted, self.delete)?;
        references::check(session, &there.topology, &wanted, &plan).await?;
        Ok(plan)
    }
}
