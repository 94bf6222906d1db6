//! The command line. `cmd/` has one file per command, and the other files are their helpers.

mod binding_key;
pub(crate) mod cmd;
pub(crate) mod conflict;
pub(crate) mod destination;
pub(crate) mod endpoint;
pub(crate) mod failure;
pub(crate) mod folder_report;
pub(crate) mod form;
pub(crate) mod heading;
pub(crate) mod http;
pub(crate) mod input;
pub(crate) mod item;
pub(crate) mod moment;
pub(crate) mod progress;
pub(crate) mod refused;
pub(crate) mod session;
pub(crate) mod similar;
pub(crate) mod suggested;
pub(crate) mod table;
pub(crate) mod temporary_broker;
pub(crate) mod url;
pub(crate) mod verdict;
