//! Users and roles, the two lists in a configuration file that are not plain options.
//!
//! Only a file can contain them, because a command line is visible to all local users. Two tables
//! define their fields, as for options. Credentials never appear in errors or other output.

use std::path::Path;

use courant::{AccessOptions, RoleOptions, UserOptions};

use super::fault::Fault;
use super::node::Node;

/// How a value is written, and where it is kept.
pub(super) enum Cell<T> {
    /// Text.
    Text(fn(&mut T) -> &mut String),
    /// Text, or nothing.
    Maybe(fn(&mut T) -> &mut Option<String>),
    /// A list of text.
    List(fn(&mut T) -> &mut Vec<String>),
}

/// One key of an entry.
pub(super) struct Column<T> {
    /// The key.
    pub(super) name: &'static str,
    /// How it is written.
    pub(super) cell: Cell<T>,
    /// The description for the reference.
    #[cfg_attr(not(test), allow(dead_code))] // the page is made from it
    pub(super) about: &'static str,
}

/// Keys of `[[users]]`.
pub(super) const USERS: &[Column<UserOptions>] = &[
    Column {
        name: "name",
        cell: Cell::Text(|user| &mut user.name),
        about: "Login name. Required, and must be unique",
    },
    Column {
        name: "password_hash",
        cell: Cell::Maybe(|user| &mut user.password_hash),
        about: "Password hash from `courant user hash`, or one imported from RabbitMQ or Mosquitto",
    },
    Column {
        name: "token_hashes",
        cell: Cell::List(|user| &mut user.token_hashes),
        about: "Token hashes from `courant user token`",
    },
    Column {
        name: "roles",
        cell: Cell::List(|user| &mut user.roles),
        about: "Names of the roles that grant the user's permissions",
    },
];

/// Keys of `[[roles]]`.
pub(super) const ROLES: &[Column<RoleOptions>] = &[
    Column {
        name: "name",
        cell: Cell::Text(|role| &mut role.name),
        about: "Name of the role. Required, and must be unique",
    },
    Column {
        name: "namespace",
        cell: Cell::Maybe(|role| &mut role.namespace),
        about: "Namespace that the role applies to. If it is omitted, the role applies to all \
                namespaces",
    },
    Column {
        name: "publish",
        cell: Cell::List(|role| &mut role.publish),
        about: "Name patterns that the role may publish to",
    },
    Column {
        name: "consume",
        cell: Cell::List(|role| &mut role.consume),
        about: "Name patterns that the role may consume from, purge and rewind",
    },
    Column {
        name: "configure",
        cell: Cell::List(|role| &mut role.configure),
        about: "Name patterns that the role may declare, bind and delete",
    },
    Column {
        name: "inspect",
        cell: Cell::List(|role| &mut role.inspect),
        about: "Name patterns whose counts and settings the role may view",
    },
];

/// The names of the two lists.
pub(super) const LISTS: [&str; 2] = ["users", "roles"];

/// Takes one of the lists out of a file.
pub(super) fn take(
    access: &mut AccessOptions,
    list: &str,
    node: &Node,
    path: &Path,
    faults: &mut Vec<Fault>,
) {
    let mut entries = Entries { list, path, faults };
    if list == "users" {
        access.users = entries.all(node, USERS);
    } else {
        access.roles = entries.all(node, ROLES);
        for (index, role) in access.roles.iter().enumerate() {
            let lists = [&role.publish, &role.consume, &role.configure, &role.inspect];
            for pattern in lists.into_iter().flatten() {
                if let Some(error) = courant::Pattern::regex_error(pattern) {
                    let allowed = format!("a valid regular expression ({error})");
                    entries.wrong(format!("roles[{index}]"), pattern, &allowed);
                }
            }
        }
    }
}

struct Entries<'a> {
    list: &'a str,
    path: &'a Path,
    faults: &'a mut Vec<Fault>,
}

