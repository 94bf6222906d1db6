//! `courant dlq`: inspects, redrives and deletes dead letters.

use anyhow::bail;
use clap::{Args, Subcommand};
use courant::queue_role::QueueRole;
use courant_wire::admin::{self, Collection, Request};
use courant_wire::text::DestinationKind;

use crate::cli::cmd::list::Pages;
use crate::cli::cmd::move_messages::{Done, parse_id};
use crate::cli::cmd::peek::field_row;
use crate::cli::destination::Destination;
use crate::cli::endpoint::{CommonFlags, ListFlags};
use crate::cli::folder_report::{plural, print};
use crate::cli::item::{self, Item};
use crate::cli::refused::Refused;
use crate::cli::session::Session;
use crate::cli::table::{Align, Table, pairs, terminal_width};

/// On a narrower terminal, the body comes before the less important columns.
const WIDE: usize = 100;

/// The highest rate that the broker accepts, in messages per second.
const RATE_MAX: u32 = 1_000_000;
/// The most dead letters in one request.
const BATCH_MAX: u32 = 10_000;

const HELP: &str = "\
If a queue has the max-attempts or dead-letter setting, a message is dead-lettered
when it runs out of attempts, is rejected, expires or overflows the queue. QUEUE
can be the original queue or its QUEUE/dead queue.

The Failures column counts the failed attempts before a message was dead-lettered.
A reject does not count as one.

Examples:
  courant dlq ls
  courant dlq ls orders --cause rejected
  courant dlq redrive orders --error timeout --dry-run
  courant dlq redrive orders --rate 100
";

/// Inspect, redrive or delete dead letters
#[derive(Debug, Subcommand)]
#[command(after_help = HELP)]
pub(crate) enum DeadLetters {
    /// List the dead letters of a queue, or all dead-letter queues
    #[command(name = "ls", visible_alias = "list")]
    List {
        /// Queue name
        #[arg(value_name = "QUEUE", value_parser = Destination::parse_queue)]
        queue: Option<Destination>,

        #[command(flatten)]
        filter: Filter,

        #[command(flatten)]
        flags: ListFlags,
    },
    Show(Show),
    /// Move dead letters back to their original queue
    Redrive {
        #[command(flatten)]
        chosen: Chosen,

        /// Move them to this queue, topic:NAME or exchange:NAME instead
        #[arg(long, value_name = "DEST", value_parser = Destination::parse_any)]
        to: Option<Destination>,

        /// Move at most N messages per second
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        rate: Option<u32>,
    },
    /// Delete dead letters
    Purge(Chosen),
}

/// Show the details of one dead letter
#[derive(Debug, Args)]
pub(crate) struct Show {
    /// Queue name
    #[arg(value_name = "QUEUE", value_parser = Destination::parse_queue)]
    queue: Destination,

    /// ID of the dead letter
    #[arg(value_name = "MSG_ID", value_parser = parse_id)]
    message: String,

    #[command(flatten)]
    common: CommonFlags,
}

/// The dead letters to redrive or delete.
#[derive(Debug, Args)]
pub(crate) struct Chosen {
    /// Queue name
    #[arg(value_name = "QUEUE", value_parser = Destination::parse_queue)]
    queue: Destination,

    #[command(flatten)]
    filter: Filter,

    /// Print the number of matching dead letters, and change nothing
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    common: CommonFlags,
}

#[derive(Debug, Args)]
pub(crate) struct Filter {
    /// Select only the messages that were dead-lettered for this reason
    #[arg(long, value_parser = ["rejected", "max-attempts", "expired", "overflow"])]
    cause: Option<String>,

    /// Select only the messages whose last error contains this text
    #[arg(long, value_name = "TEXT")]
    error: Option<String>,
}

impl Filter {
    fn takes(&self, item: &Item) -> bool {
        let said = |name| header(item, name).unwrap_or_default();
        let error = self.error.as_ref().is_none_or(|text| said("error").contains(text.as_str()));
        error && self.cause.as_ref().is_none_or(|cause| said("cause") == cause)
    }
}

/// Returns the value of a `dead-letter-` header.
fn header<'a>(item: &'a Item, name: &str) -> Option<&'a str> {
    let headers = item.iter().filter(|(key, _)| matches!(*key, "h" | "hi"));
    headers.map(|(_, header)| header).find_map(|header| {
        header.strip_prefix("dead-letter-")?.strip_prefix(name)?.strip_prefix('=')
    })
}

