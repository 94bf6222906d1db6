//! The commands for users, tokens and roles, and what they share.

pub(super) mod import;
pub(super) mod owned;
mod password;
pub(super) mod role;
pub(super) mod token;
pub(super) mod user;

use clap::Args;
use courant_wire::admin::{Answer, Request};
use serde::Serialize;

use crate::cli::cmd::print_done;
use crate::cli::endpoint::{CommonFlags, Endpoint};
use crate::cli::folder_report::{print, print_json};
use crate::cli::session::Session;
use crate::cli::table::{Align, Table, terminal_width};

#[derive(Debug, Args)]
pub(crate) struct Named {
    /// The name
    name: String,

    #[command(flatten)]
    common: CommonFlags,
}

/// Connects to the default namespace, because users and roles belong to none.
async fn open(endpoint: &Endpoint) -> anyhow::Result<Session> {
    Session::open(&endpoint.in_namespace("/"), "courant user").await
}

impl CommonFlags {
    async fn ask(&self, request: Request) -> anyhow::Result<Answer> {
        open(&self.endpoint).await?.admin(request).await
    }

    /// Returns the object that a change is about. If the broker rejects the request, the change
    /// either creates the object or reports the cause.
    async fn look_up(&self, request: Request) -> anyhow::Result<Option<Answer>> {
        Ok(open(&self.endpoint).await?.admin(request).await.ok())
    }

    /// Runs a request, and prints a line such as `removed user:ann`.
    async fn change(&self, request: Request, done: &str, object: String) -> anyhow::Result<()> {
        self.ask(request).await?;
        print_done(self.json, &[(done, &object)])
    }

    /// Prints a table, or one line of JSON for each item.
    fn print<T: Serialize, const N: usize>(
        &self,
        items: &[T],
        titles: [&str; N],
        row: impl Fn(&T) -> [String; N],
    ) -> anyhow::Result<()> {
        if self.json {
            return items.iter().try_for_each(print_json);
        }
        let table = Table::new(titles.map(|it| (it, Align::Left))).fitted(terminal_width());
        print(&table.text(items.iter().map(row)))
    }
}
