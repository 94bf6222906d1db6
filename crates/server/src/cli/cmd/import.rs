//! `courant import`: imports the configuration or definitions of another broker.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use clap::{Args, Subcommand};
use courant::Refusal;
use courant::access::Networks;
use courant_wire::admin::{Collection, List, Policy, Queue, Request};

use crate::cli::cmd::access::import::{self as store, Replace, RoleConflict};
use crate::cli::cmd::push::is_unsupported;
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::{plural, print, warn};
use crate::cli::progress::Progress;
use crate::cli::refused::Refused;
use crate::cli::session::{Session, expect_answer};
use crate::encoding;
use crate::import::listener::AnonymousNetworks;
use crate::import::mosquitto;
use crate::import::rabbitmq::definitions::Definitions;
use crate::import::rabbitmq::plan::Plan;
use crate::import::rabbitmq::policy::compile;
use crate::import::rabbitmq::users;
use crate::visible::one_line;

const HELP: &str = "\
To export the definitions from RabbitMQ, run 'rabbitmqctl export_definitions FILE'
or use \"Export definitions\" in its management UI. Virtual hosts become namespaces.
Policies are imported as policies, so they also apply to existing queues and to
those declared later. Identical objects that already exist are left unchanged.

--store adds the users to the broker, and --users writes them to a configuration file.
Users keep their passwords, unless those are hashed with MD5.

Examples:
  courant import rabbitmq definitions.json --dry-run
  courant import rabbitmq definitions.json --store
  courant import mosquitto /etc/mosquitto/mosquitto.conf > courant.toml
";

/// The size limit of a definitions file.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// Import queues, exchanges, bindings and users from another broker
#[derive(Debug, Subcommand)]
#[command(after_help = HELP)]
pub(crate) enum Import {
    Rabbitmq(Box<Rabbitmq>),
    Mosquitto(Box<Mosquitto>),
}

/// Convert mosquitto.conf and its password and ACL files
///
/// Prints a Courant configuration in which users keep their passwords.
#[derive(Debug, Args)]
pub(crate) struct Mosquitto {
    /// Path of mosquitto.conf
    file: PathBuf,

    /// Store the users and roles in a running broker, and print only the other settings
    #[arg(long)]
    store: bool,

    /// Only report what --store would change
    #[arg(long, requires = "store")]
    dry_run: bool,

    /// Start the names of the roles with this text, to keep them apart from another import's
    #[arg(long, value_name = "TEXT")]
    role_prefix: Option<String>,

    /// Admit clients from this network without credentials, such as 10.0.0.0/8. Can be repeated
    #[arg(long, value_name = "NETWORK")]
    anonymous: Vec<Networks>,

    #[command(flatten)]
    replace: Replace,

    #[command(flatten)]
    endpoint: Endpoint,
}

#[derive(Debug, Args)]
#[command(about = "Import a RabbitMQ definitions file into a running broker")]
#[command(after_help = HELP)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(crate) struct Rabbitmq {
    /// Path of the exported definitions.json
    file: PathBuf,

    /// Write the users, roles and limits to this new configuration file
    #[arg(long, value_name = "FILE")]
    users: Option<PathBuf>,

    /// Store the users and roles in the broker. This requires the role admin
    #[arg(long, conflicts_with = "users")]
    store: bool,

    #[command(flatten)]
    replace: Replace,

    /// Apply policies that differ from existing ones, or that can delete queued messages
    #[arg(long)]
    replace_policies: bool,

    /// Only report what would be imported, with the policies of each queue
    #[arg(long)]
    dry_run: bool,

    /// Print the report as one JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

impl Import {
    /// Runs the import and reports what is not supported.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Rabbitmq(import) => import.run().await,
            Self::Mosquitto(import) => import.run().await,
        }
    }
}