/// Returns the existing queues that hold the dead letters of a queue, and the name to report if
/// they are empty. A dead-letter queue is its own.
async fn holders(
    session: &Session,
    queue: &Destination,
) -> anyhow::Result<(Vec<Destination>, Destination)> {
    if QueueRole::of_name(&queue.name) == QueueRole::DeadLetters {
        return Ok((vec![queue.clone()], queue.clone()));
    }
    let named = |name: String| Destination { kind: DestinationKind::Queue, name };
    let own = named(courant::dead_letter_queue(&queue.name));
    let item = session.show(queue.kind, &queue.name).await?.effective(false);
    let place = item.get("dead_letter");
    let chosen = place.and_then(|it| it.strip_prefix("queue:")).map(|it| named(it.to_owned()));
    let mut found = Vec::new();
    // `NAME/dead` also takes the messages that the chosen destination does not accept.
    for holder in chosen.iter().filter(|it| **it != own).chain([&own]) {
        let Err(error) = Pages::of(Collection::Messages, Some(holder)).next(session).await else {
            found.push(holder.clone());
            continue;
        };
        let is_optional = *holder == own && place.is_some() && chosen.as_ref() != Some(&own);
        match error.downcast_ref::<Refused>() {
            Some(refused) if is_optional || refused.missing().is_some() => {}
            _ => return Err(error),
        }
    }
    match place {
        Some("none") if found.is_empty() => {
            bail!("{queue} has no dead letters, because dead_letter is set to none")
        }
        Some(place) if found.is_empty() && chosen.is_none() => {
            bail!("dead letters of {queue} go to {place}. Use \"courant peek\" on a bound queue")
        }
        _ => Ok((found, chosen.unwrap_or(own))),
    }
}

/// Visits the dead letters of `origin` in `holder` that match a filter, one page at a time.
async fn each(
    session: &Session,
    origin: &Destination,
    holder: &Destination,
    filter: &Filter,
    mut see: impl FnMut(Vec<Item>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    // A queue that a setting names can also hold the dead letters of other queues.
    let is_shared = holder != origin && holder.name != courant::dead_letter_queue(&origin.name);
    let is_own = |item: &Item| !is_shared || header(item, "queue") == Some(origin.name.as_str());
    let mut pages = Pages::of(Collection::Messages, Some(holder));
    while let Some(mut items) = pages.next(session).await? {
        items.retain(|item| is_own(item) && filter.takes(item));
        see(items)?;
    }
    Ok(())
}

impl DeadLetters {
    /// Runs the subcommand.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        match self {
            Self::List { queue, filter, flags: ListFlags { json, endpoint } } => {
                let session = Session::open(&endpoint, "courant dlq").await?;
                match queue {
                    Some(queue) => list(&session, &queue, &filter, json).await,
                    None => queues(&session, json).await,
                }
            }
            Self::Show(show) => show.run().await,
            Self::Redrive { chosen, to, rate } => {
                let rate = rate.map(|rate| rate.min(RATE_MAX));
                let to = to.as_ref().map(Destination::target);
                chosen.run(Some(admin::Redrive { to, rate, ..admin::Redrive::default() })).await
            }
            Self::Purge(chosen) => chosen.run(None).await,
        }
    }
}

async fn queues(session: &Session, json: bool) -> anyhow::Result<()> {
    let mut queues = Pages::of(Collection::Queues, None).all(session).await?;
    queues.retain(|item| item.get("queue").map(QueueRole::of_name) == Some(QueueRole::DeadLetters));
    if json {
        return queues.iter().try_for_each(|item| print(&format!("{}\n", item.json())));
    }
    let none = "no queue has a name that ends in /dead. For a queue with the dead-letter setting, \
                run: courant dlq ls QUEUE\n";
    if queues.is_empty() {
        return print(none);
    }
    let rows = queues.iter().map(|item| {
        [item.get("queue").unwrap_or_default(), item.get("ready").unwrap_or("0")].map(str::to_owned)
    });
    let columns = [("Queue", Align::Left), ("Messages", Align::Right)];
    print(&Table::new(columns).fitted(terminal_width()).text(rows))
}

