//! Tips for the commands and flags that users know from other programs.

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use courant::Policy;

const VERSION: &str = "to print the version, run 'courant --version'";

/// Words that are not commands, each with its tip.
const COMMANDS: [(&[&str], &str); 8] = [
    (&["start", "run", "server", "up"], "to start a broker, run 'courant serve'"),
    (
        &["stop", "shutdown", "down"],
        "to stop a broker, press Ctrl-C in its terminal or send it SIGTERM",
    ),
    (&["send", "produce", "enqueue"], "to publish a message, run 'courant pub QUEUE MESSAGE'"),
    (&["consume", "receive", "listen"], "to consume messages, run 'courant sub QUEUE'"),
    (&["create", "new"], "to create a queue, run 'courant declare QUEUE'"),
    (&["queue", "queues"], "to list the queues, run 'courant ls queues'"),
    (
        &["dashboard", "ui"],
        "the dashboard is on the broker's HTTP port, by default at http://localhost:7531/",
    ),
    (&["version"], VERSION),
];

/// Flags that a command lacks, a flag that it has instead, and the tip. The first match applies.
const FLAGS: [(&[&str], &str, &str); 6] = [
    (
        &["--port", "-p"],
        "native-address",
        "each protocol has its own address. Use '--native 127.0.0.1:PORT' for the courant \
         commands and the SDKs, or '--http', '--amqp' or '--mqtt'",
    ),
    (&["--host", "--bind"], "listen", "to set the host of all listeners, use '--listen HOST'"),
    (&["--port", "-p", "--host"], "addr", "to name the broker, use '--addr HOST:PORT'"),
    (
        &["--port", "-p"],
        "free-ports",
        "the demo avoids the ports that are taken. See '--free-ports'",
    ),
    (&["-c", "-f", "*.toml"], "config", "to read a configuration file, use '--config FILE'"),
    (
        &["--transient", "--durable"],
        "max-length",
        "a queue's durability cannot change. It is durable unless it was declared with \
         '--transient'",
    ),
];

/// The tip for a queue setting that is written as a flag of `policy set`.
const SETTING_AS_FLAG: &str = "write a policy's settings as SETTING=VALUE, as in 'max-length=1000'";

/// The tip for a flag before any command.
const WITHOUT_COMMAND: &str = "options follow the command. To start a broker, see \
                               'courant serve -h'. To connect to one, use '--addr HOST:PORT'";

/// Replaces the parser's suggestions, which go by spelling, if the mistake is a known one.
pub(super) fn add(error: &mut clap::Error, command: &Command) {
    let Some(tip) = find(error, command) else { return };
    error.remove(ContextKind::SuggestedSubcommand);
    error.remove(ContextKind::SuggestedArg);
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
}

fn find(error: &clap::Error, command: &Command) -> Option<&'static str> {
    let has = |flag| command.get_arguments().any(|arg| arg.get_long() == Some(flag));
    match error.kind() {
        ErrorKind::InvalidSubcommand if command.find_subcommand("serve").is_some() => {
            let word = error.get(ContextKind::InvalidSubcommand)?.to_string();
            COMMANDS.iter().find(|(words, _)| words.contains(&&*word)).map(|(_, tip)| *tip)
        }
        ErrorKind::UnknownArgument if command.find_subcommand("serve").is_some() => {
            let flag = error.get(ContextKind::InvalidArg)?.to_string();
            if flag == "-v" {
                return Some(VERSION);
            }
            // A misspelled `--help` or `--version` keeps the parser's suggestion.
            let is_known = FLAGS.iter().any(|(flags, ..)| is_among(flags, &flag));
            (is_known || error.get(ContextKind::SuggestedArg).is_none()).then_some(WITHOUT_COMMAND)
        }
        ErrorKind::UnknownArgument => {
            let flag = error.get(ContextKind::InvalidArg)?.to_string();
            let setting = flag.trim_start_matches('-').replace('-', "_");
            if has("apply-to") && Policy::find(&setting).is_some() {
                return Some(SETTING_AS_FLAG);
            }
            let mut rows = FLAGS.iter();
            rows.find(|(flags, own, _)| is_among(flags, &flag) && has(own)).map(|row| row.2)
        }
        _ => None,
    }
}

/// Returns true if `word` is one of `words`, in which `*` at the start stands for any text.
fn is_among(words: &[&str], word: &str) -> bool {
    words.iter().any(|it| it.strip_prefix('*').map_or(*it == word, |end| word.ends_with(end)))
}
