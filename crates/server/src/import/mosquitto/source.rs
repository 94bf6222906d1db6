//! Parses the options of `mosquitto.conf` and of the files that it includes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::listener::Listener;
use super::options::{
    BRIDGE, BRIDGES, HARMLESS, IMPORTED, PLUGIN, QUEUES, RESTRICTIONS, UNSUPPORTED,
};
use super::{Report, lines};
use crate::config::Fault;
use crate::config::fault::nearest;

/// The deepest nesting of `include_dir`.
const DEPTH_MAX: usize = 10;
/// The highest connection limit that the configuration accepts.
const CONNECTIONS_MAX: u64 = 1_000_000;
/// The highest session limits that the configuration accepts.
const LENGTH_MAX: u64 = 1_000_000_000;
const EXPIRY_S_MAX: u64 = 87_600 * 3600;
/// Mosquitto's own plugins that restrict nothing beyond the files in their options.
const KNOWN_PLUGINS: [&str; 4] = [
    "mosquitto_acl_file",
    "mosquitto_password_file",
    "mosquitto_persist_sqlite",
    "mosquitto_sparkplug_aware",
];

/// Something that decides who may connect, or what a client may do, with its path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    Passwords(String),
    Acl(String),
    /// A plugin whose effect is unknown.
    Plugin(String),
}

/// What a rule applies to.
#[derive(Clone, Debug, Default)]
enum Scope {
    #[default]
    Global,
    /// The listener with this index.
    Listener(usize),
    /// The listeners that name this plugin in `plugin_use`.
    Plugin(String),
}

/// A parsed configuration.
#[derive(Debug, Default)]
pub(super) struct Source {
    /// The listeners with a TCP port. Each includes the global settings.
    pub(super) listeners: Vec<Listener>,
    /// The settings that apply if there is no listener.
    pub(super) global: Listener,
    /// The limit for all listeners together.
    pub(super) connections_max: Option<u64>,
    /// Keys of the `[mqtt]` section, with their values in TOML.
    pub(super) session_limits: BTreeMap<&'static str, String>,
    directory: PathBuf,
    has_known_option: bool,
    is_per_listener: bool,
    /// The scope of the last plugin, to which `plugin_opt_*` refers.
    plugin_scope: Scope,
    plugins: BTreeMap<String, Vec<Rule>>,
}

impl Source {
    pub(super) fn read(path: &Path, report: &mut Report) -> Result<Self, Fault> {
        let directory = path.parent().unwrap_or(Path::new("")).to_owned();
        // Options before the first `listener` belong to the default listener.
        let mut source =
            Self { directory, listeners: vec![Listener::default()], ..Self::default() };
        source.read_file(path, 0, report)?;
        if !source.has_known_option {
            let reason = "not a Mosquitto configuration: the file contains no Mosquitto options";
            return Err(Fault::in_file(path, reason));
        }
        let mut listeners = std::mem::take(&mut source.listeners);
        if let Some(default) = listeners.first().filter(|it| it.port.is_none()) {
            source.global.inherit(default);
        }
        listeners.retain(|listener| listener.port.is_some());
        for listener in &mut listeners {
            let plugins = listener.plugins.iter().filter_map(|name| source.plugins.get(name));
            listener.rules.extend(plugins.flatten().cloned());
            listener.inherit(&source.global);
        }
        Ok(Self { listeners, ..source })
    }

    /// Returns the path of a file that the configuration names. If the file is missing, it may have
    /// been copied next to the configuration.
    pub(super) fn find(&self, named: &str) -> PathBuf {
        let path = self.directory.join(named);
        let copy = path.file_name().map(|name| self.directory.join(name));
        copy.filter(|copy| !path.exists() && copy.exists()).unwrap_or(path)
    }