impl Mosquitto {
    async fn run(self) -> anyhow::Result<()> {
        let prefix = self.role_prefix.unwrap_or_default();
        let text = convert_mosquitto(&self.file, &self.anonymous, &prefix)?;
        if !self.store {
            return print(&text);
        }
        let mut rest = store::configuration(
            &self.endpoint,
            &text,
            &store::SpecialUsers::default(),
            &self.replace,
            self.dry_run,
        )
        .await;
        if let Err(error) = &mut rest
            && let Some(conflict) = error.downcast_mut::<RoleConflict>()
            && prefix.is_empty()
        {
            conflict.advice = "For a second broker, keep its roles apart with --role-prefix. ";
        }
        print(&rest?)
    }
}

/// Returns the converted configuration. Warnings also go to stderr, because stdout is usually
/// redirected to a file.
pub(super) fn convert_mosquitto(
    file: &Path,
    anonymous: &[Networks],
    role_prefix: &str,
) -> anyhow::Result<String> {
    let imported = mosquitto::import(file, &AnonymousNetworks::new(anonymous), role_prefix);
    let imported = imported.with_context(|| format!("cannot import {}", file.display()))?;
    imported.warnings.iter().for_each(|warning| warn(warning));
    Ok(imported.text)
}

impl Rabbitmq {
    async fn run(self) -> anyhow::Result<()> {
        let mut definitions = self.read()?;
        definitions.default_to(self.endpoint.namespace());
        let mut plan = Plan::new(&definitions);
        let is_elsewhere = |name: &&String| *name != "/" && self.endpoint.namespace() == "/";
        if let Some(name) = definitions.original_vhost_name.as_ref().filter(is_elsewhere) {
            let argument =
                self.endpoint.in_namespace(name).namespace_argument().unwrap_or_default();
            plan.left_out.push(format!(
                "virtual host {name}: its definitions go into the namespace /. To keep its name, \
                 add --namespace {argument}"
            ));
        }
        self.check_policies(&plan).await?;
        let (configuration, without) = users::configuration(&definitions, self.store);
        plan.left_out.extend(without);
        if let Some(file) = &self.users {
            if !self.dry_run {
                write_new(file, &configuration)?;
            }
        } else if self.store {
            let (endpoint, replace) = (&self.endpoint, &self.replace);
            let plaintext = definitions.users.iter().filter(|it| it.password.is_some());
            let special = store::SpecialUsers {
                plaintext: plaintext.map(|it| it.name.as_str()).collect(),
                without_roles: users::without_roles(&definitions),
            };
            let stored =
                store::configuration(endpoint, &configuration, &special, replace, self.dry_run);
            match stored.await {
                // A dry run also works without a broker.
                Err(error) if self.dry_run => warn(&format!("--store would fail: {error:#}")),
                stored => drop(stored?),
            }
        } else if !definitions.users.is_empty() {
            let users = plural(definitions.users.len() as u64, "user", "users");
            plan.left_out.push(format!(
                "{users}: not imported; add --store to store users and roles in the broker, or \
                 --users FILE to write them to a configuration file"
            ));
        }
        if self.dry_run {
            plan.policies.append(&mut plan.without_policy);
        } else {
            self.carry_out(&mut plan).await?;
        }
        self.report(&plan)?;
        let rejected = plural(plan.refused.len() as u64, "definition", "definitions");
        ensure!(plan.refused.is_empty(), "the broker rejected {rejected}");
        Ok(())
    }

    fn read(&self) -> anyhow::Result<Definitions> {
        let file = self.file.display();
        let size = std::fs::metadata(&self.file).with_context(|| format!("cannot read {file}"))?;
        if size.len() > FILE_BYTES_MAX {
            bail!("cannot read {file}: a definitions file can be at most 256 MiB");
        }
        let bytes = std::fs::read(&self.file).with_context(|| format!("cannot read {file}"))?;
        let text = encoding::text(&bytes).with_context(|| format!("cannot read {file}"))?;
        let definitions: Definitions = serde_json::from_str(text).map_err(|error| {
            let error = encoding::with_hint(&error.to_string(), text);
            anyhow!(
                "cannot read the definitions in {file}: {error}\n\
                 to export them from RabbitMQ: rabbitmqctl export_definitions FILE"
            )
        })?;
        if definitions.is_empty() {
            bail!(
                "{file} contains no definitions. Export them with `rabbitmqctl export_definitions \
                 FILE`"
            );
        }
        Ok(definitions)
    }

