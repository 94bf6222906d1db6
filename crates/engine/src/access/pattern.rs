//! The name patterns of grants: parsing, matching, and comparison with topic binding keys.

use super::Operation;
use super::expression::{self, Expression};
use crate::exchange::{ALL_TOPICS, Step};
use crate::internal;
use crate::name::{Name, NameError};
use std::fmt;

/// The wildcard for any text within a segment of a [`Pattern`]. No name contains this character.
pub(super) const TEXT: &str = "\0";
/// The segment of a [`Pattern`] that matches zero or more segments.
const SEGMENTS: &str = "\u{1}";

/// A compiled pattern that selects the names to which a grant applies.
///
/// Segments are separated by `.`. The segment `#` matches zero or more segments, and within a
/// segment `*` matches any text without a dot. A pattern that starts with a wildcard does not match
/// names that start with `$`, except for `#` alone, which matches every name.
/// [`Principal::of_client`](super::Principal::of_client) replaces `%u` with the user name and `%c`
/// with the client ID.
///
/// The prefix `$queue:` or `$exchange:` limits a publish permission to queues, or to exchanges and
/// topics. Only a pattern that begins with `$mqtt/` permits more than inspecting the broker's
/// [internal queues](crate::internal).
///
/// After `$regex:`, the rest is a regular expression that is searched for in the name. It does not
/// match names that start with `$`, or the routing keys of `amq.topic`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern {
    /// In a run of wildcards, the single-segment ones come first, followed by at most one `#`.
    segments: Box<[Box<str>]>,
    /// The only type of destination that the pattern applies to.
    scope: Option<Scope>,
    /// If this is set, there are no segments.
    expression: Option<Expression>,
}

/// A type of destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Queue,
    Exchange,
    /// A topic, which is a routing key on `amq.topic`.
    Key,
}

impl Scope {
    fn prefix(self) -> &'static str {
        match self {
            Self::Queue => "$queue:",
            Self::Exchange | Self::Key => "$exchange:",
        }
    }

    fn split(text: &str) -> (Option<Self>, &str) {
        let strip = |it: Self| Some((Some(it), text.strip_prefix(it.prefix())?));
        strip(Self::Queue).or_else(|| strip(Self::Exchange)).unwrap_or((None, text))
    }
}

impl Pattern {
    /// Returns the pattern that matches every name.
    pub fn every() -> Self {
        Self { segments: Box::from([Box::from(SEGMENTS)]), scope: None, expression: None }
    }

    /// Returns the pattern that matches the broker's internal queues.
    pub(super) fn internal() -> Self {
        let segments = Box::from([format!("{}{TEXT}", internal::PREFIX).into(), SEGMENTS.into()]);
        Self { segments, scope: None, expression: None }
    }

    /// Parses a pattern. It has the same length limit and allowed characters as a name, unless it
    /// is a valid regular expression. See also [`Self::regex_error`].
    pub fn new(text: &str) -> Result<Self, NameError> {
        let (scope, text) = Scope::split(text);
        if let Some(Ok(expression)) = Expression::parse(text) {
            return Ok(Self { segments: Box::default(), scope, expression: Some(expression) });
        }
        let mut segments: Vec<Box<str>> = Vec::new();
        for segment in Name::check(text.as_bytes())?.split('.') {
            let ends_run = segments.last().is_some_and(|last| &**last == SEGMENTS);
            match segment {
                "#" if ends_run => {}
                "#" => segments.push(Box::from(SEGMENTS)),
                _ if !segment.is_empty() && segment.bytes().all(|byte| byte == b'*') => {
                    segments.insert(segments.len() - usize::from(ends_run), Box::from(TEXT));
                }
                _ => segments.push(segment.replace('*', TEXT).into()),
            }
        }
        Ok(Self { segments: segments.into(), scope, expression: None })
    }

    /// Returns the error in a `$regex:` pattern. [`Self::new`] takes such a pattern literally, so
    /// it matches no queue or exchange.
    pub fn regex_error(text: &str) -> Option<String> {
        Expression::parse(Scope::split(text).1)?.err()
    }

