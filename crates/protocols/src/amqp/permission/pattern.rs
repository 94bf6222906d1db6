//! Converts the regular expression of a `RabbitMQ` permission to name patterns.
//!
//! Names, prefixes, suffixes, substrings and alternatives of these become wildcard patterns, which
//! are easier to read. Anything else stays a regular expression.

/// Returns the wildcard patterns that match exactly the same names, if there are any.
pub(super) fn patterns(regex: &str) -> Option<Vec<String>> {
    // In a permission, RabbitMQ treats the empty expression as `^$`.
    if regex.is_empty() {
        return Some(Vec::new());
    }
    if [r"\(", r"\)", r"\|", r"\\", r"\$"].iter().any(|escape| regex.contains(escape)) {
        return None;
    }
    let mut found = Vec::new();
    for part in alternatives(regex)? {
        found.extend(Some(one(&part)?).filter(|pattern| !pattern.is_empty()));
    }
    Some(found).filter(|found| found.iter().all(|it| courant::Pattern::new(it).is_ok()))
}

/// The parts of `a|b`, and of `^(a|b)$` with its ends at each.
fn alternatives(regex: &str) -> Option<Vec<String>> {
    let Some((before, behind)) = regex.split_once('(') else {
        return Some(regex.split('|').map(str::to_owned).collect());
    };
    let (inner, after) = behind.split_once(')')?;
    if after.starts_with(['*', '+', '?', '{']) {
        return None;
    }
    if before.contains('|') || after.contains(['|', '(']) || inner.contains('(') {
        return None;
    }
    let inner = inner.strip_prefix("?:").unwrap_or(inner);
    Some(inner.split('|').map(|part| format!("{before}{part}{after}")).collect())
}

/// The pattern of one part; empty for what matches nothing.
fn one(regex: &str) -> Option<String> {
    let (has_begin, rest) = strip(regex, |text| text.strip_prefix('^'));
    let (has_end, rest) =
        strip(rest, |text| text.strip_suffix('$').filter(|it| !it.ends_with('\\')));
    if rest == ".+" {
        // No name is empty.
        return Some("#".to_owned());
    }
    let (any_before, rest) = strip(rest, |text| text.strip_prefix(".*"));
    let (any_behind, rest) =
        strip(rest, |text| text.strip_suffix(".*").filter(|it| !it.ends_with('\\')));
    let mut text = String::new();
    let mut letters = rest.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => {
                text.push(
                    letters.next().filter(|it| !it.is_alphanumeric() && !"*#".contains(*it))?,
                );
            }
            // These have a special meaning in an expression or in a pattern.
            '.' | '*' | '+' | '?' | '[' | ']' | '{' | '}' | '^' | '$' | '#' => return None,
            other => text.push(other),
        }
    }
    if text.contains("%u") || text.contains("%c") {
        return None;
    }
    let (any_before, any_behind) = (any_before || !has_begin, any_behind || !has_end);
    if text.is_empty() {
        // `^$` is the empty name, which nothing has.
        return Some(if any_before || any_behind { "#" } else { "" }.to_owned());
    }
    let before = if any_before { "#.*" } else { "" };
    let after = if any_behind { "*.#" } else { "" };
    Some(format!("{before}{text}{after}"))
}

fn strip<'a>(text: &'a str, strip: impl Fn(&'a str) -> Option<&'a str>) -> (bool, &'a str) {
    strip(text).map_or((false, text), |rest| (true, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_people_write_has_an_equal() {
        for (regex, same) in [
            (".*", &["#"][..]),
            ("", &[]),
            ("^.+$", &["#"]),
            ("^$", &[]),
            ("^orders$", &["orders"]),
            ("^orders", &["orders*.#"]),
            (r"^app\.in.*", &["app.in*.#"]),
            (r"^amq\.gen.*|^shop-.*$", &["amq.gen*.#", "shop-*.#"]),
            ("^(a|b)$", &["a", "b"]),
            (".*-dead$", &["#.*-dead"]),
            ("mail", &["#.*mail*.#"]),
        ] {
            assert_eq!(patterns(regex).expect(regex), same, "{regex}");
        }
        for regex in ["^a[0-9]+$", "^(a(b|c))$", r"\d", r"^a\*$", r"^\#$", "^%u$", "^(a.)*$"] {
            assert_eq!(patterns(regex), None, "{regex}");
        }
    }

    #[test]
    fn they_match_the_same_names() {
        let matches = |regex, name| {
            let patterns = patterns(regex).expect("patterns");
            patterns.iter().any(|it| courant::Pattern::new(it).expect("a pattern").matches(name))
        };
        assert!(
            matches("^shop", "shop") && matches("^shop", "shop.a.b") && matches("^shop", "shops")
        );
        assert!(!matches("^shop", "a.shop") && !matches("^shop$", "shop.a"));
        assert!(
            matches("mail", "a.b-mail.c") && matches("mail", "mail") && !matches("mail", "mai")
        );
        assert!(matches("-dead$", "a.b-dead") && !matches("-dead$", "a-dead.b"));
    }
}
