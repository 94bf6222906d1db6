//! End-to-end tests of the `courant` binary, with `courant-e2e` as their harness.
//!
//! They start the binary that Cargo just built, unless `COURANT_BIN` names another one. They need
//! only a shell, except those that are ignored because they need curl or OpenSSL 3. Tests that need
//! other tools are in `tests/external/`. `cargo xtask external tests` runs both groups.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests panic and print their seed")]

mod access;
mod access_mqtt;
mod accounting;
mod admin;
mod alarms;
mod amqp;
mod amqp_refusals;
mod anonymous;
mod attempts;
mod backup;
mod bad_inputs;
mod bench;
mod blocking;
mod budget;
mod caps;
mod certificates;
mod check;
mod cli;
mod cli_conveniences;
mod cli_guidance;
mod client;
mod client_listen;
mod client_sql;
mod client_worker;
mod cluster;
mod commands;
mod concepts;
mod config;
mod connections;
mod consuming;
mod control;
mod crowd;
mod dashboard;
mod dead_letters;
mod declarations;
mod demo;
mod denials;
mod drill;
mod drops;
mod dump;
mod error_texts;
mod explain;
mod first_start;
mod follow;
mod format_14;
mod grpc;
mod guides;
mod http;
mod http_aliases;
mod http_conventions;
mod http_guards;
mod identity;
mod import;
mod import_commands;
mod import_mosquitto;
mod inputs;
mod job_output;
mod kill9;
mod library_support;
mod live;
mod logins;
mod memory;
mod monitoring;
mod mqtt;
mod mqtt_refusals;
mod mqtt_state;
mod outbox;
mod permissions;
mod policies;
mod properties;
mod proxy;
mod push;
mod push_admin;
mod queue_roles;
mod queues;
mod rabbitmq;
mod readme;
mod references;
mod restart;
mod routing;
mod schedules;
mod shards;
mod shared_limits;
mod slow;
mod sql_storage;
mod storage;
mod symptoms;
mod systemd;
mod test_mode;
mod topics;
mod topology;
mod transcript;
mod udp;
mod unreceived;
mod upgrade;
mod waiting;
mod wall_time;
mod websocket;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the limit on open files, for this process and the brokers that it starts.
fn raise_descriptors() -> std::io::Result<()> {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    Ok(setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?)
}
