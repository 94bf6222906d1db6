//! Copies bytes between a connection and the tunnel that forwards it to the leader of a cluster.

use crate::net::pipe::FORWARDED_CHUNK_BYTES;
use axum::body::Bytes;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::mpsc::{Receiver, Sender};

/// How long one direction may continue after the other one has ended.
pub(crate) const HALF_CLOSED_MAX: Duration = Duration::from_secs(10);

/// Holds an adapter for the current term of each shard that this node leads.
#[derive(Debug, smart_default::SmartDefault)]
pub(crate) struct Current<T: ?Sized> {
    adapters: RwLock<BTreeMap<u16, Arc<T>>>,
    turns: AtomicUsize,
}

impl<T: ?Sized> Current<T> {
    pub(crate) fn get(&self, shard: u16) -> Option<Arc<T>> {
        self.adapters.read().get(&shard).cloned()
    }

    /// Returns the adapters in the order of their shards.
    pub(crate) fn all(&self) -> Vec<Arc<T>> {
        self.adapters.read().values().cloned().collect()
    }

    /// Returns each of the adapters in turn.
    pub(crate) fn in_turn(&self) -> Option<Arc<T>> {
        let adapters = self.adapters.read();
        let turn = self.turns.fetch_add(1, Ordering::Relaxed).checked_rem(adapters.len())?;
        adapters.values().nth(turn).cloned()
    }

    pub(crate) fn set(&self, shard: u16, adapter: Option<Arc<T>>) {
        let mut adapters = self.adapters.write();
        match adapter {
            Some(adapter) => adapters.insert(shard, adapter),
            None => adapters.remove(&shard),
        };
    }
}

/// Returns a stream that writes to `outgoing` and reads from `incoming`, and the future that moves
/// its bytes. Dropping the future closes the stream.
pub(crate) fn stream(
    outgoing: Sender<Bytes>,
    mut incoming: Receiver<Bytes>,
) -> (DuplexStream, impl Future<Output = ()>) {
    let (near, far) = tokio::io::duplex(FORWARDED_CHUNK_BYTES);
    let (mut reader, mut writer) = tokio::io::split(far);
    let send = async move {
        let mut buffer = vec![0; FORWARDED_CHUNK_BYTES / 4];
        while let Ok(count @ 1..) = reader.read(&mut buffer).await {
            // What a closed tunnel no longer takes is discarded, so that a response can be read.
            let _ = outgoing.send(Bytes::copy_from_slice(&buffer[..count])).await;
        }
    };
    let receive = async move {
        while let Some(bytes) = incoming.recv().await
            && writer.write_all(&bytes).await.is_ok()
        {}
        let _ = writer.shutdown().await;
    };
    (near, async {
        let (mut send, mut receive) = (std::pin::pin!(send), std::pin::pin!(receive));
        tokio::select! {
            () = &mut send => drop(tokio::time::timeout(HALF_CLOSED_MAX, receive).await),
            () = &mut receive => drop(tokio::time::timeout(HALF_CLOSED_MAX, send).await),
        }
    })
}
