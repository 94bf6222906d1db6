//! Mosquitto's files as a file of ours: `mosquitto.conf` with what it includes, its passwords and
//! its access lists (`mosquitto/people.rs`). `mosquitto/options.rs` has what it knows.
//!
//! Nothing is dropped without a word: what has no counterpart here is named at the end, with the
//! line and the reason. No credential is, but for the hashes of passwords, which go on.

mod options;
mod people;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use crate::config::fault::nearest;
use crate::config::{Fault, file};
use crate::import::mosquitto::options::{BRIDGE, BRIDGES, LEFT, PLUGIN, TAKEN};
use crate::import::mosquitto::people::People;
use crate::import::polestar::{ImportError, quoted, shown};

/// Files that include others, inside each other.
const DEPTH_MAX: usize = 10;
/// Connections that a door may have.
const CONNECTIONS_MAX: u64 = 1_000_000;

/// The file at `path`, as the text of a file in TOML.
pub(crate) fn import(path: &Path) -> Result<String, ImportError> {
    let folder = path.parent().unwrap_or(Path::new("")).to_owned();
    let mut import = Import { folder, ..Import::default() };
    import.listeners.push(Listener::default());
    import.read(path, 0)?;
    if !import.is_known {
        let reason = "it has no option of Mosquitto".to_owned();
        return Err(Fault::Syntax { path: path.to_owned(), reason }.into());
    }
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    Ok(import.finish(&shown(&name)))
}

/// Where Mosquitto listens. The first one is what stands before all others.
#[derive(Default)]
struct Listener {
    /// What it is called at the end.
    place: String,
    host: Option<String>,
    port: Option<u16>,
    is_websocket: bool,
    certificate: Option<String>,
    key: Option<String>,
    authorities: Option<String>,
    needs_certificate: bool,
    /// Whether the certificate of a client says who it is.
    is_identity: bool,
}

impl Listener {
    fn has_tls(&self) -> bool {
        self.certificate.is_some() && self.key.is_some()
    }

    fn address(&self) -> String {
        let host = self.host.as_deref().unwrap_or("0.0.0.0");
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        format!("{host}:{}", self.port.unwrap_or(1883))
    }

    fn is_local(&self) -> bool {
        let host = self.host.as_deref().unwrap_or_default();
        host == "localhost" || host == "::1" || host.starts_with("127.")
    }
}

#[derive(Default)]
struct Import {
    folder: PathBuf,
    /// Whether some option was one of Mosquitto's.
    is_known: bool,
    listeners: Vec<Listener>,
    people: People,
    connections_max: u64,
    is_anonymous: bool,
    /// What was not taken, and why.
    left: String,
}

impl Import {
    fn read(&mut self, path: &Path, depth: usize) -> Result<(), ImportError> {
        for (place, line) in lines(path)? {
            let (key, value) = line.split_once(char::is_whitespace).unwrap_or((&line, ""));
            let (key, value) = (key.to_ascii_lowercase(), value.trim());
            let place = format!("{place}: {key}");
            if key != "include_dir" {
                self.option((&key, value), &place)?;
                continue;
            }
            if depth == DEPTH_MAX {
                self.leave(&place, value, "too many files include each other");
                continue;
            }
            for file in included(&self.find(value))? {
                self.read(&file, depth + 1)?;
            }
        }
        Ok(())
    }

    /// A file that Mosquitto was told of: where it says, or else beside its configuration, where
    /// who copied that will have put it.
    fn find(&self, named: &str) -> PathBuf {
        let path = self.folder.join(named);
        let beside = path.file_name().map(|name| self.folder.join(name));
        beside.filter(|beside| !path.exists() && beside.exists()).unwrap_or(path)
    }

    fn leave(&mut self, place: &str, value: &str, reason: &str) {
        let space = if value.is_empty() { "" } else { " " };
        let _ = writeln!(self.left, "#   {}{space}{}: {reason}", shown(place), shown(value));
    }