    /// Names the policies that the plan would change, and fails unless that is permitted.
    async fn check_policies(&self, plan: &Plan) -> anyhow::Result<()> {
        let mut count = 0;
        for (namespace, new) in &plan.new_policies {
            let endpoint = self.endpoint.in_namespace(namespace);
            // The namespace may not exist yet, and the steps report a lack of permission.
            let has_no_effect = |it: &Refused| {
                [Refusal::NoSuchNamespace, Refusal::NotAllowed]
                    .iter()
                    .any(|known| known.number() == it.number())
            };
            let session = match Session::open(&endpoint, "courant import").await {
                Err(error) if self.dry_run || error.downcast_ref().is_some_and(has_no_effect) => {
                    continue;
                }
                session => session?,
            };
            let list = |after| {
                Request::List(List { what: Collection::Policies, after, ..List::default() })
            };
            let found = session.all(list, |answer| expect_answer!(Policies, answer)).await;
            if found.as_ref().is_err_and(is_unsupported) {
                warn("the broker is too old to report the policies that the import replaces");
                break;
            }
            let cannot = || format!("cannot list the policies in namespace {namespace:?}");
            let mut added = new.clone();
            for old in found.with_context(cannot)? {
                let Some(new) = added.remove(&(old.name.clone(), old.operator)) else { continue };
                let (before, after) = (effect(&old), effect(&new));
                if before != after {
                    count += 1;
                    let kind = if old.operator { "operator policy" } else { "policy" };
                    warn(&format!(
                        "the file changes the {kind} {:?} in namespace {namespace:?} from {before} \
                         to {after}",
                        old.name
                    ));
                }
            }
            count += report_losses(&session, namespace, added.into_values().collect()).await?;
        }
        if count > 0 && !self.replace_policies {
            let reason = format!(
                "the file adds or changes {}, which can delete messages. Update the policies in \
                 the file, or add --replace-policies if the change is intended",
                plural(count, "policy", "policies")
            );
            ensure!(self.dry_run, "nothing was imported, because {reason}");
            warn(&format!("the import would fail, because {reason}"));
        }
        Ok(())
    }

    /// Sends the commands, with one session per namespace. A rejected command is recorded and does
    /// not stop the import.
    async fn carry_out(&self, plan: &mut Plan) -> anyhow::Result<()> {
        let bar = Progress::with("{bar:40} {pos}/{len} {msg}");
        bar.set_length(plan.steps.len() as u64);
        let mut session: Option<(String, Session)> = None;
        let (mut refused, mut without_policies) = (Vec::new(), None);
        for step in std::mem::take(&mut plan.steps) {
            bar.inc(1);
            // The policies come in order of priority. A lower one must not replace one that failed.
            if step.is_policy() && without_policies.as_ref() == Some(&step.namespace) {
                refused.push(format!("{}: skipped, because an earlier policy failed", step.what));
                continue;
            }
            let endpoint = self.endpoint.in_namespace(&step.namespace);
            let open = match session.take_if(|(namespace, _)| *namespace == step.namespace) {
                Some((_, open)) => open,
                None => Session::open(&endpoint, "courant import").await?,
            };
            let asked = open.ask(|out| out.extend_from_slice(&step.line)).await;
            session = Some((step.namespace.clone(), open));
            if let Err(error) = asked {
                // Any other error means that the connection is lost.
                let Some(rejected) = error.downcast_ref::<Refused>() else { return Err(error) };
                refused.push(format!("{}: {rejected}", step.what));
                if step.is_policy() {
                    without_policies = Some(step.namespace);
                }
            } else {
                // The report counts only the steps that succeeded.
                plan.steps.push(step);
            }
        }
        plan.refused = refused;
        Ok(())
    }

