//! Performs the steps of one page, with the exceptions that its test declares.

use courant_e2e::binary;
use fancy_regex::{NoExpand, Regex, escape};

use super::sandbox::Sandbox;
use super::steps::{self, Step};

/// A setup command that stops the broker.
pub(super) const STOP: &str = "(stop the broker)";

/// The configuration file that a page extends when it names no file.
const CONFIGURATION: &str = "courant.toml";

/// The parts of an output that differ between runs: times, ages, message IDs and ports.
const VOLATILE: &str = concat!(
    r"\d{4}-\d\d-\d\dT[\d:.]+Z|\b\d+(\.\d+)?m?s\b|\b(\w{4})?\w000\w{3}(\.\w+)?\b",
    r"|(?<=127\.0\.0\.1:)\d+",
);

/// The steps of a page. Every exception must apply to a step, so that none becomes stale.
pub(super) struct Page {
    steps: Vec<Step>,
    replacements: Vec<(Regex, &'static str)>,
}

impl Page {
    pub(super) fn read(path: &str) -> Self {
        let text = std::fs::read_to_string(binary::workspace().join(path)).expect(path);
        Self { steps: steps::parse(&text), replacements: Vec::new() }
    }

    /// Reads a page without the section that has this heading.
    pub(super) fn read_without(path: &str, heading: &str) -> Self {
        let text = std::fs::read_to_string(binary::workspace().join(path)).expect(path);
        let (before, rest) = text.split_once(heading).expect(heading);
        let after = rest.find("\n## ").map_or("", |end| &rest[end..]);
        Self { steps: steps::parse(&[before, after].concat()), replacements: Vec::new() }
    }

    /// Skips the command that is exactly `command`.
    pub(super) fn skip(mut self, command: &str) -> Self {
        let position = self.steps.iter().position(|step| step.text() == command);
        self.steps.remove(position.unwrap_or_else(|| panic!("the page does not run {command}")));
        self
    }

    /// Runs `commands` before the first step that starts with `start`. They do what the page
    /// assumes or describes in prose.
    pub(super) fn before(mut self, start: &str, commands: &[&str]) -> Self {
        let position = self.steps.iter().position(|step| step.text().starts_with(start));
        let position = position.unwrap_or_else(|| panic!("no step starts with {start}"));
        self.steps.splice(position..position, commands.iter().map(|command| Step::run(command)));
        self
    }

    /// Replaces a placeholder or other whole words in all steps. A value of the form `$(COMMAND)`
    /// stands for the output of that command when the step is reached.
    pub(super) fn replace(mut self, words: &str, value: &'static str) -> Self {
        let pattern = Regex::new(&format!(r"(?<!\w){}(?!\w)", escape(words))).unwrap();
        let is_used = self.steps.iter().any(|step| pattern.is_match(step.text()).unwrap());
        assert!(is_used, "no step contains {words}");
        self.replacements.push((pattern, value));
        self
    }

    /// Starts a broker with the default configuration, and performs the steps.
    pub(super) fn run(self) {
        let mut sandbox = Sandbox::new();
        sandbox.serve("courant serve");
        for step in &self.steps {
            let text = self.fill_in(step.text(), &mut sandbox);
            println!("$ {text}");
            match step {
                Step::Run { .. } if text == STOP => sandbox.stop(),
                Step::Run { .. } if text.contains("courant serve") => sandbox.serve(&text),
                Step::Run { output, .. } => run(&mut sandbox, &text, output.as_deref()),
                Step::Save { file, .. } => sandbox.write(file, &text, false),
                Step::Append { .. } => {
                    sandbox.write(CONFIGURATION, &text, true);
                    run(&mut sandbox, &format!("courant config check {CONFIGURATION}"), None);
                }
            }
        }
        sandbox.stop();
    }

    fn fill_in(&self, text: &str, sandbox: &mut Sandbox) -> String {
        let mut text = text.to_owned();
        for (pattern, value) in &self.replacements {
            if pattern.is_match(&text).unwrap() {
                let value = match value.strip_prefix("$(").and_then(|it| it.strip_suffix(')')) {
                    Some(command) => sandbox.run(command).success().expect(command),
                    None => (*value).to_owned(),
                };
                text = pattern.replace_all(&text, NoExpand(value.trim())).into_owned();
            }
        }
        text
    }
}

/// Runs a command, which must succeed unless the page shows an error as its output.
fn run(sandbox: &mut Sandbox, command: &str, shown: Option<&str>) {
    let ended = sandbox.run(command);
    let output = format!("{}{}", ended.stdout, ended.stderr);
    println!("{output}");
    let is_error_shown = shown.is_some_and(|shown| shown.starts_with("courant: "));
    assert_eq!(ended.status.success(), !is_error_shown, "{command}: {ended:?}");
    if let Some(shown) = shown {
        assert_eq!(masked(&output), masked(shown), "the output of {command} differs from the page");
    }
}

/// Returns the lines that are not blank, without volatile values and column padding.
fn masked(output: &str) -> Vec<String> {
    let output = Regex::new(VOLATILE).unwrap().replace_all(output, "…");
    let lines = output.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    lines.filter(|line| !line.is_empty()).collect()
}