    fn option(&mut self, (key, value): (&str, &str), place: &str) -> Result<(), ImportError> {
        let is_on = ["true", "1", "yes"].iter().any(|word| value.eq_ignore_ascii_case(word));
        if !TAKEN.contains(&key) {
            self.unknown((key, value), place);
            return Ok(());
        }
        self.is_known = true;
        match key {
            "acl_file" => self.people.read_acl(&self.find(value))?,
            "password_file" => self.people.read_passwords(&self.find(value))?,
            "allow_anonymous" => self.is_anonymous = is_on,
            "max_connections" => match value.parse::<u64>() {
                Ok(max @ 1..=CONNECTIONS_MAX) => {
                    self.connections_max = self.connections_max.max(max);
                }
                _ => self.leave(place, value, "there is always a limit"),
            },
            "persistence" if !is_on => {
                self.leave(
                    place,
                    value,
                    "sessions that are kept, and what is retained, are on disk",
                );
            }
            "per_listener_settings" if is_on => {
                self.leave(place, value, "users and roles are the same everywhere");
            }
            "listener" => self.listener(value, place),
            _ => self.of_listener((key, value, is_on), place),
        }
        Ok(())
    }

    fn listener(&mut self, value: &str, place: &str) {
        let (port, host) = value.split_once(char::is_whitespace).unwrap_or((value, ""));
        let (port, host) = (port.parse().ok(), host.trim());
        if port.is_none_or(|port| port == 0) {
            self.leave(place, value, "an address has a port: there are no sockets in folders");
        }
        let host = Some(host.to_owned()).filter(|host| !host.is_empty());
        let port = port.filter(|port| *port > 0);
        self.listeners.push(Listener {
            place: place.to_owned(),
            host,
            port,
            ..Listener::default()
        });
    }

    /// An option of the last listener.
    fn of_listener(&mut self, (key, value, is_on): (&str, &str, bool), place: &str) {
        let first = key == "port" || key == "bind_address";
        let Some(listener) =
            (if first { self.listeners.first_mut() } else { self.listeners.last_mut() })
        else {
            return;
        };
        if listener.place.is_empty() {
            place.clone_into(&mut listener.place);
        }
        let text = Some(value.to_owned());
        match key {
            "port" => listener.port = value.parse().ok(),
            "bind_address" => {
                listener.host = text;
                listener.port = listener.port.or(Some(1883));
            }
            "certfile" => listener.certificate = text,
            "keyfile" => listener.key = text,
            "cafile" => listener.authorities = text,
            "require_certificate" => listener.needs_certificate = is_on,
            "use_identity_as_username" => listener.is_identity = is_on,
            "protocol" if value.eq_ignore_ascii_case("websockets") => listener.is_websocket = true,
            "protocol" if !value.eq_ignore_ascii_case("mqtt") => {
                self.leave(place, value, "there are `mqtt` and `websockets`");
            }
            _ => {}
        }
    }

    /// An option that is not taken.
    fn unknown(&mut self, (key, value): (&str, &str), place: &str) {
        let of_bridge = ["bridge_", "local_", "remote_", "notification"];
        if let Some((_, reason)) = LEFT.iter().find(|(known, _)| *known == key) {
            self.is_known = true;
            self.leave(place, value, reason);
        } else if BRIDGES.contains(&key) || of_bridge.iter().any(|begin| key.starts_with(begin)) {
            // There may be a password in it.
            self.is_known = true;
            self.leave(place, "", BRIDGE);
        } else if ["auth_opt_", "plugin_opt_"].iter().any(|begin| key.starts_with(begin)) {
            self.is_known = true;
            self.leave(place, "", PLUGIN);
        } else {
            let known = LEFT.iter().map(|(known, _)| *known).chain(TAKEN.iter().copied());
            let meant = nearest(key, known).map(|meant| format!("; perhaps {meant} was meant"));
            let reason = format!("no option of Mosquitto{}", meant.unwrap_or_default());
            self.leave(place, "", &reason);
        }
    }

