//! Looks up a password in a file of libpq, whose lines are `HOST:PORT:DATABASE:USER:PASSWORD`.

/// Returns the password of the first line that matches the host, port, database and user.
pub(super) fn find(text: &str, wanted: [&str; 4]) -> Option<String> {
    text.trim_start_matches('\u{feff}').lines().find_map(|line| {
        let mut fields = fields(line).into_iter();
        let is_match = |wanted: &&str| fields.next().is_some_and(|it| it == "*" || it == *wanted);
        wanted.iter().all(is_match).then(|| fields.next())?
    })
}

/// Splits a line at its colons. A backslash escapes the next character.
fn fields(line: &str) -> Vec<String> {
    let (mut fields, mut field, mut chars) = (Vec::new(), String::new(), line.chars());
    while let Some(next) = chars.next() {
        match next {
            ':' => fields.push(std::mem::take(&mut field)),
            '\\' => field.push(chars.next().unwrap_or(next)),
            _ => field.push(next),
        }
    }
    fields.push(field);
    // The URL's host is in lowercase too.
    fields[0].make_ascii_lowercase();
    fields
}