    /// Converts a regular expression of PCRE, which `RabbitMQ` uses, to the syntax of `$regex:`.
    pub fn regex_from_pcre(pcre: &str) -> String {
        expression::from_pcre(pcre)
    }

    /// Returns true if the pattern applies to a type of destination.
    pub(super) fn has_scope(&self, scope: Scope) -> bool {
        match scope {
            Scope::Key => self.expression.is_none() && self.scope != Some(Scope::Queue),
            _ => self.scope.is_none_or(|only| only == scope),
        }
    }

    /// Returns true for a wildcard pattern without a prefix.
    pub(super) fn is_plain(&self) -> bool {
        self.scope.is_none() && self.expression.is_none()
    }

    /// Returns true if the pattern contains `%u` or `%c`.
    pub(super) fn has_blank(&self) -> bool {
        self.segments.iter().any(|segment| segment.contains("%u") || segment.contains("%c"))
    }

    /// Returns true if a segment contains this text.
    pub(super) fn has_text(&self, text: &str) -> bool {
        self.segments.iter().any(|segment| segment.contains(text))
    }

    /// Replaces a text with a name. Returns `None` if that could lead into the broker's own names,
    /// or contains `%u` or `%c`.
    pub(super) fn replace(&self, text: &str, name: &str) -> Option<Self> {
        let replaced = self.segments.join(".").replace(text, name);
        let new = Self { segments: replaced.split('.').map(Box::from).collect(), ..self.clone() };
        let is_reserved = name.starts_with('$') || name.split('.').next() == Some("amq");
        (!is_reserved && !new.has_blank() && !new.matches(ALL_TOPICS)).then_some(new)
    }

    /// Returns the text of a filled pattern, or `None` if that text would match more, because a
    /// substituted value has a wildcard, `%u` or `%c`.
    pub fn exact_text(&self) -> Option<String> {
        let is_exact = |text: &str| !self.has_blank() && Self::new(text).as_ref() == Ok(self);
        // An expression is never filled, and takes long to compile.
        Some(self.to_string()).filter(|it| self.expression.is_some() || is_exact(it))
    }

    /// Substitutes `%u` and `%c`. Each value stays within one segment, whatever it contains.
    /// Returns `None` if a value cannot be used that way, in which case nothing matches.
    pub(super) fn fill(&self, user: &str, client_id: &str) -> Option<Self> {
        let mut segments = Vec::with_capacity(self.segments.len());
        for segment in &self.segments {
            let (mut filled, mut rest) = (String::new(), &**segment);
            while let Some(at) = rest.find('%') {
                let (before, after) = rest.split_at(at);
                filled.push_str(before);
                let name = match after.get(..2) {
                    Some("%u") => level(user)?,
                    Some("%c") => level(client_id)?,
                    _ => "%".to_owned(),
                };
                rest = &after[if name == "%" { 1 } else { 2 }..];
                filled.push_str(&name);
            }
            filled.push_str(rest);
            // A user name or client ID must not lead into the broker's own names.
            let is_reserved = |name: &str| name.starts_with('$') || name == "amq";
            if segments.is_empty() && is_reserved(&filled) && !is_reserved(segment) {
                return None;
            }
            segments.push(filled.into());
        }
        Some(Self { segments: segments.into(), ..self.clone() })
    }

    /// Returns true if the pattern matches every name, of queues and exchanges alike.
    pub fn is_every(&self) -> bool {
        self.scope.is_none() && self.has_every_name()
    }

    pub(super) fn has_every_name(&self) -> bool {
        matches!(&*self.segments, [only] if &**only == SEGMENTS)
    }

    /// Returns true if a grant with this pattern applies to an operation on a name.
    pub(super) fn applies(&self, operation: Operation, name: &str) -> bool {
        if self.scope.is_some() && operation != Operation::Publish {
            return false;
        }
        if name.starts_with(internal::RECEIPTS) {
            return false;
        }
        if internal::is_internal(name) && operation != Operation::Inspect {
            let is_named = self.segments.first().is_some_and(|it| internal::is_internal(it));
            // A forged will or session record would act with another user's permissions.
            if !is_named || operation == Operation::Publish && internal::holds_records(name) {
                return false;
            }
        }
        // A permission on `amq.topic` covers every topic, so a pattern such as `*.*` must not match
        // it by chance.
        if name == ALL_TOPICS && operation != Operation::Inspect && self.begins_with_wildcard() {
            return self.has_every_name();
        }
        self.matches(name)
    }

