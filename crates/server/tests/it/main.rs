//! End-to-end tests of the `courant` binary, with `courant-e2e` as their harness.
//!
//! They start the binary that Cargo just built, unless `COURANT_BIN` names another one. They need
//! only curl, OpenSSL 3 and a shell. Tests that need other tools are in `tests/external/`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests panic and print their seed")]

mod access;
mod access_mqtt;
mod accounting;
mod alarms;
mod amqp;
mod amqp_refusals;
mod attempts;
mod backup;
mod bad_inputs;
mod bench;
mod caps;
mod certificates;
mod check;
mod cli;
mod cli_conveniences;
mod cli_guidance;
mod client;
mod client_worker;
mod cluster;
mod commands;
mod concepts;
mod config;
mod connections;
mod consuming;
mod crowd;
mod dashboard;
mod dead_letters;
mod denials;
mod drops;
mod error_texts;
mod explain;
mod first_start;
mod guides;
mod http;
mod http_aliases;
mod http_conventions;
mod http_guards;
mod import;
mod import_mosquitto;
mod inputs;
mod kill9;
mod library_support;
mod live;
mod logins;
mod memory;
mod monitoring;
mod mqtt;
mod mqtt_refusals;
mod mqtt_state;
mod permissions;
mod policies;
mod proxy;
mod queues;
mod rabbitmq;
mod readme;
mod references;
mod restart;
mod routing;
mod schedules;
mod shared_limits;
mod slow;
mod storage;
mod systemd;
mod topics;
mod topology;
mod transcript;
mod unreceived;
mod upgrade;
mod websocket;
