//! `courant rebind`: moves the bindings of one queue to another.

use anyhow::{Context as _, ensure};
use clap::Args;
use courant_wire::admin::{Binding, Request};

use crate::cli::cmd::print_done;
use crate::cli::destination::Destination;
use crate::cli::endpoint::CommonFlags;
use crate::cli::folder_report::{plural, print};
use crate::cli::session::Session;

const HELP: &str = "\
Each binding is created for the new queue before it is removed from the old one.
No message is lost, but one that is published in between reaches both queues.
If the command fails, run it again.

The messages that are already in the old queue stay there. Publishers that use
its name are not affected.

Example:
  courant rebind orders orders-new
";

/// Move all bindings of a queue to another queue
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Rebind {
    /// The queue that has the bindings
    #[arg(value_parser = Destination::parse_queue)]
    old: Destination,

    /// The queue that gets them, which must exist
    #[arg(value_parser = Destination::parse_queue)]
    new: Destination,

    #[command(flatten)]
    common: CommonFlags,
}

impl Rebind {
    /// Moves the bindings, and prints their number.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let Self { old, new, common } = self;
        ensure!(old.name != new.name, "cannot move the bindings of {old} to the same queue");
        let session = Session::open(&common.endpoint, "courant rebind").await?;
        for queue in [&old, &new] {
            session.show(queue.kind, &queue.name).await?;
        }
        let mut bindings = session.explain(session.client.bindings().await).await?;
        bindings.retain(|it| it.to == old.target());
        let count = bindings.len() as u64;
        for Binding { from, to, rule } in bindings {
            let source = format!("exchange:{from}");
            let bind = Request::Bind { from: source.clone(), to: new.target(), rule: rule.clone() };
            for request in [bind, Request::Unbind { from: source, to, rule }] {
                session.admin(request).await.with_context(|| {
                    format!("cannot move the binding from {from:?}. Run the command again")
                })?;
            }
        }
        if !common.json {
            let bindings = plural(count, "binding", "bindings");
            return print(&format!("moved {bindings} from {old} to {new}\n"));
        }
        let (old, new, count) = (old.to_string(), new.to_string(), count.to_string());
        print_done(common.json, &[("from", &old), ("to", &new), ("bindings", &count)])
    }
}
