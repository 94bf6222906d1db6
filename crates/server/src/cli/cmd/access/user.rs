//! `courant user`: manages stored users, and generates credentials for a configuration file.

use clap::{Args, Subcommand};
use courant::access::{hash_password, new_token};
use courant_wire::admin::{Answer, NewUser, Request, Secret, User};

use super::owned::{self, Remove};
use super::password::read_password;
use super::{CommonFlags, Named, import, open};
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::{print, warn};
use crate::cli::session::expect_answer;

const HELP: &str = "\
The broker stores these users, and changes apply at once on all nodes. A change
requires the built-in role admin. The first administrator comes from the variables
COURANT_ADMIN_USER and COURANT_ADMIN_PASSWORD, or from the configuration file.

Examples:
  courant user set ann --role admin --password-stdin
  courant user set d17 --role devices && courant token create d17
  courant user set d17 --disable
  courant user rm ann --new-owner bob
  courant user import users.jsonl --dry-run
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
    Remove(Remove),
    /// Create or change many users. If a line is invalid, nothing changes
    Import(import::ImportFile),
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
                let lost = lost_roles(&common, &new).await?;
                common.change(Request::SetUser(new.into()), "set", format!("user:{name}")).await?;
                for role in lost {
                    warn(&format!(
                        "user {name:?} no longer has the role {role:?}, because --role replaces \
                         all roles. To add one, use --add-role"
                    ));
                }
                if set.disable {
                    owned::warn_of_disabled(&common.endpoint, &name).await;
                }
                Ok(())
            }
            Self::List(common) => {
                let titles = ["User", "Source", "State", "Password", "Tokens", "Roles"];
                common.print(&all(&common.endpoint).await?, titles, row)
            }
            Self::Remove(remove) => remove.run().await,
            Self::Import(import) => import.run().await,
            Self::Hash => print(&format!("{}\n", hash_password(&read_password()?)?)),
            Self::Token => {
                let made = new_token()?;
                print(&format!("token: {}\nhash:  {}\n", made.token, made.hash))
            }
        }
    }
}

/// Returns the roles that a user loses although the definition does not name them.
async fn lost_roles(common: &CommonFlags, new: &NewUser) -> anyhow::Result<Vec<String>> {
    let Some(roles) = &new.roles else { return Ok(Vec::new()) };
    let old = common.look_up(Request::ShowUser { name: new.name.clone() }).await?;
    let Some(Answer::User(mut old)) = old else { return Ok(Vec::new()) };
    let named = [roles, &new.add_roles, &new.remove_roles];
    old.roles.retain(|role| !named.iter().any(|it| it.contains(role)));
    Ok(old.roles)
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
