//! `courant token`: manages the tokens of stored users.

use std::io::Write as _;

use clap::{Args, Subcommand};
use courant_wire::admin::{NewToken, Request, Token};

use super::CommonFlags;
use crate::cli::folder_report::{print, print_json, warn};
use crate::cli::moment::moment_text;
use crate::cli::session::expect_answer;
use crate::quantity::parse_ms;

const HELP: &str = "\
A client sends a token by itself, or as its user's password. To rotate a token,
create a second one, give it to the clients, and then remove the first.

Examples:
  courant token create d17 --name main --expires 90d
  courant token ls d17
  courant token rm d17 main
";

/// Create, list and remove the tokens of a user
#[derive(Debug, Subcommand)]
#[command(after_help = HELP)]
pub(crate) enum Tokens {
    /// Create a token and print it. It cannot be shown again
    #[command(after_help = HELP)]
    Create {
        #[command(flatten)]
        of: Owner,
        /// A name that none of the user's tokens has
        #[arg(long, default_value = "main")]
        name: String,
        /// The token's lifetime, such as 90d. By default, it never expires
        #[arg(long, value_name = "TIME", value_parser = parse_ms)]
        expires: Option<u64>,
    },
    /// List the tokens of a user
    #[command(name = "ls", visible_alias = "list")]
    List(Owner),
    /// Remove a token, and close the connections that use it
    #[command(name = "rm", visible_aliases = ["delete", "revoke"])]
    Remove {
        #[command(flatten)]
        of: Owner,
        /// The name of the token
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Owner {
    /// The user that the token belongs to
    #[arg(value_name = "USER")]
    owner: String,

    #[command(flatten)]
    common: CommonFlags,
}

/// Returns true for a token that an import could have created.
pub(super) fn looks_imported(name: &str, expires: bool) -> bool {
    !expires && name.parse().is_ok_and(|it: usize| it <= courant::limits::TOKENS_PER_USER_MAX)
}

impl Tokens {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Create { of: Owner { owner, common }, name, expires } => {
                if looks_imported(&name, expires.is_some()) {
                    warn(&format!(
                        "the name {name:?} is that of an imported token, so `courant user import` \
                         can replace it. To prevent that, use a name with letters"
                    ));
                }
                let mut new = NewToken::default();
                (new.user, new.name, new.expires_in_ms) = (owner, name, expires);
                let made = expect_answer!(Token, common.ask(Request::CreateToken(new)).await?)?;
                if common.json {
                    return print_json(&made);
                }
                let _ = writeln!(std::io::stderr(), "Save this token. It cannot be shown again.");
                print(&(made.token.unwrap_or_default().0 + "\n"))
            }
            Self::List(Owner { owner, common }) => {
                let answer = common.ask(Request::ShowUser { name: owner }).await?;
                let row =
                    |it: &Token| [it.name.clone(), it.expires.map_or("never".into(), moment_text)];
                common.print(&expect_answer!(User, answer)?.tokens, ["Token", "Expires"], row)
            }
            Self::Remove { of: Owner { owner, common }, name } => {
                let object = format!("token:{name}");
                common.change(Request::DeleteToken { user: owner, name }, "removed", object).await
            }
        }
    }
}