    fn report(&self, plan: &Plan) -> anyhow::Result<()> {
        let counts = plan.counts();
        let policies = plan.steps.iter().filter(|step| step.is_policy()).count();
        if self.json {
            let counts = counts.into_iter().map(|(what, count)| (what.to_owned(), count.into()));
            let mut object: serde_json::Map<_, _> = counts.collect();
            object.insert("policy_count".to_owned(), policies.into());
            object.insert("policies".to_owned(), plan.policies.clone().into());
            object.insert("left_out".to_owned(), plan.left_out.clone().into());
            object.insert("refused".to_owned(), plan.refused.clone().into());
            return print(&format!("{}\n", serde_json::Value::Object(object)));
        }
        let verb = if self.dry_run { "would import" } else { "imported" };
        let counts: Vec<_> = counts
            .iter()
            .map(|(what, count)| plural(*count as u64, what.trim_end_matches('s'), what))
            .chain((policies > 0).then(|| plural(policies as u64, "policy", "policies")))
            .collect();
        let mut text = format!("{verb} {}\n", counts.join(", "));
        let sections = [
            ("policies", &plan.policies),
            ("not imported, or imported with differences", &plan.left_out),
            ("rejected", &plan.refused),
        ];
        for (title, lines) in sections {
            if !lines.is_empty() {
                let _ = writeln!(text, "{title}:");
                for line in lines {
                    let _ = writeln!(text, "  {}", one_line(line));
                }
            }
        }
        print(&text)
    }
}

/// Returns the parts of a policy that determine its effect.
fn effect(policy: &Policy) -> serde_json::Value {
    let Policy { pattern, apply_to, priority, settings, alternate, .. } = policy;
    let mut effect = serde_json::json!({
        "pattern": pattern, "apply_to": apply_to, "priority": priority, "settings": settings,
    });
    if let Some(alternate) = alternate {
        effect["alternate"] = alternate.as_str().into();
    }
    effect
}

/// Names and counts the new policies that can delete queued messages. Priorities are not compared.
async fn report_losses(
    session: &Session,
    namespace: &str,
    added: Vec<Policy>,
) -> anyhow::Result<u64> {
    if added.is_empty() {
        return Ok(0);
    }
    let list = |after| Request::List(List { what: Collection::Queues, after, ..List::default() });
    let queues = session.all(list, |answer| expect_answer!(Queues, answer)).await?;
    let mut count = 0;
    for policy in added.iter().filter(|it| !matches!(&*it.apply_to, "exchanges" | "streams")) {
        let Some(regex) = compile(&policy.pattern) else { continue };
        let mut exposed = queues.iter().filter(|it| can_delete(policy, it));
        if let Some(queue) = exposed.find(|it| regex.is_match(&it.name).unwrap_or(true)) {
            count += 1;
            warn(&format!(
                "the new policy {:?} in namespace {namespace:?} can delete messages of queue {:?}",
                policy.name, queue.name
            ));
        }
    }
    Ok(count)
}

/// Returns true if a policy's settings can remove messages that a queue has now.
fn can_delete(policy: &Policy, queue: &Queue) -> bool {
    let (settings, length) = (&policy.settings, queue.ready + queue.delayed);
    let exceeds = |name: &str, used: u64| {
        settings.get(name).and_then(serde_json::Value::as_u64).is_some_and(|max| used > max)
    };
    let rejects = settings.iter().any(|(name, value)| {
        name.ends_with("overflow") && value.as_str().is_some_and(|it| it.starts_with("reject"))
    });
    let overflows = exceeds("max_length", length) || exceeds("max_bytes", queue.bytes);
    let expires = settings.get("expires").is_some() && queue.subscriptions == 0;
    length > 0 && (overflows && !rejects || expires || settings.get("message_ttl").is_some())
}

/// Creates a file that only its owner can read. Fails if it exists.
fn write_new(file: &Path, text: &str) -> anyhow::Result<()> {
    use std::io::Write as _;
    use std::os::unix::fs::OpenOptionsExt;
    let mut options = std::fs::OpenOptions::new();
    let opened = options.write(true).create_new(true).mode(0o600).open(file);
    let cannot = || format!("cannot write {}", file.display());
    if opened.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::AlreadyExists) {
        bail!(
            "{}: the file already exists, so nothing was imported. Pass a new path to --users, or \
             omit --users to import everything else",
            cannot()
        );
    }
    opened.with_context(cannot)?.write_all(text.as_bytes()).with_context(cannot)
}
