//! `courant export`, `plan` and `apply`: manage queues, exchanges and bindings with a file.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;
use serde_json::json;

use crate::cli::cmd::COMMON_EXIT_CODES;
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::{print, print_verbatim};
use crate::cli::session::Session;
use crate::encoding;

mod changes;
mod file;
mod policies;
mod there;
mod values;

use crate::cli::cmd::topology::changes::Plan;
use crate::cli::cmd::topology::file::Topology;
use crate::cli::cmd::topology::there::There;
use crate::shell;

const HELP: &str = "\
The file says which queues, exchanges, bindings and policies should exist. A setting that
it omits has its default. What is at the broker and not in the file stays,
unless you say --delete. Queues that come and go by themselves (auto_delete, dead-letter
queues that the broker made) are touched only if the file names them; those of a
connection or a device, and exchanges whose names begin with amq., never are.

  [queues.orders]
  max_length = 100000
  retry_delay = \"10s\"

  [policies.retries]
  pattern = \"^orders\"
  max_attempts = 5

  [exchanges.logs]
  kind = \"topic\"

  [[bindings]]
  from = \"logs\"
  to = \"queue:orders\"
  key = \"app.*.error\"

Examples:
  courant export > topology.toml
  courant plan topology.toml
  courant apply topology.toml
";

/// Write the queues, exchanges and bindings that there are as a file
#[derive(Debug, Args)]
#[command(after_help = format!("{HELP}\n{COMMON_EXIT_CODES}"))]
pub(crate) struct Export {
    #[command(flatten)]
    endpoint: Endpoint,
}

/// Show what a file would change
#[derive(Debug, Args)]
#[command(after_help = format!("{HELP}\n{COMMON_EXIT_CODES}"))]
pub(crate) struct Compare {
    #[command(flatten)]
    wanted: Wanted,
}

/// Make queues, exchanges and bindings as a file says
#[derive(Debug, Args)]
#[command(after_help = format!("{HELP}\n{COMMON_EXIT_CODES}"))]
pub(crate) struct Apply {
    #[command(flatten)]
    wanted: Wanted,

    /// Do it only if it is still the plan that courant plan showed, by its id
    #[arg(long, value_name = "ID")]
    plan: Option<String>,
}

#[derive(Debug, Args)]
struct Wanted {
    /// The file; - for standard input
    file: PathBuf,

    /// Delete what is not in the file, with the messages in it
    #[arg(long)]
    delete: bool,

    /// Let --delete delete everything if the file defines nothing
    #[arg(long, requires = "delete")]
    allow_empty: bool,

    /// Print a JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

impl Export {
    /// Prints the file.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.endpoint, "courant export").await?;
        print_verbatim(&There::read(&session).await?.lasting().toml())
    }
}

impl Compare {
    /// Prints the plan and does nothing.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.wanted.endpoint, "courant plan").await?;
        let plan = self.wanted.plan(&session).await?;
        if self.wanted.json {
            return print(&format!("{}\n", plan.json()));
        }
        let mut text = plan.to_string();
        if !plan.steps.is_empty() {
            let (file, id) = (shell::path(&self.wanted.file), plan.id());
            let delete = self.wanted.delete_flags();
            let _ = writeln!(
                text,
                "\nto do just this: courant apply {file}{delete} --plan {id}{}",
                session.flags
            );
        }
        print(&text)
    }
}

impl Apply {
    /// Does everything in order, and says each thing when it is done.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.wanted.endpoint, "courant apply").await?;
        let plan = self.wanted.plan(&session).await?;
        if let Some(id) = self.plan.as_ref().filter(|id| **id != plan.id()) {
            bail!(
                "the plan {id} is overtaken: the broker or the file has changed since\n\
                 to see what there is to do now: courant plan {}{}{}",
                shell::path(&self.wanted.file),
                self.wanted.delete_flags(),
                session.flags
            );
        }
        for (done, step) in plan.steps.iter().enumerate() {
            let asked = session.ask(|out| step.write(out)).await;
            asked.with_context(|| {
                let left = plan.steps.len() - done;
                format!("{step}\n{done} changes are made, {left} are not; nothing is undone")
            })?;
            if !self.wanted.json {
                print(&format!("{step}\n"))?;
            }
        }
        if self.wanted.json {
            return print(&format!("{}\n", json!({ "changes": plan.steps.len() })));
        }
        print(&format!("{} changes made\n", plan.steps.len()))
    }
}

impl Wanted {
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
        if self.delete && !self.allow_empty && wanted == Topology::default() {
            bail!(
                "{file} defines nothing, so --delete would delete every queue and exchange. Check \
                 the file, or add --allow-empty if that is what you want"
            );
        }
        Plan::new(&There::read(session).await?, &wanted, self.delete)
    }
}
