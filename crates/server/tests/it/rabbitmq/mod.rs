//! Programs on which Courant once differed from `RabbitMQ`, with the outcomes that `RabbitMQ` has.

mod as_written;
mod dead_letters;
mod declarations;
mod delivery;
mod header_limits;
mod limits;
mod management;
mod monitoring;
mod operator;
mod plugins;
pub(crate) mod program;
mod properties;
mod tolerances;
mod users;
