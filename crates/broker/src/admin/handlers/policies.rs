//! Creates, replaces and deletes policies.

use crate::admin::convert::{input, settings};
use crate::error::Refused;
use crate::session::Session;
use courant_engine::{PolicyRule, Refusal};
use courant_wire::admin::NewPolicy;

pub(super) async fn set(session: &mut Session, new: &NewPolicy) -> Result<(), Refused> {
    let mut rule = PolicyRule::new(&new.name, &new.pattern);
    (rule.is_operator, rule.priority) = (new.operator, new.priority);
    rule.alternate.clone_from(&new.alternate);
    rule.apply_to = input::apply_to(new.apply_to.as_deref())?;
    let changes = settings::changes(&new.settings)?.into_iter();
    rule.settings = changes.filter_map(|(setting, value)| Some((setting, value?))).collect();
    session.set_policy(rule).await
}

/// Deletes a policy, and fails if it does not exist.
pub(super) async fn delete(
    session: &mut Session,
    name: &str,
    is_operator: bool,
) -> Result<(), Refused> {
    if session.delete_policy(name, is_operator).await? {
        return Ok(());
    }
    let kind = if is_operator { "operator policy" } else { "policy" };
    let sentence = format!("{kind} \"{name}\" does not exist. List the policies to check the name");
    Err(Refused { refusal: Refusal::BadPolicy, sentence })
}
