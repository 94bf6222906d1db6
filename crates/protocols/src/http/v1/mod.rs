//! The routes under `/v1` and their JSON.

pub(crate) mod admin;
pub(crate) mod browse;
pub(crate) mod claim;
pub(crate) mod cluster;
pub(crate) mod commit;
pub(crate) mod connections;
pub(crate) mod dead_letters;
pub(crate) mod exchanges;
pub(crate) mod namespaces;
pub(crate) mod overview;
pub(crate) mod policies;
pub(crate) mod publish;
pub(crate) mod pushes;
pub(crate) mod queues;
mod reply;
pub(crate) mod rewind;
pub(crate) mod schedules;
pub(crate) mod search;
pub(crate) mod settings;
pub(crate) mod sse;
pub(crate) mod topics;
pub(crate) mod users;
pub(crate) mod websocket;
