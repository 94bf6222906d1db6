//! Converts `mosquitto.conf`, with its included, password and ACL files, to a configuration.
//!
//! `source.rs` parses the options, `listener.rs` selects the listeners to import, and `people.rs`
//! converts users and ACLs. If a restriction cannot be converted, the import grants less and adds
//! a warning. Other unsupported options are listed in comments. The only credentials in the
//! output are password hashes.

mod listener;
mod options;
mod people;
mod source;

use std::fmt::Write as _;
use std::path::Path;

use self::listener::{Listener, Selection};
use self::people::People;
use self::source::{Rule, Source};
use crate::config::{Fault, file};
use crate::import::listener::AnonymousNetworks;
use crate::import::output::{comments, literal, title};
use crate::import::polestar::ImportError;

/// The result of an import.
#[derive(Debug)]
pub(crate) struct Imported {
    /// The configuration in TOML.
    pub(crate) text: String,
    /// The differences that affect who can connect, what clients may do, or what they receive.
    pub(crate) warnings: Vec<String>,
}

/// The differences from the original configuration.
#[derive(Debug, Default)]
struct Report {
    warnings: Vec<String>,
    ignored: Vec<String>,
}

impl Report {
    fn warn(&mut self, place: &str, consequence: &str) {
        self.warnings.push(format!("{place}: {consequence}"));
    }

    fn ignore(&mut self, place: &str, reason: &str) {
        self.ignored.push(format!("{place}: {reason}"));
    }
}

/// Converts the configuration at `path`. The names of all roles start with `role_prefix`.
pub(crate) fn import(
    path: &Path,
    networks: &AnonymousNetworks,
    role_prefix: &str,
) -> Result<Imported, ImportError> {
    let mut report = Report::default();
    let source = Source::read(path, &mut report)?;
    let selection = Selection::new(&source.listeners, &mut report);
    let main = selection.main().unwrap_or(&source.global);
    let mut people = people(&source, main, &selection, networks, &mut report)?;

    let mut text = title(path, "mosquitto");
    let limits = [main.connections_max, source.connections_max];
    let connections_max = limits.into_iter().flatten().min();
    if main.has_tls() || connections_max.is_some() {
        text.push_str("\n[native]\n# These options apply to all protocols.\n");
        if let Some(max) = connections_max {
            let _ = writeln!(text, "connections_max = {max}");
        }
        if main.has_tls() {
            text.push_str("tls_required = true\n");
        }
    }
    text.push_str("\n[mqtt]\n");
    for (key, value) in &source.session_limits {
        let _ = writeln!(text, "{key} = {value}");
    }
    let anonymous = people.anonymous().map_or_default(|user| networks.keys(user));
    selection.write(people.has_users(), &anonymous, &mut text, &mut report);
    // A user without credentials is valid only if a listener names it.
    if !text.contains(&anonymous) {
        people.lock_anonymous();
    }
    write_tls(&source, main, &selection, &mut text, &mut report);
    people.write(role_prefix, &mut text, &mut report);
    text.push_str(&comments("Warnings", &report.warnings));
    text.push_str(&comments("Not imported", &report.ignored));
    Ok(Imported { text, warnings: report.warnings })
}

