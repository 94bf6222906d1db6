//! Splits a script into statements, because `tursodb` runs only the first statement of a step.

/// Returns the statements without their semicolons. A semicolon does not end a statement inside
/// quotes, in a comment, or before the `; END` of a trigger.
pub(super) fn statements(script: &str) -> Vec<&str> {
    let mut statements = Vec::new();
    let mut tokens: Vec<&str> = Vec::new();
    let (mut start, mut position) = (0, 0);
    while position < script.len() {
        let token = next_token(&script[position..]);
        if token == ";" && !is_inside_trigger(&tokens) {
            if !tokens.is_empty() {
                statements.push(&script[start..position]);
            }
            tokens.clear();
        } else if !(token.trim().is_empty() || token.starts_with("--") || token.starts_with("/*")) {
            if tokens.is_empty() {
                start = position;
            }
            tokens.push(token);
        }
        position += token.len();
    }
    if !tokens.is_empty() {
        statements.push(&script[start..]);
    }
    statements
}

fn next_token(text: &str) -> &str {
    let is_word = |character: char| character.is_alphanumeric() || character == '_';
    let pairs = [("'", "'"), ("\"", "\""), ("`", "`"), ("[", "]"), ("--", "\n"), ("/*", "*/")];
    let length = match pairs.iter().find(|(open, _)| text.starts_with(open)) {
        Some((open, close)) => {
            text[open.len()..].find(close).map(|inner| open.len() + inner + close.len())
        }
        None if text.starts_with(is_word) => text.find(|character| !is_word(character)),
        None => text.chars().next().map(char::len_utf8),
    };
    &text[..length.unwrap_or(text.len())]
}

fn is_inside_trigger(tokens: &[&str]) -> bool {
    let is_trigger = tokens.first().is_some_and(|first| first.eq_ignore_ascii_case("CREATE"))
        && tokens.iter().take(3).any(|token| token.eq_ignore_ascii_case("TRIGGER"));
    is_trigger && !matches!(tokens, [.., ";", last] if last.eq_ignore_ascii_case("END"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn semicolons_in_quotes_comments_and_triggers_do_not_split() {
        let trigger =
            "CREATE TRIGGER t AFTER INSERT ON a BEGIN SELECT CASE 1 WHEN 1 THEN 2 END; END";
        let script = format!("-- a; b\nSELECT 'é;''', \"b;\" /* ; */;;\n{trigger};\nSELECT 2\n");
        assert_eq!(statements(&script), ["SELECT 'é;''', \"b;\" /* ; */", trigger, "SELECT 2\n"]);
        assert!(statements(" ; -- nothing").is_empty());
    }
}