    fn finish(mut self, name: &str) -> String {
        if self.listeners.iter().any(|it| it.needs_certificate && it.is_identity) {
            self.people.take_certified();
            if !self.people.has_users() {
                let reason = "name each common name as a user: see docs/guides/tls.md";
                self.leave("use_identity_as_username", "true", reason);
            }
        }
        let has_users = self.people.has_users();
        match (has_users, self.is_anonymous) {
            (true, true) => self.leave("allow_anonymous", "true", "with users, everybody logs in"),
            (false, false) => {
                let reason = "without users, everybody on this machine is let in";
                self.leave("allow_anonymous", "false", reason);
            }
            _ => {}
        }
        let mut listeners = std::mem::take(&mut self.listeners);
        listeners.retain(|listener| listener.port.is_some());
        let mut text = format!("# Made from {name} by `courant config import mosquitto`.\n");
        let is_sealed = !listeners.is_empty() && listeners.iter().all(Listener::has_tls);
        if is_sealed || self.connections_max > 0 {
            text.push_str("\n[native]\n# Both are for all doors.\n");
            if self.connections_max > 0 {
                let _ = writeln!(text, "connections_max = {}", self.connections_max);
            }
            if is_sealed {
                text.push_str("tls_required = true\n");
            }
        }
        for (section, is_websocket) in [("mqtt", false), ("http", true)] {
            let of_door = listeners.iter().filter(|it| it.is_websocket == is_websocket);
            self.door(section, &of_door.collect::<Vec<_>>(), &mut text);
        }
        self.tls(&listeners, &mut text);
        self.people.write(&mut text, &mut self.left);
        if !self.left.is_empty() {
            let _ = write!(text, "\n# Not taken:\n{}", self.left);
        }
        text
    }

    /// Writes where a door listens: at one address, rather at one that others can reach.
    fn door(&mut self, section: &str, listeners: &[&Listener], text: &mut String) {
        let Some(chosen) = listeners.iter().find(|it| !it.is_local()).or(listeners.first()) else {
            return;
        };
        let _ = write!(text, "\n[{section}]\n");
        if section == "http" {
            text.push_str("# The WebSocket is /mqtt there.\n");
        }
        let mut address = chosen.address();
        if !self.people.has_users() && !chosen.is_local() {
            let _ = writeln!(text, "# {address}, once there are users to let in from elsewhere.");
            address = format!("127.0.0.1:{}", chosen.port.unwrap_or(1883));
        }
        let _ = writeln!(text, "address = {}", written(&address));
        for other in listeners.iter().filter(|it| !std::ptr::eq(**it, *chosen)) {
            // The port for TLS is opened beside the usual one.
            let is_beside =
                (chosen.port, other.port) == (Some(1883), Some(8883)) && other.has_tls();
            if !is_beside {
                let reason = "a door has one address, for clients with TLS and without";
                self.leave(&other.place, &other.address(), reason);
            }
        }
    }

    fn tls(&mut self, listeners: &[Listener], text: &mut String) {
        let mut all = listeners.iter().filter(|listener| listener.has_tls());
        let Some(first) = all.next() else { return };
        let path = |named: &Option<String>| {
            let named = named.as_deref().unwrap_or_default();
            written(&self.find(named).display().to_string())
        };
        let (certificate, key) = (path(&first.certificate), path(&first.key));
        let _ = write!(text, "\n[tls]\ncertificate = {certificate}\nkey = {key}\n");
        if let Some(asking) = listeners.iter().find(|it| it.needs_certificate) {
            text.push_str(
                "# Who has a certificate needs no password: its common name is the user.\n",
            );
            let _ = writeln!(text, "client_authorities = {}", path(&asking.authorities));
            if listeners.iter().all(|listener| listener.needs_certificate) {
                text.push_str("client_certificate_required = true\n");
            }
        }
        for other in all.filter(|other| other.certificate != first.certificate) {
            let certificate = other.certificate.as_deref().unwrap_or_default();
            self.leave(&other.place, certificate, "there is one certificate for all doors");
        }
    }
}

/// A text in TOML, in which nothing is a variable.
fn written(text: &str) -> String {
    quoted(&text.replace("${", "$${"))
}

/// The lines of a file that say something, and what they are called.
fn lines(path: &Path) -> Result<Vec<(String, String)>, Fault> {
    let text = file::text(path)?.replace("\r\n", "\n").replace('\r', "\n");
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let lines = text.lines().enumerate().map(|(index, line)| (index, line.trim()));
    let said = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    Ok(said.map(|(index, line)| (format!("{name} {}", index + 1), line.to_owned())).collect())
}

