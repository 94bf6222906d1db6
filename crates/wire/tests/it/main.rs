//! Tests of the codecs: literal bytes, test vectors and seeded random input.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests panic and print their seed")]

mod admin;
mod amqp;
mod decoding;
mod encoding;
mod envelope;
mod frames;
mod ids;
mod mqtt;
mod properties;
mod property_table;
mod random_frames;
mod seed;
mod specification;
mod vectors;