    /// Returns true if `name` matches. Wildcards cost at most the product of the two lengths.
    pub fn matches(&self, name: &str) -> bool {
        if let Some(expression) = &self.expression {
            return expression.matches(name);
        }
        if self.has_every_name() {
            return true;
        }
        if name.starts_with('$') && self.begins_with_wildcard() {
            return false;
        }
        // On a mismatch, the last `#` consumes one more segment. Earlier ones need no retry,
        // because the segments between them matched as early as possible.
        let (mut wanted, mut given) = (0, Some(name));
        let mut retry: Option<(usize, Option<&str>)> = None;
        loop {
            match (self.segments.get(wanted), given) {
                (Some(segment), _) if &**segment == SEGMENTS => {
                    wanted += 1;
                    retry = Some((wanted, given));
                    continue;
                }
                (Some(segment), Some(rest)) => {
                    let (first, rest) = split_first(rest);
                    if segment_matches(segment.as_bytes(), first.as_bytes()) {
                        (wanted, given) = (wanted + 1, rest);
                        continue;
                    }
                }
                (None, None) => return true,
                (Some(_), None) | (None, Some(_)) => {}
            }
            let Some((after, Some(from))) = retry else { return false };
            let (_, rest) = split_first(from);
            retry = Some((after, rest));
            (wanted, given) = (after, rest);
        }
    }

    /// Returns a binding key for the topics that match both the pattern and `key`, which may have
    /// `#` only at its end. The result can match more of `key`, because a key cannot express `a*`.
    pub(super) fn narrow(&self, key: &str) -> Option<String> {
        fn widen(segment: &str) -> &str {
            match segment {
                SEGMENTS => "#",
                _ if segment.contains(TEXT) || matches!(segment, "#" | ">") => "*",
                _ => segment,
            }
        }
        let (mut own, mut given) = (self.segments.iter().map(|it| &**it), key.split('.'));
        let mut both = Vec::new();
        loop {
            match (own.next(), given.next()) {
                (None, None | Some("#")) => break,
                (Some(it), Some("#")) => both.extend([it].into_iter().chain(&mut own).map(widen)),
                (Some(SEGMENTS), Some(level)) => {
                    both.extend([level].into_iter().chain(given));
                    break;
                }
                (Some(SEGMENTS), None) => {}
                (Some(it), Some("*")) => both.push(widen(it)),
                (Some(it), Some(level)) if segment_matches(it.as_bytes(), level.as_bytes()) => {
                    both.push(level);
                }
                _ => return None,
            }
        }
        let is_open = self.begins_with_wildcard() || !key.starts_with('$');
        Some(both.join(".")).filter(|both| !(is_open && both.starts_with('$')))
    }

    fn begins_with_wildcard(&self) -> bool {
        self.segments
            .first()
            .is_some_and(|first| first.starts_with(TEXT) || first.starts_with(SEGMENTS))
    }

