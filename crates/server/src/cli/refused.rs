//! Formats a broker error for users: its number, name, message and suggested fix.
//!
//! The broker words its errors for all protocols. This module rewords them in terms of `courant`
//! commands and flags.

use courant_client::Refusal;
use courant_wire::text::DestinationKind;

use crate::cli::destination::{Destination, KINDS};
use crate::cli::endpoint::Endpoint;
use crate::cli::session::Session;
use crate::shell;

/// The commands that need an object to exist, and for which creating it is a likely fix.
const DECLARE_HELPS: &[&str] =
    &["pub", "sub", "get", "bind", "declare", "schedule", "push", "mv", "apply", "import"];

/// The texts that follow an unquoted name in the broker's messages.
const AFTER_NAME: &[&str] = &[
    " does not exist;",
    " does not retain ",
    " is full;",
    " is not empty;",
    " is exclusive to ",
    " has consumers;",
    " has bindings;",
    " already exists;",
];

/// The broker's references to the options of a push subscription, and their command-line forms.
const PUSH_FLAGS: &[(&str, &str)] = &[
    ("with the option from", "with --from"),
    ("specify a URL", "specify --url"),
    (": from does not apply", ": --from does not apply"),
    (": concurrency does not apply", ": --concurrency does not apply"),
    (": rate does not apply", ": --rate does not apply"),
    (": headers does not apply", ": --header does not apply"),
    ("headers again, or remove them", "headers again with --header, or pass --no-headers"),
];

/// An error that the broker returned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("error {} {}: {}", refusal.number, refusal.name, self.sentence())]
pub(crate) struct Refused {
    pub(super) refusal: Refusal,
    /// The name of the failed command, such as `purge`, if it is known.
    command: String,
    /// The flags to append to a suggested command.
    flags: String,
    /// An existing object that the user may have meant.
    pub(super) similar: Option<Box<Destination>>,
}

impl Refused {
    /// Returns an error without the context of a command.
    pub(crate) fn of(refusal: Refusal) -> Self {
        Self { refusal, command: String::new(), flags: String::new(), similar: None }
    }

    /// Returns the error of a request in a session.
    pub(crate) fn in_session(refusal: Refusal, session: &Session) -> Self {
        Self { command: session.command.clone(), flags: session.flags.clone(), ..Self::of(refusal) }
    }

    /// Returns the error of a login, with the flags that fix it.
    pub(crate) fn at_login(refusal: Refusal, endpoint: &Endpoint) -> Self {
        let sentence = match refusal.name.as_str() {
            "not-allowed" => format!(
                "{} has no role in namespace {:?}. Choose another namespace with --namespace or \
                 COURANT_NAMESPACE, or give the user a role in this one",
                endpoint.who(),
                endpoint.namespace()
            ),
            "no-leader" => format!(
                "{}\nTo see which nodes are offline, run: courant cluster status",
                refusal.sentence
            ),
            name => with_login_flags(name, &refusal.sentence),
        };
        Self::of(Refusal { sentence, ..refusal })
    }

    /// Returns the number of the error.
    pub(crate) fn number(&self) -> u16 {
        self.refusal.number
    }

    /// Returns the option that differs, if a declaration conflicts with an existing object.
    pub(crate) fn conflicting_option(&self) -> Option<&str> {
        let (_, rest) = self.refusal.sentence.rsplit_once(" with a different value for ")?;
        rest.split(';').next().filter(|_| self.refusal.name == "declared-otherwise")
    }

    /// Returns the queue, topic or exchange that does not exist, if that is the error.
    pub(crate) fn missing(&self) -> Option<Destination> {
        let kind = match self.refusal.name.as_str() {
            "no-such-queue" => DestinationKind::Queue,
            "no-such-topic" => DestinationKind::Topic,
            "no-such-exchange" => DestinationKind::Exchange,
            _ => return None,
        };
        let (_, command) = self.refusal.sentence.split_once("; declare it first: DECLARE ")?;
        Some(Destination { kind, name: command.split_once(':')?.1.to_owned() })
    }

    fn describe_missing(&self, missing: &Destination) -> String {
        let (kind, flags, command) = (missing.kind.name(), &self.flags, self.command.as_str());
        let mut wrong = format!("{kind} \"{}\" does not exist", missing.name);
        if command == "explain" && missing.kind == DestinationKind::Queue {
            if missing.name == "udp" {
                wrong.push_str(", and no UDP listener is configured in this namespace");
            } else if missing.name.starts_with("outbox/") {
                wrong.push_str(", and no such outbox is configured in this namespace");
            }
        }
        let has_flag = matches!(command, "pub" | "sub") && kind != "exchange";
        let flag = if has_flag { ", or add --declare" } else { "" };
        let declare =
            format!("declare it first: courant declare {}{flags}{flag}", shell::word(missing));
        match (self.similar.as_ref().map(shell::word), DECLARE_HELPS.contains(&command)) {
            (Some(similar), true) => format!("{wrong}. Did you mean {similar}? If not, {declare}"),
            (Some(similar), false) => format!("{wrong}. Did you mean {similar}?"),
            (None, true) => format!("{wrong}; {declare}"),
            (None, false) => {
                format!("{wrong}. To list the {kind}s, run: courant ls {kind}s{flags}")
            }
        }
    }