/// Reads the users and ACLs of the main listener. Those of other listeners are not merged in,
/// because they would then apply on a port where they did not before.
fn people(
    source: &Source,
    main: &Listener,
    selection: &Selection<'_>,
    networks: &AnonymousNetworks,
    report: &mut Report,
) -> Result<People, Fault> {
    let mut people = People::new(main.is_client_id_the_user);
    let mut needs_login = main.needs_certificate || main.allows_anonymous == Some(false);
    let acl_count = main.rules.iter().filter(|rule| matches!(rule, Rule::Acl(_))).count();
    for rule in &main.rules {
        // With only a password file, anonymous clients may do as much as any user.
        needs_login |= main.allows_anonymous != Some(true) || !matches!(rule, Rule::Passwords(_));
        match rule {
            Rule::Passwords(path) => people.read_passwords(&source.find(path), report)?,
            Rule::Acl(path) if acl_count == 1 => people.read_acl(&source.find(path), report)?,
            Rule::Acl(path) => {
                people.restrict();
                report.warn(path, "several ACL files cannot be combined, so users have no roles");
            }
            Rule::Plugin(path) => {
                people.restrict();
                let consequence = if acl_count == 1 {
                    "this plugin is not supported, so only the ACL file restricts users"
                } else {
                    "this plugin is not supported and may restrict access, so users have no roles"
                };
                report.warn(&format!("plugin {path}"), consequence);
            }
        }
    }
    if selection.verifier().is_some_and(|listener| listener.is_identity) {
        people.add_certificate_users();
        let consequence = "only the listed users can log in. Add a user for each other certificate";
        report.warn("use_identity_as_username", consequence);
    }
    if main.is_client_id_the_user {
        let consequence = "clients keep their own IDs, so each needs one that is unique and stable";
        report.warn("use_username_as_clientid", consequence);
    }
    if !networks.is_empty() {
        people.add_anonymous();
        if main.allows_anonymous != Some(true) {
            report.warn("--anonymous", "admits clients although allow_anonymous is not true");
        }
        let consequence = "the dashboard and the courant commands need a login. Start the broker \
                           with COURANT_ADMIN_USER and COURANT_ADMIN_PASSWORD";
        report.warn("--anonymous", consequence);
    } else if people.has_users() && main.allows_anonymous == Some(true) {
        report.warn(
            "allow_anonymous true",
            "every client must log in, unless you import the file with --anonymous NETWORK",
        );
    }
    if needs_login && !people.has_users() {
        people.add_placeholder();
        let consequence = "Mosquitto restricts access, but no user could be imported. Nobody can \
                           log in until you replace the user \"placeholder\"";
        report.warn("users", consequence);
    }
    Ok(people)
}

fn write_tls(
    source: &Source,
    main: &Listener,
    selection: &Selection<'_>,
    text: &mut String,
    report: &mut Report,
) {
    let listeners = std::iter::once(main).chain(selection.tls).chain(&source.listeners);
    let mut secure = listeners.filter(|it| it.has_tls());
    let Some(first) = secure.next() else { return };
    let path = |named: &Option<String>| {
        let path = source.find(named.as_deref().unwrap_or_default());
        // A relative path would be resolved from wherever the result is saved.
        literal(&std::path::absolute(&path).unwrap_or(path).display().to_string())
    };
    let (certificate, key) = (path(&first.certificate), path(&first.key));
    let _ = write!(text, "\n[tls]\ncertificate = {certificate}\nkey = {key}\n");
    if let Some(verifier) = selection.verifier() {
        let _ = writeln!(text, "client_ca_file = {}", path(&verifier.ca_file));
        if main.needs_certificate {
            text.push_str("client_certificate_required = true\n");
        }
        if verifier.ca_file.is_none() {
            let consequence = "has no cafile. Set tls.client_ca_file to one file with all CAs";
            report.warn(&verifier.name(), consequence);
        }
        if !verifier.is_identity {
            let consequence = "a client whose certificate has a user's name as its common name \
                               now logs in as that user without a password";
            report.warn(&verifier.name(), consequence);
        }
    }
    for other in secure.filter(|other| other.certificate != first.certificate) {
        report.warn(&other.name(), "its certificate is not used, because listeners share one");
    }
}