/// The files of a folder that Mosquitto reads, in its order.
fn included(folder: &Path) -> Result<Vec<PathBuf>, Fault> {
    let failed = |reason| Fault::File { path: folder.to_owned(), reason };
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let is_conf = path.extension().is_some_and(|it| it.eq_ignore_ascii_case("conf"));
        if is_conf && path.is_file() {
            files.push(path);
        }
    }
    files.sort_unstable();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Environment, Settings, check};
    use courant::AccessOptions;

    /// As `mosquitto_passwd` of Mosquitto 2 writes it, and that of version 1.
    const PASSWORDS: &str = "\
ann:$7$101$hltIIVvWZUogTWui$xlx1UvP1QbcV/RMeVHgcjlhqQAUw/N4s43Ks2NvJ2z+Qs4vHCeovL7QoHSW85kiMzt1/M3t\
EHMSlEhU94ZzzYQ==
bob:$6$u8fu7bgaad7pgKn0$gWSMPB9JZtqH3nFACU+o6ZwlHWaejLSYZfuDb4DJZnAaR4QZnUQQaYWL4HDgJELklUOF0Ei5orT\
sCq3PsiYgGQ==
";

    /// The text that files become, of which the first is the configuration, and what it means.
    fn imported(files: &[(&str, &str)]) -> (String, Settings) {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = folder.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let text = import(&folder.path().join(files[0].0)).unwrap();
        let ours = folder.path().join("courant.toml");
        std::fs::write(&ours, &text).unwrap();
        let config = check(&ours, &Environment::default());
        (text.clone(), config.unwrap_or_else(|faults| panic!("{faults}\n{text}")).settings)
    }

    #[test]
    fn listeners_become_doors() {
        let conf = "\
per_listener_settings false
listener 1883 localhost
listener 1884
max_connections 500
listener 8883
certfile /etc/cert.pem
keyfile key.pem
listener 9001
protocol websockets
listener 0 /run/mosquitto.sock
allow_anonymous false
password_file /somewhere/else/passwd
persistence true
max_queued_messages 7
connection other
remote_password 53cret
remotepassword 53cret
";
        let (text, settings) = imported(&[("mosquitto.conf", conf), ("passwd", PASSWORDS)]);
        assert_eq!(settings.mqtt_address.unwrap().to_string(), "0.0.0.0:1884");
        assert_eq!(settings.http_address.unwrap().to_string(), "0.0.0.0:9001");
        assert_eq!(settings.native_connections_max, 500);
        assert!(!settings.native_tls_required);
        assert_eq!(settings.tls_certificate, Some(PathBuf::from("/etc/cert.pem")));
        assert!(settings.tls_key.unwrap().is_absolute());
        for left in [
            "mosquitto.conf 2: listener localhost:1883",
            "mosquitto.conf 5: listener 0.0.0.0:8883",
            "mosquitto.conf 10: listener 0 /run/mosquitto.sock",
            "mosquitto.conf 14: max_queued_messages 7: each client has a queue",
            "mosquitto.conf 15: connection: this broker connects",
            "mosquitto.conf 17: remotepassword: no option",
        ] {
            assert!(text.contains(&format!("#   {left}")), "{left}: {text}");
        }
        assert!(!text.contains("53cret"), "{text}");
        let usual = "listener 1883\nallow_anonymous true\nlistener 8883\ncertfile a\nkeyfile b\n";
        let (text, settings) = imported(&[("m.conf", usual)]);
        assert_eq!(settings.mqtt_address.unwrap().to_string(), "127.0.0.1:1883", "no users");
        assert!(!text.contains("Not taken"), "{text}");
    }

    #[test]
    fn clients_go_on_with_certificates() {
        let conf = "\
listener 8883
certfile cert.pem
keyfile key.pem
cafile ca.pem
require_certificate true
use_identity_as_username true
acl_file acl
";
        let acl = "user device-7\ntopic write sensors/7\n";
        let (text, settings) = imported(&[("m.conf", conf), ("acl", acl)]);
        assert!(settings.native_tls_required && settings.tls_client_certificate_required);
        assert!(settings.tls_client_authorities.unwrap().ends_with("ca.pem"));
        assert_eq!(settings.mqtt_address.unwrap().to_string(), "0.0.0.0:8883");
        let user = &settings.access.users[0];
        assert_eq!((&*user.name, &user.password_hash), ("device-7", &None));
        assert_eq!(user.roles, ["topics of device-7"]);
        assert!(!text.contains("Not taken"), "{text}");
    }

    #[test]
    fn users_keep_passwords_and_topics() {
        let acl = "\
topic read news/#
user ann
topic sensors/+/temperature
topic read v1.0/*
topic write v1.0/x
user bob
topic read a/#
topic deny a/secret
topic read b
topic deny home/bob/safe
user carl
topic read c
pattern readwrite home/%u/#
pattern read %c/x%u
";
        let included = "password_file passwd\nacl_file acl\n";
        let files = [
            ("mosquitto.conf", "include_dir conf.d\n"),
            ("conf.d/a.conf", included),
            ("conf.d/b.bak", "rubbish"),
            ("passwd", PASSWORDS),
            ("acl", acl),
        ];
        let (text, settings) = imported(&files);
        let AccessOptions { users, roles } = settings.access;
        let hashes: Vec<_> = users.iter().map(|user| user.password_hash.as_deref()).collect();
        let hash = |line: &'static str| line.split_once(':').map(|(_, hash)| hash);
        assert_eq!(hashes, PASSWORDS.lines().map(hash).collect::<Vec<_>>());
        let own: Vec<_> = users.iter().map(|user| user.roles.join("+")).collect();
        assert_eq!(own, ["topics of ann+everybody", "topics of bob"]);
        let lists: Vec<_> =
            roles.iter().map(|role| (role.publish.join(" "), role.consume.join(" "))).collect();
        let lists: Vec<_> = lists.iter().map(|(a, b)| (a.as_str(), b.as_str())).collect();
        assert_eq!(
            lists,
            [
                ("home.%u.#", "home.%u.#"),
                ("sensors.*.temperature v1/0.x", "sensors.*.temperature"),
                ("", "b"),
            ]
        );
        for left in [
            "acl 1: as long as there are users",
            "acl 4: no pattern means the same as v1.0/*",
            "acl 7: a role cannot leave out a/secret",
            "acl 10: so this user",
            "acl 12: the user carl has no password",
            "acl 14: no pattern",
        ] {
            assert!(text.contains(&format!("#   {left}")), "{left}: {text}");
        }
    }

    #[test]
    fn files_are_read_however_they_were_saved() {
        let conf = "listener 1883\npassword_file passwd\nacl_file acl\n";
        let acl = "user ann\ntopic read a/b\n";
        let plain = imported(&[("m.conf", conf), ("passwd", PASSWORDS), ("acl", acl)]).0;
        let windows =
            |text: &str| format!("\u{feff}# saved again\r\n{}", text.replace('\n', "\r\n"));
        let (conf, acl) =
            (conf.replace(' ', "\t "), acl.replace(' ', "\t").replace("topic", "Topic"));
        let files =
            [windows(&conf.replace("listener", " Listener")), windows(PASSWORDS), windows(&acl)];
        let again = imported(&[("m.conf", &files[0]), ("passwd", &files[1]), ("acl", &files[2])]).0;
        assert_eq!(again, plain);
        let files = files.map(|text| text.replace("\r\n", "\r"));
        let again = imported(&[("m.conf", &files[0]), ("passwd", &files[1]), ("acl", &files[2])]).0;
        assert_eq!(again, plain);
    }

    #[test]
    fn another_file_is_none() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.conf");
        std::fs::write(&path, "server { listen 80; }\n").unwrap();
        assert!(import(&path).unwrap_err().to_string().contains("no option of Mosquitto"));
        std::fs::write(&path, "password_file nowhere\n").unwrap();
        assert!(import(&path).unwrap_err().to_string().contains("nowhere"));
    }
}