    /// Returns true if the pattern matches every name that a topic binding key matches. The cost is
    /// at most the product of the two lengths.
    ///
    /// For each suffix of the pattern, shortest first, `covered` records which suffixes of the key
    /// it covers.
    pub(super) fn covers(&self, key: &[Step<'_>]) -> bool {
        if self.is_every() {
            return true;
        }
        let is_reserved = matches!(key.first(), Some(Step::Literal([b'$', ..])));
        if is_reserved && self.begins_with_wildcard() {
            return false;
        }
        // Every name has at least one segment.
        let key = if *key == [Step::Any] { &[Step::One, Step::Any] } else { key };
        let mut covered = vec![false; key.len() + 1];
        covered[key.len()] = true;
        for segment in self.segments.iter().rev() {
            let after = std::mem::replace(&mut covered, vec![false; key.len() + 1]);
            let (is_any, is_one) = (&**segment == SEGMENTS, &**segment == TEXT);
            covered[key.len()] = is_any && after[key.len()];
            for (at, step) in key.iter().enumerate().rev() {
                covered[at] = match step {
                    _ if is_any => after[at] || covered[at + 1],
                    Step::Literal(text) => {
                        after[at + 1] && segment_matches(segment.as_bytes(), text)
                    }
                    Step::One => is_one && after[at + 1],
                    // `#` is either no segment, or one segment followed by any number more.
                    Step::Any => is_one && covered[at + 1] && after[at],
                };
            }
        }
        covered[0]
    }
}

/// Encodes a name as a single segment. As in MQTT topics, `.` is stored as `/`. Returns `None` if
/// the name is empty or contains a control character or `/`, which would end the MQTT level.
fn level(name: &str) -> Option<String> {
    let is_level = !name.is_empty() && !name.contains('/') && !name.contains(char::is_control);
    is_level.then(|| name.replace('.', "/"))
}

/// Splits a name into its first segment and the rest, if any.
fn split_first(name: &str) -> (&str, Option<&str>) {
    name.split_once('.').map_or((name, None), |(first, rest)| (first, Some(rest)))
}

/// Returns true if one segment matches, where [`TEXT`] is any text.
pub(super) fn segment_matches(pattern: &[u8], text: &[u8]) -> bool {
    let (mut at, mut taken) = (0, 0);
    let mut retry: Option<(usize, usize)> = None;
    while taken < text.len() {
        match pattern.get(at) {
            Some(b'\0') => {
                at += 1;
                retry = Some((at, taken));
            }
            Some(byte) if *byte == text[taken] => {
                at += 1;
                taken += 1;
            }
            _ => {
                let Some((after, from)) = retry else { return false };
                retry = Some((after, from + 1));
                (at, taken) = (after, from + 1);
            }
        }
    }
    pattern[at..].iter().all(|byte| *byte == b'\0')
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.scope.map_or("", Scope::prefix))?;
        if let Some(it) = &self.expression {
            return write!(f, "{}{}", expression::PREFIX, it.as_str());
        }
        f.write_str(&self.segments.join(".").replace(TEXT, "*").replace(SEGMENTS, "#"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exchange::{ExchangeKind, Key, Table, steps};

    fn matches(pattern: &str, name: &str) -> bool {
        Pattern::new(pattern).expect("a pattern").matches(name)
    }

    #[test]
    fn patterns() {
        for (pattern, name, expected) in [
            ("#", "a.b", true),
            ("#", "$session.1", true),
            ("#.a", "$x.a", false),
            ("*", "$x", false),
            ("$q.#", "$q.1.2", true),
            ("a.*", "a.b", true),
            ("a.*", "a", false),
            ("a.#", "a", true),
            ("a.#.c", "a.c", true),
            ("a.#.c", "a.b.b.c", true),
            ("a.#.c", "a.b.b.d", false),
            ("a.#.c.#.d", "a.c.x.c.y.d", true),
            ("a.#.c.#.d", "a.x.d.c", false),
            ("#.b", "a.b.b", true),
            ("*.b", "a.b", true),
            ("a", "ab", false),
            ("#.#.#", "x", true),
            ("orders-*", "orders-eu", true),
            ("orders-*", "orders-", true),
            ("orders-*", "orders-eu.x", false),
            ("events/*", "events/worker", true),
            ("*-*-x", "a-b-c-x", true),
            ("*-*-x", "a-x", false),
            ("a*", "a", true),
            ("*a", "ba.a", false),
        ] {
            assert_eq!(matches(pattern, name), expected, "{pattern} {name}");
        }
    }

    /// Returns all sequences of 1 to `most` of the words.
    fn all<'a>(words: &[&'a str], most: usize) -> Vec<Vec<&'a str>> {
        let mut lists: Vec<Vec<&str>> = words.iter().map(|word| vec![*word]).collect();
        let mut from = 0;
        for _ in 1..most {
            let to = lists.len();
            for i in from..to {
                for word in words {
                    let mut longer = lists[i].clone();
                    longer.push(word);
                    lists.push(longer);
                }
            }
            from = to;
        }
        lists
    }

    /// A pattern covers a binding key if it matches every name that the key matches. This checks
    /// all short patterns, keys and names. No pattern or key contains the word `z`.
    #[test]
    fn covering_is_as_defined() {
        // Names are as long as a pattern and a key combined.
        let names = all(&["a", "b", "z"], 7).into_iter().chain(all(&["$s", "a", "z"], 6));
        let names: Vec<_> = names.map(|name| name.join(".")).collect();
        let keys = all(&["a", "b", "*", "#"], 4).into_iter().chain(all(&["$s", "a", "*", "#"], 3));
        let keys: Vec<_> = keys.map(|key| key.join(".")).collect();
        let found = keys.iter().map(|key| {
            let mut trie = Table::new(ExchangeKind::Topic);
            trie.bind(&Key::from(key.as_bytes()), 1u32);
            let is_found = |name: &&String| {
                let mut found = Vec::new();
                trie.find(name.as_bytes(), &[], &mut found);
                !found.is_empty()
            };
            names.iter().filter(is_found).collect::<Vec<_>>()
        });
        let found: Vec<_> = found.collect();
        let patterns = all(&["a", "b", "*", "#"], 4).into_iter();
        let patterns = patterns.chain(all(&["$s", "a*", "*", "#"], 3));
        let mut covered = 0;
        for pattern in patterns.map(|pattern| pattern.join(".")) {
            let compiled = Pattern::new(&pattern).expect("a pattern");
            for (key, found) in keys.iter().zip(&found) {
                let expected = found.iter().all(|name| compiled.matches(name));
                let is_covered = compiled.covers(&steps(key.as_bytes()));
                // `#.$s` matches no name that starts with `$s`, but `covers` may ignore that.
                if !key.contains(".$s") || is_covered {
                    assert_eq!(is_covered, expected, "{pattern} covers {key}");
                }
                covered += usize::from(is_covered);
            }
        }
        assert!(covered > 1000, "{covered}");
    }

    #[test]
    fn a_narrowed_key_has_every_permitted_topic_of_the_key_and_no_topic_outside_it() {
        let names = all(&["a", "ab", "z"], 4);
        let names: Vec<_> = names.iter().map(|name| name.join(".")).collect();
        for pattern in all(&["a", "a*", "*", "#"], 3).iter().map(|it| it.join(".")) {
            let compiled = Pattern::new(&pattern).expect("a pattern");
            let is_exact = !pattern.contains("a*") && !pattern.contains("#.");
            let keys = all(&["a", "z", "*", "#"], 3).into_iter().map(|it| it.join("."));
            for key in keys.filter(|key| !key.contains("#.")) {
                let wide = Pattern::new(&key).expect("a key");
                let narrow = compiled.narrow(&key).map(|it| Pattern::new(&it).expect("a key"));
                for name in &names {
                    let is_bound = narrow.as_ref().is_some_and(|it| it.matches(name));
                    if is_exact || compiled.matches(name) || !wide.matches(name) {
                        let expected = compiled.matches(name) && wide.matches(name);
                        assert_eq!(is_bound, expected, "{pattern} {key} {name}");
                    }
                }
            }
        }
    }

    /// The fast matcher agrees with the definition for all short patterns and names.
    #[test]
    fn matching_is_as_defined() {
        fn defined(pattern: &[&str], name: &[&str]) -> bool {
            match (pattern.split_first(), name.split_first()) {
                (None, None) => true,
                (Some((&"#", rest)), _) => (0..=name.len()).any(|n| defined(rest, &name[n..])),
                (Some((&"*", rest)), Some((_, left))) => defined(rest, left),
                (Some((segment, rest)), Some((first, left))) => {
                    segment == first && defined(rest, left)
                }
                _ => false,
            }
        }
        for pattern in all(&["a", "b", "*", "#"], 5) {
            let compiled = Pattern::new(&pattern.join(".")).expect("a pattern");
            for name in all(&["a", "b"], 5) {
                let text = name.join(".");
                assert_eq!(compiled.matches(&text), defined(&pattern, &name), "{compiled} {text}");
            }
        }
    }
}