async fn list(
    session: &Session,
    origin: &Destination,
    filter: &Filter,
    json: bool,
) -> anyhow::Result<()> {
    let (holders, usual) = holders(session, origin).await?;
    let titles = ["ID", "Cause", "Failures", "Time", "Error", "Body"];
    let width = terminal_width();
    let is_narrow = width.is_some_and(|width| width < WIDE);
    let order = if is_narrow { [0, 1, 5, 4, 2, 3] } else { [0, 1, 2, 3, 4, 5] };
    let mut table = Table::new(order.map(|column| (titles[column], Align::Left))).fitted(width);
    let mut is_empty = true;
    let mut write = |items: Vec<Item>| {
        is_empty &= items.is_empty();
        let mut text = String::new();
        if json {
            text.extend(items.iter().map(|item| format!("{}\n", item.json())));
        } else if !items.is_empty() {
            let rows = items.iter().map(row).map(|row| order.map(|column| row[column].clone()));
            table.write(&mut text, &rows.collect::<Vec<_>>());
        }
        print(&text)
    };
    for queue in &holders {
        each(session, origin, queue, filter, &mut write).await?;
    }
    if is_empty && !json {
        print(&format!("no dead letters in {usual}\n"))
    } else {
        print(&table.footer())
    }
}

fn row(item: &Item) -> [String; 6] {
    let said = |name| header(item, name).unwrap_or_default().to_owned();
    let payload = item.get("payload").unwrap_or_default();
    let line = payload.chars().take(60);
    let time = item::shown(item::Kind::Time, &said("time"));
    let id = item.get("msg_id").unwrap_or_default().to_owned();
    [id, said("cause"), said("attempts"), time, said("error"), line.collect()]
}

impl Show {
    async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.common.endpoint, "courant dlq").await?;
        let (holders, usual) = holders(&session, &self.queue).await?;
        for queue in &holders {
            let mut pages = Pages::of(Collection::Messages, Some(queue));
            while let Some(items) = pages.next(&session).await? {
                let is_it = |item: &&Item| item.get("msg_id") == Some(self.message.as_str());
                let Some(item) = items.iter().find(is_it) else { continue };
                if self.common.json {
                    return print(&format!("{}\n", item.json()));
                }
                return print(&pairs(item.fields().map(field_row)));
            }
        }
        bail!("message {} is not in {usual}", self.message)
    }
}

impl Chosen {
    /// Redrives the dead letters that exist when it starts, or without `redrive` deletes them.
    async fn run(self, redrive: Option<admin::Redrive>) -> anyhow::Result<()> {
        let word = if redrive.is_some() { "redriven" } else { "purged" };
        let session = Session::open(&self.common.endpoint, "courant dlq").await?;
        let (holders, usual) = holders(&session, &self.queue).await?;
        let mut found = Vec::new();
        for queue in holders {
            let mut ids = Vec::new();
            each(&session, &self.queue, &queue, &self.filter, |items| {
                ids.extend(items.iter().filter_map(|item| item.get("msg_id")).map(str::to_owned));
                Ok(())
            })
            .await?;
            found.extend((!ids.is_empty()).then_some((queue, ids)));
        }
        let count: usize = found.iter().map(|(_, ids)| ids.len()).sum();
        if self.dry_run && self.common.json {
            return crate::cli::cmd::print_done(self.common.json, &[("found", &count.to_string())]);
        }
        if self.dry_run {
            let queues: Vec<_> = found.iter().map(|(queue, _)| queue.to_string()).collect();
            let queues = if queues.is_empty() { usual.to_string() } else { queues.join(" and ") };
            let count = plural(count as u64, "dead letter", "dead letters");
            return print(&format!("{count} in {queues} would be {word}\n"));
        }
        let mut done = Done::default();
        for (queue, ids) in &found {
            let Some(redrive) = &redrive else {
                done.remove(&session, queue, ids).await?;
                continue;
            };
            // A request takes about a second at most, so an interrupt stops the redrive.
            let together = redrive.rate.unwrap_or(1000).min(BATCH_MAX);
            for ids in ids.chunks(usize::try_from(together).unwrap_or(usize::MAX)) {
                let (queue, ids) = (queue.name.clone(), Some(ids.to_vec()));
                let batch = admin::Redrive { queue, ids, wait: true, ..redrive.clone() };
                done.add(&session, Request::Redrive(batch)).await?;
            }
        }
        done.print(self.common.json, word)
    }
}
