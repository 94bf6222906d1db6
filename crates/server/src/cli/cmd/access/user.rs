//! `courant user`: manages stored users, and generates credentials for a configuration file.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use courant::access::{hash_password, new_token};
use courant_wire::admin::{NewUser, Request, Secret, User};

use super::password::read_password;
use super::{CommonFlags, Named, import, open};
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::print;
use crate::cli::session::expect_answer;

const HELP: &str = "\
The broker stores these users, and changes apply at once on all nodes. A change
requires the built-in role admin. The first administrator comes from the variables
COURANT_ADMIN_USER and COURANT_ADMIN_PASSWORD, or from the configuration file.

Examples:
  courant user set ann --role admin --password-stdin
  courant user set d17 --role devices && courant token create d17
  courant user set d17 --disable
  courant user import users.jsonl
  printf '%s' \"$PASSWORD\" | courant user hash
";

/// Create, list and remove users
#[derive(Debug, Subcommand)]
#[command(after_help = HELP)]
pub(crate) enum Users {
    /// Create or change a user. Omitted options keep their values
    #[command(after_help = HELP)]
    Set(Set),
    /// List the users
    #[command(name = "ls", visible_alias = "list")]
    List(CommonFlags),
    /// Remove a user, and close its connections
    #[command(name = "rm", visible_alias = "delete")]
    Remove(Named),
    /// Create or change many users. If a line is invalid, nothing changes
    Import {
        /// One JSON object per line, with the keys of users in a configuration file
        file: PathBuf,
        #[command(flatten)]
        common: CommonFlags,
    },
    /// Read a password from stdin, and print its hash for a configuration file or an import
    Hash,
    /// Print a new token, and its hash for a configuration file or an import
    Token,
}

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct Set {
    #[command(flatten)]
    named: Named,

    /// Replace the user's roles. Repeat the option for several roles
    #[arg(long = "role", value_name = "ROLE")]
    roles: Option<Vec<String>>,

    /// Give the user another role
    #[arg(long = "add-role", value_name = "ROLE")]
    add_roles: Vec<String>,

    /// Remove a role from the user
    #[arg(long = "remove-role", value_name = "ROLE")]
    remove_roles: Vec<String>,

    /// Read the new password from stdin. Connections that use the old one are closed
    #[arg(long)]
    password_stdin: bool,

    /// Remove the password
    #[arg(long, conflicts_with = "password_stdin")]
    no_password: bool,

    /// Deny all logins, and close the user's connections
    #[arg(long)]
    disable: bool,

    /// Allow logins again
    #[arg(long, conflicts_with = "disable")]
    enable: bool,
}

impl Users {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Set(set) => {
                let (Named { name, common }, mut new) = (set.named, NewUser::default());
                (new.name, new.roles) = (name.clone(), set.roles);
                (new.add_roles, new.remove_roles) = (set.add_roles, set.remove_roles);
                new.disabled = (set.disable || set.enable).then_some(set.disable);
                let password = set.password_stdin.then(read_password).transpose()?;
                new.password = password.or(set.no_password.then(String::new)).map(Secret);
                common.change(Request::SetUser(new.into()), "set", format!("user:{name}")).await
            }
            Self::List(common) => {
                let titles = ["User", "Source", "State", "Password", "Tokens", "Roles"];
                common.print(&all(&common.endpoint).await?, titles, row)
            }
            Self::Remove(Named { name, common }) => {
                let object = format!("user:{name}");
                common.change(Request::DeleteUser { name }, "removed", object).await
            }
            Self::Import { file, common } => import::file(&file, &common).await,
            Self::Hash => print(&format!("{}\n", hash_password(&read_password()?)?)),
            Self::Token => {
                let made = new_token()?;
                print(&format!("token: {}\nhash:  {}\n", made.token, made.hash))
            }
        }
    }
}

/// Returns all users.
pub(super) async fn all(endpoint: &Endpoint) -> anyhow::Result<Vec<User>> {
    let page = |answer| expect_answer!(Users, answer);
    open(endpoint).await?.all(|after| Request::ListUsers { after, count: Some(200) }, page).await
}

fn row(user: &User) -> [String; 6] {
    let state = if user.disabled { "disabled" } else { "enabled" };
    let password = if user.has_password { "yes" } else { "no" };
    let (tokens, roles) = (user.tokens.len().to_string(), user.roles.join(", "));
    [&user.name, &user.source, state, password, &tokens, &roles].map(str::to_owned)
}