    /// Names the command in a denial, where the broker can name only the permission.
    fn describe_denial(&self) -> Option<String> {
        let (command, sentence) = (self.command.as_str(), &self.refusal.sentence);
        if matches!(command, "" | "pub" | "sub" | "get") {
            return None;
        }
        let actions = ["consume from ", "access the messages of ", "configure ", "inspect "];
        let rest = sentence.strip_prefix("cannot ")?;
        let rest = actions.iter().find_map(|action| rest.strip_prefix(action))?;
        Some(format!("cannot run \"courant {command}\" on {rest}"))
    }

    /// Rewords an error of `courant push`, where options are flags.
    fn describe_push(&self) -> String {
        let sentence = &self.refusal.sentence;
        let unknown = sentence.strip_prefix("push subscription ");
        if let Some((name, _)) = unknown.and_then(|it| it.rsplit_once(" does not exist;")) {
            return format!(
                "push subscription \"{name}\" does not exist. To list the subscriptions, run: \
                 courant push ls{}",
                self.flags
            );
        }
        let replace = |text: String, (option, flag): &(&str, &str)| text.replace(option, flag);
        PUSH_FLAGS.iter().fold(sentence.clone(), replace)
    }

    fn sentence(&self) -> String {
        if let Some(missing) = self.missing() {
            return self.describe_missing(&missing);
        }
        let sentence = &self.refusal.sentence;
        match self.refusal.name.as_str() {
            "not-allowed" => self.describe_denial().unwrap_or_else(|| sentence.clone()),
            "no-such-push" | "bad-push" if self.command == "push" => self.describe_push(),
            "no-such-subscriber" => match sentence.split_once("; declare it first: ") {
                Some((wrong, _)) if self.command == "delete" => wrong.to_owned(),
                Some((wrong, _)) => format!(
                    "{wrong}; declare it first: courant declare subscriber TOPIC NAME{}",
                    self.flags
                ),
                None => sentence.clone(),
            },
            _ => with_quoted_name(sentence)
                .unwrap_or_else(|| sentence.clone())
                .replace(" without if_empty", " without --if-empty")
                .replace(" without if_unused", " without --if-unused"),
        }
    }
}

/// Replaces the advice in the message of the login error `name` with the flags that fix it. The
/// messages of other errors are returned unchanged.
pub(crate) fn with_login_flags(name: &str, sentence: &str) -> String {
    let fix = match name {
        "credentials-required" => {
            "Pass --user (or set COURANT_USER) and set COURANT_PASSWORD, or set COURANT_TOKEN"
        }
        "tls-required" => {
            "Pass --tls, or --ca FILE if the broker's certificate is from a private CA"
        }
        _ => return sentence.to_owned(),
    };
    format!("{}. {fix}", sentence.split(';').next().unwrap_or_default())
}

/// Quotes the name in a message such as `queue full is full; ...`.
fn with_quoted_name(sentence: &str) -> Option<String> {
    let (kind, rest) = sentence.split_once(' ')?;
    if !(KINDS.contains(&kind) || kind == "schedule") || rest.starts_with('"') {
        return None;
    }
    let end = AFTER_NAME.iter().filter_map(|after| rest.rfind(after)).max()?;
    let (name, rest) = rest.split_at(end);
    Some(format!("{kind} \"{name}\"{rest}"))
}

#[cfg(test)]
mod tests {
    use courant_client::Retry;

    use super::*;

    fn shown(command: &str, name: &str, sentence: &str) -> String {
        let (name, sentence) = (name.to_owned(), sentence.to_owned());
        let refusal = Refusal { number: 1, name, sentence, retry: Retry::Changed };
        Refused { command: command.to_owned(), ..Refused::of(refusal) }.sentence()
    }

    #[test]
    fn the_fix_for_a_missing_queue_depends_on_the_command() {
        let sentence = "queue a b does not exist; declare it first: DECLARE queue:a b";
        let of = |command| shown(command, "no-such-queue", sentence);
        let declare = "queue \"a b\" does not exist; declare it first: courant declare queue:a%20b";
        assert_eq!(of("get"), declare);
        assert_eq!(of("pub"), format!("{declare}, or add --declare"));
        assert!(of("delete").ends_with("run: courant ls queues"));
    }

    #[test]
    fn explain_also_names_the_missing_outbox_or_listener() {
        let of = |command, name| {
            let sentence = format!("queue {name} does not exist; declare it first: DECLARE queue:");
            shown(command, "no-such-queue", &(sentence + name))
        };
        assert!(of("explain", "udp").contains("no UDP listener is configured in this namespace"));
        assert!(of("explain", "outbox/a").contains("no such outbox is configured"));
        assert!(!(of("explain", "udp2") + &of("purge", "udp")).contains("configured"));
    }

    #[test]
    fn names_are_quoted_and_other_messages_are_unchanged() {
        let full = shown("pub", "queue-full", "queue full is full; wait");
        assert_eq!(full, "queue \"full\" is full; wait");
        assert_eq!(shown("pub", "log-poisoned", "the log is closed"), "the log is closed");
    }
}
