//! The reasons why a native command was neither run nor added to a batch.

use crate::net::protocol::Stop;
use courant::Refused;

/// The command has had no effect.
#[derive(Debug, derive_more::From)]
pub(super) enum Untaken {
    /// It may have to wait, so it runs by itself.
    MayWait,
    /// It is rejected.
    Invalid(Refused),
    /// Something else has to happen first.
    Stop(Stop),
}
