//! `courant push`: manages push subscriptions. `text.rs` formats them.

use std::collections::BTreeMap;
use std::io::Write as _;

use anyhow::{Context as _, anyhow, bail};
use clap::builder::Resettable;
use clap::{Args, Subcommand};
use courant::Refusal;
use courant_wire::admin::{self as model, Answer, NewPush, Request};

use crate::cli::cmd::header::parse_header;
use crate::cli::cmd::print_done;
use crate::cli::destination::{Destination, Escaped, parse_name_of};
use crate::cli::endpoint::{CommonFlags, Endpoint, ListFlags};
use crate::cli::folder_report::{print, print_either, print_json};
use crate::cli::refused::Refused;
use crate::cli::session::{Session, expect_answer};
use crate::quantity::parse_ms;
use crate::visible::one_line;
use crate::{encoding, shell};

mod text;

const HELP: &str = "\
The broker sends each message of the queue to the URL as a signed POST request, and
acks it if the status is 2xx. Otherwise the queue's retry and dead-letter settings
apply. With a tcp:// URL and no queue, the broker dials a consumer, which then logs
in and subscribes. The broker's push.allow setting must permit the URL.

The signing secret is printed to stdout when a webhook is created and when its
secret is rotated. It is never shown again.

Examples:
  courant push set billing --from invoices --url https://pay.example/hook
  courant push set billing --concurrency 32 --header @headers.txt
  courant push test billing
  courant push show billing
";

/// Deliver the messages of a queue to a webhook
#[derive(Subcommand)]
#[command(after_help = HELP)]
pub(crate) enum Push {
    Set(Box<Set>),
    /// List the push subscriptions and their states
    #[command(name = "ls", visible_alias = "list")]
    List(ListFlags),
    /// Show the options of a push subscription and its latest responses
    Show(Named),
    /// Send a test request. The command fails unless the status is 2xx
    Test(Named),
    /// Replace the signing secret. The previous one also signs for 24 hours
    Rotate(Named),
    /// Pause a push subscription. Its messages stay in the queue
    Pause(Named),
    /// Resume a paused push subscription
    Resume(Named),
    /// Delete a push subscription. Its messages stay in the queue
    #[command(name = "rm", visible_alias = "delete")]
    Remove(Named),
}

#[derive(Debug, Args)]
pub(crate) struct Named {
    /// Name of the push subscription
    #[arg(value_parser = parse_name_of("push"))]
    name: String,

    #[command(flatten)]
    common: CommonFlags,
}

/// Create a push subscription, or change the specified options of an existing one
#[derive(Args)]
#[command(after_help = HELP)]
// In all other commands, `--url` is an alias of `--addr`.
#[command(mut_arg("addr", |addr| addr.visible_alias(Resettable::Reset)))]
pub(crate) struct Set {
    /// Name of the push subscription
    #[arg(value_parser = parse_name_of("push"))]
    name: String,

    /// Queue to consume
    #[arg(long, value_name = "QUEUE", value_parser = Destination::parse_queue)]
    from: Option<Destination>,

    /// URL of the webhook, or a tcp URL with the host and port of a consumer
    #[arg(long)]
    url: Option<String>,

    /// Maximum number of concurrent requests. A new subscription defaults to 8
    #[arg(long, value_name = "N")]
    concurrency: Option<u32>,

    /// Timeout of a request. A new subscription defaults to 30s
    #[arg(long, value_name = "DURATION", value_parser = parse_ms)]
    timeout: Option<u64>,

    /// Maximum number of requests per second, or 0 for no limit
    #[arg(long, value_name = "N")]
    rate: Option<u32>,

    /// Header for every request, or @FILE with one per line. These replace all earlier headers
    #[arg(short = 'H', long = "header", value_name = "NAME: VALUE")]
    headers: Vec<String>,

    /// Remove all headers
    #[arg(long, conflicts_with = "headers")]
    no_headers: bool,

    /// Content type of messages that have none. An empty value removes it
    #[arg(long, value_name = "TYPE")]
    content_type: Option<String>,

    /// How to send the headers of a message. A new subscription defaults to separate
    #[arg(long, value_name = "FORM", value_parser = ["separate", "json", "none"])]
    message_headers: Option<String>,

    /// Leave the subscription paused
    #[arg(long)]
    paused: bool,

    /// Local user whose permissions apply, instead of yours. This requires the role admin
    #[arg(long, value_name = "USER")]
    owner: Option<String>,

    #[command(flatten)]
    common: CommonFlags,
}

impl Push {
    /// Runs the subcommand.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        match self.dispatch().await {
            Err(error) if is_unsupported(&error) => bail!(
                "the broker does not support push subscriptions. Upgrade it or, in a cluster, all \
                 of its nodes"
            ),
            result => result,
        }
    }

    async fn dispatch(self) -> anyhow::Result<()> {
        match self {
            Self::Set(set) => set.run().await,
            Self::List(ListFlags { json, endpoint }) => {
                let pushes = all(&open(&endpoint).await?).await?;
                if json {
                    pushes.iter().try_for_each(print_json)
                } else {
                    print(&text::list(&pushes))
                }
            }
            Self::Show(named) => {
                let push = object(named.ask(|name| Request::ShowPush { name }).await?)?;
                print_either(named.common.json, &push, &text::details(&push))
            }
            Self::Test(named) => named.test().await,
            Self::Rotate(named) => {
                let push = object(named.ask(|name| Request::RotatePush { name }).await?)?;
                let note = "The previous secret also signs requests for 24 hours.";
                report(&push, named.common.json, "rotated", note)
            }
            Self::Pause(named) => named.set_paused(true, "paused").await,
            Self::Resume(named) => named.set_paused(false, "resumed").await,
            Self::Remove(named) => {
                named.ask(|name| Request::DeletePush { name }).await?;
                print_done(named.common.json, &[("deleted", &word(&named.name))])
            }
        }
    }
}

