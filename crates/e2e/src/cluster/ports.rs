//! Reserves loopback ports that stay free while a node is down.
//!
//! The ports are below the range that the kernel assigns to outgoing connections and to port 0.
//! Listening on the first port of a block keeps other tests, in any process, out of the block.

use std::net::{Ipv4Addr, TcpListener};

use anyhow::{Context, Result};

const FIRST: u16 = 20_000;
const BLOCKS: u16 = 100;
const BLOCK_PORTS: u16 = 110;

/// A reserved block of ports, with ten ports for each of ten nodes.
#[derive(Debug)]
pub(super) struct Ports {
    first: u16,
    _lock: TcpListener,
}

impl Ports {
    pub(super) fn reserve() -> Result<Self> {
        let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok();
        let mut blocks = (0..BLOCKS).map(|block| FIRST + block * BLOCK_PORTS);
        let free = blocks.find_map(|first| {
            let lock = bind(first)?;
            let is_free = (first + 1..first + BLOCK_PORTS).all(|port| bind(port).is_some());
            is_free.then_some(Self { first, _lock: lock })
        });
        free.context("no block of loopback ports is free")
    }

    /// Returns the first port of a node.
    pub(super) fn of(&self, node: usize) -> Result<u16> {
        let offset = u16::try_from((node + 1) * 10).ok().filter(|offset| *offset < BLOCK_PORTS);
        Ok(self.first + offset.context("too many nodes")?)
    }
}
