//! Users and roles, the two lists in a configuration file that are not plain options.
//!
//! Only a file can contain them, because a command line is visible to all local users. Two tables
//! define their fields, as for options. Credentials never appear in errors or other output.

use std::path::Path;

use courant::{RoleOptions, UserOptions};

use super::fault::Fault;
use super::lists::{Cell, Column, List, columns};
use super::node::Node;

// `Access` checks that users and roles have unique names.
pub(super) const USERS: List<UserOptions> =
    List { name: "users", header: "[[…]]", columns: USER_KEYS, required: &[], unique: None };
pub(super) const ROLES: List<RoleOptions> =
    List { name: "roles", header: "[[…]]", columns: ROLE_KEYS, required: &[], unique: None };

/// Keys of `[[users]]`.
const USER_KEYS: &[Column<UserOptions>] = columns! {
    "name" => Text(name),
        "Login name. Required, and must be unique";
    "password_hash" => MaybeText(password_hash),
        "Password hash from `courant user hash`, or one imported from RabbitMQ or Mosquitto";
    "token_hashes" => Texts(token_hashes),
        "Token hashes from `courant user token`";
    "roles" => Texts(roles),
        "Names of the roles that grant the user's permissions";
};

/// Keys of `[[roles]]`.
const ROLE_KEYS: &[Column<RoleOptions>] = columns! {
    "name" => Text(name),
        "Name of the role. Required, and must be unique";
    "namespace" => MaybeText(namespace),
        "Namespace that the role applies to. If it is omitted, the role applies to all \
         namespaces";
    "publish" => Texts(publish),
        "Name patterns that the role may publish to";
    "consume" => Texts(consume),
        "Name patterns that the role may consume from, purge and rewind";
    "configure" => Texts(configure),
        "Name patterns that the role may declare, bind and delete";
    "inspect" => Texts(inspect),
        "Name patterns whose counts and settings the role may view";
    "impersonate" => Flag(publish, courant::access::IMPERSONATE),
        "Permits any value in the AMQP property `user_id`. The default is `false`";
};

/// Reads the roles, and checks their regular expressions.
pub(super) fn roles(node: &Node, path: &Path, faults: &mut Vec<Fault>) -> Vec<RoleOptions> {
    let roles = ROLES.read(node, path, faults);
    for (index, role) in roles.iter().enumerate() {
        let lists = [&role.publish, &role.consume, &role.configure, &role.inspect];
        for pattern in lists.into_iter().flatten() {
            if let Some(error) = courant::Pattern::regex_error(pattern) {
                let allowed = format!("a valid regular expression ({error})");
                let key = format!("roles[{index}]");
                faults.push(Fault::value(path.display(), &key, pattern, &allowed));
            }
        }
    }
    roles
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