impl Set {
    async fn run(self) -> anyhow::Result<()> {
        let mut new = NewPush::new(self.name);
        (new.from, new.url) = (self.from.as_ref().map(Destination::target), self.url);
        (new.concurrency, new.timeout_ms, new.rate) = (self.concurrency, self.timeout, self.rate);
        (new.content_type, new.message_headers) = (self.content_type, self.message_headers);
        new.paused = self.paused.then_some(true);
        if self.no_headers || !self.headers.is_empty() {
            new.headers = Some(read_headers(&self.headers)?);
        }
        let session = open(&self.common.endpoint).await?;
        let push =
            object(session.admin(with_owner(self.owner, Request::SetPush(Box::new(new)))).await?)?;
        let note = "The endpoint uses it to verify the signature of each request.";
        report(&push, self.common.json, "set", note)?;
        if !self.common.json && push.from.is_some() && push.secret.is_none() {
            let rotate = format!("courant push rotate {}", shell::word(&word(&push.name)));
            let _ = writeln!(
                std::io::stderr(),
                "The secret is unchanged, and is not shown again. To get a new one, run: \
                 {rotate}{}",
                session.flags
            );
        }
        Ok(())
    }
}

impl Named {
    async fn ask(&self, request: impl FnOnce(String) -> Request) -> anyhow::Result<Answer> {
        open(&self.common.endpoint).await?.admin(request(self.name.clone())).await
    }

    async fn set_paused(self, is_paused: bool, done: &str) -> anyhow::Result<()> {
        let request = |name: String| {
            let mut new = NewPush::new(name);
            new.paused = Some(is_paused);
            Request::SetPush(Box::new(new))
        };
        report(&object(self.ask(request).await?)?, self.common.json, done, "")
    }

    async fn test(self) -> anyhow::Result<()> {
        let answer = self.ask(|name| Request::TestPush { name }).await?;
        let response = expect_answer!(PushResponse, answer)?;
        print_either(self.common.json, &response, &format!("{}\n", text::response(&response)))?;
        if response.outcome != "delivered" {
            bail!("the endpoint of {} did not accept the test request", word(&self.name));
        }
        Ok(())
    }
}

/// Makes `owner` the owner of what a request sets, if it is given.
pub(super) fn with_owner(owner: Option<String>, request: Request) -> Request {
    owner
        .into_iter()
        .fold(request, |request, owner| Request::WithOwner { owner, request: request.into() })
}

/// Returns true for the error of a broker that is older than push subscriptions.
pub(super) fn is_unsupported(error: &anyhow::Error) -> bool {
    let is_bad_option = |refused: &Refused| refused.number() == Refusal::BadOption.number();
    error.downcast_ref::<Refused>().is_some_and(is_bad_option)
        && error.to_string().contains("unknown variant")
}

async fn open(endpoint: &Endpoint) -> anyhow::Result<Session> {
    Session::open(endpoint, "courant push").await
}

/// Returns all push subscriptions that the user may see.
pub(super) async fn all(session: &Session) -> anyhow::Result<Vec<model::Push>> {
    let page = |answer| expect_answer!(Pushes, answer);
    session.all(|after| Request::ListPushes { after, count: None }, page).await
}

/// Returns a name in the form that the commands print and accept.
pub(super) fn word(name: &str) -> String {
    format!("push:{}", Escaped(name))
}

fn object(answer: Answer) -> anyhow::Result<model::Push> {
    Ok(*expect_answer!(Push, answer)?)
}

/// Prints the result of a change. Only a secret goes to stdout, so that a script can capture it.
fn report(push: &model::Push, json: bool, done: &str, note: &str) -> anyhow::Result<()> {
    if json {
        return print_json(push);
    }
    let done = one_line(&format!("{done} {}", word(&push.name)));
    let Some(secret) = &push.secret else {
        let _ = writeln!(std::io::stderr(), "{done}");
        return Ok(());
    };
    let _ = writeln!(std::io::stderr(), "{done}\nThis secret is shown only once. {note}");
    print(&format!("{secret}\n"))
}

/// Reads the arguments of `--header`. Clap does not, because its errors would print the values.
fn read_headers(arguments: &[String]) -> anyhow::Result<BTreeMap<String, String>> {
    let mut headers = BTreeMap::new();
    for argument in arguments {
        let lines = match argument.strip_prefix('@') {
            Some(file) => {
                let failed = || format!("cannot read the headers in {}", shell::word(file));
                let bytes = std::fs::read(file).with_context(failed)?;
                let lines = encoding::text(&bytes).with_context(failed)?.lines();
                lines.filter(|line| !line.trim().is_empty()).map(str::to_owned).collect()
            }
            None => vec![argument.clone()],
        };
        for line in lines {
            let (name, value) = parse_header(&line).map_err(|why| anyhow!("--header: {why}"))?;
            if headers.insert(name.to_ascii_lowercase(), value).is_some() {
                bail!("--header: a name is given twice. Join its values with a comma");
            }
        }
    }
    Ok(headers)
}
