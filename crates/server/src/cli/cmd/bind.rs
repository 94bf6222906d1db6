//! `courant bind` and `courant unbind`: add and remove the bindings of an exchange or topic.

use clap::{Args, ValueEnum};
use courant_wire::text::{HeaderForm, Line};

use crate::cli::binding_key;
use crate::cli::cmd::header::parse_header;
use crate::cli::cmd::print_done;
use crate::cli::destination::Destination;
use crate::cli::endpoint::CommonFlags;
use crate::cli::session::Session;

const HELP: &str = "\
The options of a binding depend on the type of the exchange:
  direct   --key, which must equal the routing key
  topic    --key, a pattern for the routing key. Dots separate words. * matches
           one word, # matches any number, and a final > matches one or more
  headers  --match and the headers that a message must have
  hash     --weight
  fanout   None. A topic is a fanout exchange

To remove a binding, run unbind with the same arguments as bind.

Examples:
  courant bind logs errors -k 'app.*.error'
  courant bind topic:events archive
  courant bind jobs large --match all --header type=video --header-int parts=2
";

/// Bind a queue or exchange to an exchange or topic
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Bind {
    /// Exchange name or topic:NAME that the messages come from
    #[arg(value_parser = Destination::parse_source)]
    source: Destination,

    /// Queue name or exchange:NAME that receives them
    #[arg(value_parser = Destination::parse_target)]
    target: Destination,

    /// Binding key, which is a pattern for a topic exchange
    #[arg(visible_alias = "routing-key")]
    #[arg(short, long, conflicts_with_all = ["weight", "filter"], allow_hyphen_values = true)]
    key: Option<String>,

    /// Relative share of a hash exchange's messages, from 1 to 1000 [default: 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1000))]
    #[arg(conflicts_with = "filter")]
    weight: Option<u16>,

    #[command(flatten)]
    filter: Filter,

    #[command(flatten)]
    common: CommonFlags,
}

/// The filter of a binding of a headers exchange.
#[derive(Debug, Args)]
#[group(id = "filter", multiple = true)]
struct Filter {
    /// Whether any or all headers must match. Only the -with-x modes compare x- headers
    #[arg(long = "match", value_name = "MODE", value_enum)]
    mode: Option<Mode>,

    /// Match a text header, as 'NAME: VALUE' or NAME=VALUE. Can be repeated
    #[arg(short = 'H', long = "header", value_name = "HEADER", value_parser = parse_header)]
    texts: Vec<Pair>,

    /// Match an integer header
    #[arg(long = "header-int", value_name = "NAME=N", value_parser = parse_int)]
    ints: Vec<Pair>,

    /// Match a Boolean header
    #[arg(long = "header-bool", value_name = "NAME=yes|no", value_parser = parse_bool)]
    bools: Vec<Pair>,

    /// Match a header with any value
    #[arg(long = "header-present", value_name = "NAME", value_parser = parse_present)]
    present: Vec<Pair>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Mode {
    Any,
    All,
    AnyWithX,
    AllWithX,
}

/// A header: name and value.
type Pair = (String, String);

fn parse_int(typed: &str) -> Result<Pair, String> {
    let wrong = || "expected NAME=INTEGER".to_owned();
    let (name, value) = parse_header(typed).map_err(|_| wrong())?;
    let number: i64 = value.parse().map_err(|_| wrong())?;
    Ok((name, number.to_string()))
}

fn parse_bool(typed: &str) -> Result<Pair, String> {
    let pair = parse_header(typed).ok().filter(|(_, value)| matches!(value.as_str(), "yes" | "no"));
    pair.ok_or_else(|| "expected NAME=yes or NAME=no".to_owned())
}

fn parse_present(typed: &str) -> Result<Pair, String> {
    if typed.is_empty() || typed.contains('=') {
        return Err("expected a header name without a value".to_owned());
    }
    Ok((typed.to_owned(), String::new()))
}

impl Bind {
    /// Creates or else removes the binding.
    pub(crate) async fn run(self, is_bind: bool) -> anyhow::Result<()> {
        let (command, verb, done, link) = if is_bind {
            ("courant bind", "BIND", "bound", "to")
        } else {
            ("courant unbind", "UNBIND", "unbound", "from")
        };
        let write = |out: &mut Vec<u8>| self.write(out, verb.as_bytes());
        let session = Session::open(&self.common.endpoint, command).await?;
        session.ask(write).await?;
        if is_bind {
            binding_key::check_at(&session, &self.source, self.key.as_deref()).await;
        }
        let (source, target) = (self.source.to_string(), self.target.to_string());
        print_done(self.common.json, &[(done, source.as_str()), (link, target.as_str())])
    }

    fn write(&self, out: &mut Vec<u8>, verb: &[u8]) {
        let mut line = Line::new(out, verb)
            .destination(self.source.kind, self.source.name.as_bytes())
            .destination(self.target.kind, self.target.name.as_bytes());
        if let Some(key) = &self.key {
            line = line.text("key", key.as_bytes());
        }
        if let Some(weight) = self.weight {
            line = line.number("weight", u64::from(weight));
        }
        let Filter { mode, texts, ints, bools, present } = &self.filter;
        if let Some(mode) = mode.and_then(|mode| mode.to_possible_value()) {
            line = line.token("match", mode.get_name().as_bytes());
        }
        let headers = [
            (HeaderForm::Text, texts),
            (HeaderForm::Int, ints),
            (HeaderForm::Bool, bools),
            (HeaderForm::Null, present),
        ];
        for (form, pairs) in headers {
            for (name, value) in pairs {
                line = line.typed_header(form, name.as_bytes(), value.as_bytes());
            }
        }
        line.end();
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::cli::cmd::{Cli, Command};

    fn parse(words: &str) -> Result<String, i32> {
        let words = ["courant", "bind"].into_iter().chain(words.split(' '));
        let cli = Cli::try_parse_from(words).map_err(|error| error.exit_code())?;
        let Command::Bind(bind) = cli.command else {
            panic!("no bind");
        };
        let mut out = Vec::new();
        bind.write(&mut out, b"BIND");
        Ok(String::from_utf8(out).unwrap())
    }

    #[test]
    fn options_become_a_command() {
        for (words, command) in [
            ("topic:t queue:q", "BIND topic:t queue:q\n"),
            ("exchange:x queue:q --key a.*", "BIND exchange:x queue:q key:a.*\n"),
            ("exchange:x exchange:y --weight 7", "BIND exchange:x exchange:y weight:7\n"),
            (
                "exchange:x queue:q --match any --header k=v --header-int n=-05 --header-bool b=no \
                 --header-present x-p",
                "BIND exchange:x queue:q match:any h:k=v hi:n=-5 hb:b=no hn:x-p=\n",
            ),
        ] {
            assert_eq!(parse(words).as_deref(), Ok(command));
        }
    }

    #[test]
    fn what_excludes_each_other_is_wrong_usage() {
        for words in [
            "exchange:x",
            "queue:x queue:q",
            "exchange:x topic:t",
            "exchange:x queue:q --key a --weight 1",
            "exchange:x queue:q --key a --header b=c",
            "exchange:x queue:q --weight 1 --match all",
            "exchange:x queue:q --weight 0",
            "exchange:x queue:q --header-int n=x",
            "exchange:x queue:q --header-bool n=true",
            "exchange:x queue:q --header-present n=x",
        ] {
            assert_eq!(parse(words), Err(2), "{words}");
        }
    }
}