impl Entries<'_> {
    fn all<T: Default>(&mut self, node: &Node, columns: &[Column<T>]) -> Vec<T> {
        let nodes = match node {
            Node::List(nodes) => nodes.as_slice(),
            Node::Null => &[],
            _ => {
                let key = self.list.to_owned();
                self.wrong(key, node.kind(), "a list of tables, written [[…]] in TOML");
                return Vec::new();
            }
        };
        let numbered = nodes.iter().enumerate();
        numbered.map(|(index, node)| self.one(index, node, columns)).collect()
    }

    fn one<T: Default>(&mut self, index: usize, node: &Node, columns: &[Column<T>]) -> T {
        let mut entry = T::default();
        let place = format!("{}[{index}]", self.list);
        let Node::Table(table) = node else {
            self.wrong(place, node.kind(), "a table");
            return entry;
        };
        for (name, node) in table {
            let key = format!("{place}.{name}");
            if let Some(column) = columns.iter().find(|column| column.name == name) {
                self.cell(&mut entry, column, key, node);
            } else {
                let known = columns.iter().map(|column| format!("{place}.{}", column.name));
                let known: Vec<String> = known.collect();
                let known = known.iter().map(String::as_str);
                self.faults.push(Fault::unknown(self.path.display().to_string(), &key, known));
            }
        }
        entry
    }

    fn cell<T>(&mut self, entry: &mut T, column: &Column<T>, key: String, node: &Node) {
        match (&column.cell, node) {
            (Cell::Text(at), Node::Text(text)) => at(entry).clone_from(text),
            (Cell::Maybe(at), Node::Text(text)) => *at(entry) = Some(text.clone()),
            (Cell::List(at), Node::List(nodes)) => {
                let texts = nodes.iter().map(|node| match node {
                    Node::Text(text) => Some(text.clone()),
                    _ => None,
                });
                match texts.collect() {
                    Some(texts) => *at(entry) = texts,
                    None => self.wrong(key, "a list with other values", "a list of strings"),
                }
            }
            (Cell::List(_), _) => self.wrong(key, node.kind(), "a list of strings"),
            (Cell::Text(_) | Cell::Maybe(_), _) => {
                self.wrong(key, node.kind(), "a string in quotes");
            }
        }
    }

    fn wrong(&mut self, key: String, what: &str, allowed: &str) {
        let place = self.path.display().to_string();
        let (value, allowed) = (what.to_owned(), allowed.to_owned());
        self.faults.push(Fault::Value { place, key, value, allowed });
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Environment, check};

    fn checked(content: &str) -> Result<courant::AccessOptions, String> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.yaml");
        std::fs::write(&path, content).unwrap();
        let environment = Environment::of(&[("HASH", &"ab".repeat(32))]);
        let checked = check(&path, &environment).map(|config| config.settings.access);
        checked.map_err(|faults| faults.to_string())
    }

    #[test]
    fn users_and_roles_are_taken() {
        let access = checked(
            "users:\n- {name: shop, token_hashes: ['${HASH}'], roles: [orders]}\n\
             roles:\n- {name: orders, namespace: /, publish: [orders.*], inspect: ['#']}\n",
        );
        let access = access.unwrap();
        assert_eq!(access.users[0].name, "shop");
        assert_eq!(access.users[0].token_hashes, ["ab".repeat(32)]);
        assert_eq!(access.users[0].roles, ["orders"]);
        assert_eq!(access.roles[0].namespace.as_deref(), Some("/"));
        assert_eq!(access.roles[0].publish, ["orders.*"]);
        assert_eq!(access.roles[0].consume, [""; 0]);
    }

    #[test]
    fn faults_name_the_entry_and_no_credential() {
        for (content, part) in [
            ("users: {name: a}", "users = a table: must be a list of tables"),
            ("users: [a]", "users[0] = a string: must be a table"),
            ("users: [{nme: a}]", "unknown key users[0].nme; did you mean users[0].name?"),
            ("roles: [{name: 5}]", "roles[0].name = a number: must be a string in quotes"),
            ("roles: [{name: r, publish: x}]", "publish = a string: must be a list of strings"),
            ("users: [{name: u, token_hashes: [53cret]}]", "token hash 1"),
            ("users: [{name: u, password_hash: 53cret}]", "password hash"),
            ("users: [{name: u, password_hash: [53cret]}]", "= a list: must be a string"),
            ("users: [{name: u, roles: [r]}]", "user \"u\""),
        ] {
            let faults = checked(content).unwrap_err();
            assert!(faults.contains(part), "{content}: {faults}");
            assert!(!faults.contains("53cret"), "{faults}");
        }
    }
}
