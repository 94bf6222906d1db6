//! A Rust file, parsed once for all rules into tokens, functions, modules and test-code lines.
//! Calls are found in the tokens instead of the syntax tree, so that macros cannot hide them.

mod visit;

use anyhow::{Context, Result};
use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// One token; a group is its two delimiters.
#[derive(Debug)]
pub(crate) struct Token {
    pub(crate) text: String,
    /// First line, from 1.
    pub(crate) line: usize,
    last_line: usize,
}

/// A function with a body.
#[derive(Debug)]
pub(crate) struct Function {
    pub(crate) name: String,
    pub(crate) line: usize,
    /// From its signature to its closing brace.
    pub(crate) lines: usize,
}

/// `mod x;`
#[derive(Debug)]
pub(crate) struct ModuleFile {
    /// The inline modules around it.
    pub(crate) within: Vec<String>,
    pub(crate) name: String,
    /// `#[path = "..."]`
    pub(crate) path: Option<String>,
    pub(crate) is_test: bool,
}

/// A parsed file.
#[derive(Debug)]
pub(crate) struct SourceFile {
    pub(crate) path: String,
    pub(crate) lines: Vec<String>,
    pub(crate) tokens: Vec<Token>,
    pub(crate) functions: Vec<Function>,
    pub(crate) modules: Vec<ModuleFile>,
    /// The whole file is test code: by its place, or because a test module declares it.
    pub(crate) is_test: bool,
    test_lines: Vec<(usize, usize)>,
    /// The first and last line of every `mod x { ... }`.
    inline_modules: Vec<(usize, usize)>,
}

impl SourceFile {
    /// Takes a file apart; fails if it is not Rust.
    pub(crate) fn parse(path: &str, text: &str) -> Result<Self> {
        let syntax = syn::parse_file(text).with_context(|| format!("{path} does not parse"))?;
        let stream: TokenStream = without_shebang(text)
            .parse()
            .map_err(|error| anyhow::anyhow!("{path} is not made of Rust tokens: {error}"))?;
        let mut tokens = Vec::new();
        flatten(stream, &mut tokens);
        let mut file = Self {
            path: path.to_owned(),
            lines: text.lines().map(str::to_owned).collect(),
            tokens,
            functions: Vec::new(),
            modules: Vec::new(),
            is_test: ["tests", "benches", "examples"]
                .iter()
                .any(|folder| path.split('/').any(|part| part == *folder)),
            test_lines: Vec::new(),
            inline_modules: Vec::new(),
        };
        visit::visit(&mut file, &syntax);
        Ok(file)
    }

    /// The folder of its crate in `crates/`.
    pub(crate) fn crate_folder(&self) -> &str {
        self.path.strip_prefix("crates/").and_then(|rest| rest.split('/').next()).unwrap_or("")
    }

    /// Returns true if the line is test code.
    pub(crate) fn in_test(&self, line: usize) -> bool {
        self.is_test || self.test_lines.iter().any(|&(first, last)| (first..=last).contains(&line))
    }

    /// Returns the number of inline modules around a line.
    pub(crate) fn depth(&self, line: usize) -> usize {
        self.inline_modules.iter().filter(|(first, last)| (*first..=*last).contains(&line)).count()
    }

    /// Lines that hold code: not blank, not a comment, and outside test modules.
    pub(crate) fn code_lines(&self) -> usize {
        let mut holds_code = vec![false; self.lines.len() + 1];
        for token in &self.tokens {
            for line in token.line..=token.last_line {
                if let Some(flag) = holds_code.get_mut(line) {
                    *flag = true;
                }
            }
        }
        let numbered = self.lines.iter().enumerate().map(|(index, line)| (index + 1, line));
        numbered
            .filter(|(number, line)| {
                // Documentation is tokens too.
                let is_text = line.trim().is_empty() || line.trim_start().starts_with("//");
                let is_test_module =
                    self.test_lines.iter().any(|&(first, last)| (first..=last).contains(number));
                holds_code[*number] && !is_text && !is_test_module
            })
            .count()
    }

    /// Returns true if the line, or the comment line above it, says `// <word>: ...`.
    pub(crate) fn has_remark(&self, line: usize, word: &str) -> bool {
        let wanted = format!("// {word}: ");
        let at = |number: usize| self.lines.get(number.wrapping_sub(1)).map(String::as_str);
        let here = at(line).is_some_and(|text| text.contains(&wanted));
        let above = at(line.wrapping_sub(1)).is_some_and(|text| text.trim().starts_with(&wanted));
        here || above
    }

    /// The lines where these tokens follow one another.
    pub(crate) fn find<'a>(&'a self, wanted: &'a [&str]) -> impl Iterator<Item = usize> + 'a {
        let windows = self.tokens.windows(wanted.len());
        windows
            .filter(move |window| {
                window.iter().zip(wanted).all(|(token, text)| token.text == *text)
            })
            .map(|window| window[0].line)
    }
}

fn without_shebang(text: &str) -> &str {
    if text.starts_with("#!") && !text.starts_with("#![") {
        return text.split_once('\n').map_or("", |(_, rest)| rest);
    }
    text
}

fn flatten(stream: TokenStream, into: &mut Vec<Token>) {
    for tree in stream {
        let span = tree.span();
        let (line, last_line) = (span.start().line, span.end().line);
        match tree {
            TokenTree::Group(group) => {
                let (open, close) = match group.delimiter() {
                    Delimiter::Parenthesis => ("(", ")"),
                    Delimiter::Brace => ("{", "}"),
                    Delimiter::Bracket => ("[", "]"),
                    Delimiter::None => ("", ""),
                };
                into.push(Token { text: open.to_owned(), line, last_line: line });
                flatten(group.stream(), into);
                into.push(Token { text: close.to_owned(), line: last_line, last_line });
            }
            tree => into.push(Token { text: tree.to_string(), line, last_line }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = r"//! Title.
use a::{b::c, d as e};

/// Doc.
pub fn one(first: u8) -> u8 {
    // why
    let inside = first;
    call!(std::time::Instant::now());

    inside
}

mod child;

#[cfg(test)]
mod tests {
    fn two() {
        x.unwrap();
    }
}
";

    fn sample() -> SourceFile {
        SourceFile::parse("crates/engine/src/sample.rs", SAMPLE).unwrap()
    }

    #[test]
    fn code_lines_leave_out_blank_comments_and_tests() {
        assert_eq!(sample().code_lines(), 7);
    }

    #[test]
    fn functions_are_measured_from_signature_to_brace() {
        let file = sample();
        let one = &file.functions[0];
        assert_eq!((one.name.as_str(), one.line, one.lines), ("one", 5, 7));
    }

    #[test]
    fn test_code_is_known_by_its_attribute() {
        let file = sample();
        let line = file.find(&[".", "unwrap", "("]).next().unwrap();
        assert!(file.in_test(line) && !file.in_test(7));
    }
}