/// Returns the lines of a file that are not comments, each with its file name and number.
fn lines(path: &Path) -> Result<Vec<(String, String)>, Fault> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let lines = file::lines(path)?.into_iter();
    Ok(lines.map(|(number, line)| (format!("{name} {number}"), line)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Environment, Settings, check};
    use courant::AccessOptions;
    use std::path::PathBuf;

    /// As `mosquitto_passwd` of Mosquitto 2 writes it, and that of version 1.
    const PASSWORDS: &str = "\
ann:$7$101$hltIIVvWZUogTWui$xlx1UvP1QbcV/RMeVHgcjlhqQAUw/N4s43Ks2NvJ2z+Qs4vHCeovL7QoHSW85kiMzt1/M3t\
EHMSlEhU94ZzzYQ==
bob:$6$u8fu7bgaad7pgKn0$gWSMPB9JZtqH3nFACU+o6ZwlHWaejLSYZfuDb4DJZnAaR4QZnUQQaYWL4HDgJELklUOF0Ei5orT\
sCq3PsiYgGQ==
";

    fn import(path: &Path) -> Result<Imported, ImportError> {
        super::import(path, &AnonymousNetworks::default(), "")
    }

    /// The text that files become, of which the first is the configuration, and what it means.
    fn imported(files: &[(&str, &str)]) -> (String, Settings) {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = folder.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let text = import(&folder.path().join(files[0].0)).unwrap().text;
        let ours = folder.path().join("courant.toml");
        std::fs::write(&ours, &text).unwrap();
        let config = check(&ours, &Environment::default());
        (text.clone(), config.unwrap_or_else(|faults| panic!("{faults}\n{text}")).settings)
    }

    #[test]
    fn one_listener_is_imported_for_each_protocol() {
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
        assert_eq!(settings.mqtt_tls_address.unwrap().to_string(), "0.0.0.0:8883");
        assert_eq!(settings.native.connections_max, 500);
        assert!(!settings.native.tls_required);
        assert_eq!(settings.tls_certificate, Some(PathBuf::from("/etc/cert.pem")));
        assert!(settings.tls_key.unwrap().is_absolute());
        for left in [
            "mosquitto.conf 2: listener localhost:1883",
            "mosquitto.conf 10: listener 0 /run/mosquitto.sock",
            "mosquitto.conf 14: max_queued_messages 7: a full session",
            "mosquitto.conf 15: connection: bridges",
            "mosquitto.conf 17: remotepassword: not a Mosquitto option",
        ] {
            assert!(text.contains(&format!("#   {left}")), "{left}: {text}");
        }
        assert!(!text.contains("53cret"), "{text}");
        let usual = "listener 1883\nallow_anonymous true\nlistener 8883\ncertfile a\nkeyfile b\n";
        let (text, settings) = imported(&[("m.conf", usual)]);
        assert_eq!(settings.mqtt_address.unwrap().to_string(), "127.0.0.1:1883", "no users");
        assert!(!text.contains("Not imported"), "{text}");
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
        assert!(settings.native.tls_required && settings.tls_client_certificate_required);
        assert!(settings.tls_client_authorities.unwrap().ends_with("ca.pem"));
        assert_eq!(settings.mqtt_address.unwrap().to_string(), "0.0.0.0:8883");
        let user = &settings.access.users[0];
        assert_eq!((&*user.name, &user.password_hash), ("device-7", &None));
        assert_eq!(user.roles, ["topics of device-7"]);
        assert!(!text.contains("Not imported"), "{text}");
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
                ("$exchange:home.%u.#", "home.%u.#"),
                ("$exchange:sensors.*.temperature $exchange:v1/0.x", "sensors.*.temperature"),
                ("", "b"),
            ]
        );
        for left in [
            "acl 1: anonymous clients",
            "acl 4: ann loses all of v1.0/*",
            "acl 7: bob loses all of a/#, because a role cannot deny a/secret",
            "acl 10: bob loses all `pattern` lines",
            "acl 12: the user carl has no password",
            "acl 14: every user loses",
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
        assert!(import(&path).unwrap_err().to_string().contains("not a Mosquitto configuration"));
        std::fs::write(&path, "password_file nowhere\n").unwrap();
        assert!(import(&path).unwrap_err().to_string().contains("nowhere"));
    }
}
