//! `courant find`, `status`, `cancel` and `retry`, which work without the name of a queue.

use clap::Args;
use courant_wire::admin::Request::{Cancel, Retry};
use courant_wire::admin::{self as model, FindBy, FoundMessage, Request};

use crate::cli::cmd::move_messages::parse_id;
use crate::cli::cmd::print_done;
use crate::cli::destination::Destination;
use crate::cli::endpoint::CommonFlags;
use crate::cli::folder_report::{plural, print, print_verbatim, warn};
use crate::cli::item::{Kind, shown};
use crate::cli::progress::Progress;
use crate::cli::session::{Session, expect_answer};
use crate::cli::table::{Align, Table, pairs, terminal_width};

const HELP: &str = "\
Scans all queues that you may consume from, and fails if nothing matches.

Examples:
  courant find 1234
  courant find tenant=acme --by header --queue orders
";

#[derive(Debug, Args)]
struct Scope {
    /// Consider only this queue
    #[arg(long, value_parser = |text: &str| Destination::parse_queue(text).map(|it| it.name))]
    queue: Option<String>,

    #[command(flatten)]
    common: CommonFlags,
}

/// Search for messages by ID, key, header or body text
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Find {
    /// Text to search for. Letter case matters
    text: String,

    /// One of any, id, correlation-id, dedup-key, ordering-key, header and body
    #[arg(long, value_name = "PART", default_value = "any")]
    #[arg(value_parser = |it: &str| serde_json::from_value::<FindBy>(it.replace('-', "_").into()))]
    by: FindBy,

    /// Stop after N matches
    #[arg(short = 'n', long, value_name = "N", default_value_t = 100)]
    count: usize,

    #[command(flatten)]
    scope: Scope,
}

impl Find {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let Self { text, by, count, scope: Scope { queue, common } } = self;
        let session = Session::open(&common.endpoint, "courant find").await?;
        let mut find = model::Find { text, by, queue, state: None, after: None };
        let mut table = message_table();
        let (progress, mut scanned, mut found) = (Progress::with("{human_pos} scanned"), 0, 0);
        loop {
            let mut page =
                expect_answer!(Found, session.admin(Request::Find(find.clone())).await?)?;
            page.items.truncate(count - found);
            let mut text = String::new();
            if common.json {
                text.extend(page.items.iter().map(|it| format!("{}\n", serde_json::json!(it))));
            } else if !page.items.is_empty() {
                table.write(&mut text, &page.items.iter().map(message_row).collect::<Vec<_>>());
            }
            progress.suspend(|| print_verbatim(&text))?;
            (scanned, found) = (scanned + page.scanned, found + page.items.len());
            progress.show(scanned, 0);
            find.after = page.next;
            if found == count {
                warn("stopped at the limit of --count; there may be more matches");
            }
            if find.after.is_none() || found == count {
                let scanned = plural(scanned, "queued message", "queued messages");
                let advice = "For a message that has left its queue, run `courant status ID`. To \
                              search finished jobs from now on, set `retain` on their queue";
                anyhow::ensure!(found > 0, "found no {:?} in {scanned}. {advice}", find.text);
                return Ok(());
            }
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct ById {
    /// IDs that the publishers got, current IDs, or deduplication keys as `key:KEY`
    #[arg(value_name = "MSG_ID", required = true, value_parser = parse_id_or_key)]
    ids: Vec<String>,

    #[command(flatten)]
    scope: Scope,
}

impl ById {
    /// Prints the state, the copies and the events of each message.
    pub(crate) async fn status(self) -> anyhow::Result<()> {
        let Scope { queue, common } = self.scope;
        let session = Session::open(&common.endpoint, "courant status").await?;
        let time = |ms: u64| shown(Kind::Time, &ms.to_string());
        for id in self.ids {
            let (name, queue) = (format!("Message {id}"), queue.clone());
            let request = Request::MessageStatus { id, queue, result: false };
            let it = expect_answer!(MessageStatus, session.admin(request).await?)?;
            if common.json {
                print_verbatim(&format!("{}\n", serde_json::json!(it)))?;
                continue;
            }
            let published = it.published.map(|ms| ("Published", time(ms)));
            let head = [(&*name, it.state)].into_iter().chain(published);
            let mut parts = vec![pairs(head.chain([("History since", time(it.since))]))];
            if !it.copies.is_empty() {
                parts.push(message_table().text(it.copies.iter().map(message_row)));
            }
            if !it.events.is_empty() {
                let titles = ["TIME", "QUEUE", "EVENT", "CAUSE", "CONSUMER", "REASON"];
                let events = it.events.into_iter();
                let rows = events.map(|it| {
                    [time(it.time), it.queue, it.event, it.cause, it.consumer, it.reason]
                });
                parts.push(Table::new(titles.map(|it| (it, Align::Left))).text(rows));
            }
            parts.extend(it.failures.last().map(failure_text));
            print(&parts.join("\n"))?;
        }
        Ok(())
    }

    /// Cancels or else retries the messages, and fails if one of them did not change.
    pub(crate) async fn cancel_or_retry(self, is_cancel: bool) -> anyhow::Result<()> {
        let Scope { queue, common } = self.scope;
        let name = if is_cancel { "courant cancel" } else { "courant retry" };
        let session = Session::open(&common.endpoint, name).await?;
        let (word, mut unchanged) = (if is_cancel { "canceled" } else { "retried" }, Vec::new());
        for name in &self.ids {
            let (id, queue) = (name.clone(), queue.clone());
            let request = if is_cancel { Cancel { id, queue } } else { Retry { id, queue } };
            match session.count(request).await? {
                0 => unchanged.push(name.as_str()),
                _ => print_done(common.json, &[(word, name)])?,
            }
        }
        let (ids, kind) = (unchanged.join(" "), if is_cancel { "" } else { "delayed or dead " });
        let cause = format!("no queue that you may consume from has a {kind}copy of {ids}");
        anyhow::ensure!(ids.is_empty(), "{cause}. To see why, run `courant status {ids}`");
        Ok(())
    }
}

fn parse_id_or_key(text: &str) -> Result<String, String> {
    if text.starts_with(model::KEY_PREFIX) {
        return Ok(text.to_owned());
    }
    parse_id(text)
}

fn failure_text(it: &model::Failure) -> String {
    let host = if it.host.is_empty() { String::new() } else { format!(" on {}", it.host) };
    let duration = it.duration_ms.map_or_default(|ms| format!(" after {ms} ms"));
    let stack: Vec<_> =
        it.stack.lines().map(|it| format!("  {}\n", it.replace('\t', "    "))).collect();
    let end = if stack.is_empty() { '.' } else { ':' };
    format!("Last failure{host}{duration}{end}\n{}", stack.concat())
}

fn message_table() -> Table {
    let titles = ["ID", "QUEUE", "STATE", "ID IN QUEUE", "LAST FAILURE", "BODY"];
    Table::new(titles.map(|it| (it, Align::Left))).fitted(terminal_width())
}

fn message_row(FoundMessage { queue, first_id, listed }: &FoundMessage) -> [String; 6] {
    let body = String::from_utf8_lossy(&listed.message.payload).into_owned();
    [first_id, queue, &listed.state, &listed.id, &listed.reason, &body].map(String::clone)
}