    fn read_file(&mut self, path: &Path, depth: usize, report: &mut Report) -> Result<(), Fault> {
        for (place, line) in lines(path)? {
            let (key, value) = line.split_once(char::is_whitespace).unwrap_or((&line, ""));
            let (key, value) = (key.to_ascii_lowercase(), value.trim());
            let place = format!("{place}: {key}");
            if key != "include_dir" {
                let option = Setting { key: &key, value, place: &place };
                let is_imported = self.access_option(option)
                    || self.listener_option(option, report)
                    || self.message_option(option, report).is_some();
                self.has_known_option |= is_imported || report_unsupported(option, report);
            } else if depth == DEPTH_MAX {
                report.warn(&place, "the includes are nested too deeply, so this one is ignored");
            } else {
                for file in included(&self.find(value))? {
                    self.read_file(&file, depth + 1, report)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the scope of the options that `per_listener_settings` affects.
    fn scope(&self) -> Scope {
        if self.is_per_listener { Scope::Listener(self.listeners.len() - 1) } else { Scope::Global }
    }

    fn add_rule(&mut self, scope: Scope, rule: Rule) {
        match scope {
            Scope::Global => _ = self.global.rules.insert(rule),
            Scope::Listener(index) => _ = self.listeners[index].rules.insert(rule),
            Scope::Plugin(name) => self.plugins.entry(name).or_default().push(rule),
        }
    }

    fn add_plugin(&mut self, scope: Scope, path: &str) {
        self.plugin_scope = scope.clone();
        let name = Path::new(path).file_stem().and_then(|name| name.to_str()).unwrap_or_default();
        if !KNOWN_PLUGINS.contains(&name) {
            self.add_rule(scope, Rule::Plugin(path.to_owned()));
        }
    }

    /// Applies an option that is not tied to one listener. Returns false for any other option.
    fn access_option(&mut self, option: Setting<'_>) -> bool {
        let path = option.value.to_owned();
        match option.key {
            "per_listener_settings" => self.is_per_listener = option.is_on(),
            "password_file" => self.add_rule(self.scope(), Rule::Passwords(path)),
            "acl_file" => self.add_rule(self.scope(), Rule::Acl(path)),
            "plugin_opt_password_file" | "auth_opt_password_file" => {
                self.add_rule(self.plugin_scope.clone(), Rule::Passwords(path));
            }
            "plugin_opt_acl_file" | "auth_opt_acl_file" => {
                self.add_rule(self.plugin_scope.clone(), Rule::Acl(path));
            }
            "global_plugin" => self.add_plugin(Scope::Global, &path),
            "plugin" | "auth_plugin" => self.add_plugin(self.scope(), &path),
            "plugin_load" => {
                let (name, path) = path.split_once(char::is_whitespace).unwrap_or((&path, ""));
                self.add_plugin(Scope::Plugin(name.to_owned()), path.trim());
            }
            "allow_anonymous" if !self.is_per_listener => {
                self.global.allows_anonymous = Some(option.is_on());
            }
            "clientid_prefixes" => self.global.restrictions.push(option.place.to_owned()),
            "global_max_clients" | "global_max_connections" => {
                self.connections_max = self.connections_max.into_iter().chain(option.limit()).min();
            }
            _ => return false,
        }
        true
    }

    /// Applies an option about stored or forwarded messages. Returns `None` for any other option.
    fn message_option(&mut self, option: Setting<'_>, report: &mut Report) -> Option<()> {
        let (place, value) = (option.place, option.word(0));
        match option.key {
            "max_queued_messages" => {
                let max = value.parse::<u64>().ok()?;
                let max = if max == 0 { LENGTH_MAX } else { max.min(LENGTH_MAX) };
                self.session_limits.insert("session_max_length", max.to_string());
                let text =
                    format!("a full session drops its oldest message, not the new one; {QUEUES}");
                report.warn(&format!("{place} {value}"), &text);
            }
            "persistent_client_expiration" => {
                let units = "shdwmy".chars().zip([1, 3600, 86_400, 604_800, 2_592_000, 31_536_000]);
                let mut found =
                    units.filter_map(|(unit, it)| value.strip_suffix(unit).zip(Some(it)));
                let (count, unit_s) = found.next()?;
                let seconds = count.parse::<u64>().ok()?.saturating_mul(unit_s).min(EXPIRY_S_MAX);
                self.session_limits.insert("session_expiry_max", format!("\"{seconds}s\""));
            }
            "persistence" if option.is_on() => {
                report.warn(place, "stored sessions and retained messages are not imported");
            }
            "connection" => {
                let text = format!(
                    "{BRIDGE}, so forwarding over {value} stops in both directions. Configure \
                     the bridge on the other broker, which can connect to Courant"
                );
                report.warn(place, &text);
            }
            _ => return None,
        }
        Some(())
    }

    /// Applies an option of the current listener. Returns false for any other option.
    fn listener_option(&mut self, option: Setting<'_>, report: &mut Report) -> bool {
        let Setting { key, value, place } = option;
        if key == "listener" {
            self.listeners.push(Listener::default());
        }
        let is_default = key == "port" || key == "bind_address";
        let index = if is_default { 0 } else { self.listeners.len() - 1 };
        let listener = &mut self.listeners[index];
        let text = Some(value.to_owned());
        match key {
            "listener" | "port" => {
                place.clone_into(&mut listener.place);
                listener.port = option.word(0).parse().ok().filter(|port| *port > 0);
                if listener.port.is_none() {
                    report.warn(&format!("{place} {value}"), "only TCP ports are supported");
                } else if !option.word(1).is_empty() {
                    listener.host = Some(option.word(1).to_owned());
                }
            }
            "bind_address" => {
                place.clone_into(&mut listener.place);
                listener.host = Some(option.word(0).to_owned());
                listener.port = listener.port.or(Some(1883));
            }
            "certfile" => listener.certificate = text,
            "keyfile" => listener.key = text,
            "cafile" => listener.ca_file = text,
            "protocol" => listener.protocol = Some(option.word(0).to_ascii_lowercase()),
            "require_certificate" => listener.needs_certificate = option.is_on(),
            "use_identity_as_username" => listener.is_identity = option.is_on(),
            "use_username_as_clientid" => listener.is_client_id_the_user = option.is_on(),
            "allow_anonymous" | "listener_allow_anonymous" => {
                listener.allows_anonymous = Some(option.is_on());
            }
            "plugin_use" => listener.plugins.push(option.word(0).to_owned()),
            "max_connections" => listener.connections_max = option.limit(),
            _ if RESTRICTIONS.contains(&key) => {
                if !option.word(0).eq_ignore_ascii_case("false") {
                    listener.restrictions.push(place.to_owned());
                }
            }
            _ => return false,
        }
        true
    }
}

/// One line of the configuration.
#[derive(Clone, Copy)]
struct Setting<'a> {
    key: &'a str,
    value: &'a str,
    /// The file, the line number and the key.
    place: &'a str,
}

impl<'a> Setting<'a> {
    /// Returns one word of the value. Mosquitto ignores surplus words, so a comment can follow.
    fn word(self, index: usize) -> &'a str {
        let mut words = self.value.split_whitespace().take_while(|word| !word.starts_with('#'));
        words.nth(index).unwrap_or_default()
    }

    fn is_on(self) -> bool {
        ["true", "1", "yes"].iter().any(|word| self.word(0).eq_ignore_ascii_case(word))
    }

    /// Returns a connection limit, or `None` for -1, which is unlimited.
    fn limit(self) -> Option<u64> {
        self.word(0).parse().ok().filter(|max| *max > 0).map(|max: u64| max.min(CONNECTIONS_MAX))
    }
}

/// Reports an option that is not imported. Returns false if Mosquitto does not know it either.
fn report_unsupported(Setting { key, value, place }: Setting<'_>, report: &mut Report) -> bool {
    let has_prefix = |prefixes: &[&str]| prefixes.iter().any(|prefix| key.starts_with(prefix));
    // Only the values of known options are repeated, because the others may be secrets.
    if let Some((_, reason)) = UNSUPPORTED.iter().find(|(known, _)| *known == key) {
        let value = if key == "tls_engine_kpass_sha1" { "" } else { value };
        let note = if HARMLESS.contains(reason) { Report::ignore } else { Report::warn };
        note(report, format!("{place} {value}").trim_end(), reason);
    } else if BRIDGES.contains(&key)
        || has_prefix(&["bridge_", "local_", "remote_", "notification"])
    {
        report.ignore(place, BRIDGE);
    } else if has_prefix(&["auth_opt_", "plugin_opt_"]) {
        report.ignore(place, PLUGIN);
    } else {
        let known = UNSUPPORTED.iter().map(|(known, _)| known).chain(IMPORTED).chain(RESTRICTIONS);
        let meant = nearest(key, known.copied()).map(|meant| format!("; did you mean {meant}?"));
        report.warn(place, &format!("not a Mosquitto option{}", meant.unwrap_or_default()));
        return false;
    }
    true
}

/// Returns the files of an included directory, in the order in which Mosquitto reads them.
fn included(directory: &Path) -> Result<Vec<PathBuf>, Fault> {
    let failed = |reason| Fault::File { path: directory.to_owned(), reason };
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let is_conf = path.extension().is_some_and(|it| it.eq_ignore_ascii_case("conf"));
        if is_conf && path.is_file() {
            files.push(path);
        }
    }
    files.sort_unstable();
    Ok(files)
}
