//! AMQP and the binary protocol over a WebSocket, through a leader change.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};

use courant_e2e::amqp::Amqp;
use courant_e2e::cluster::{Cluster, Node};
use courant_wire::Limits;
use courant_wire::amqp::method::id;
use courant_wire::amqp::{Basic, MethodId};
use courant_wire::binary::{DecodedReply, Reply, decode_reply, request};
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::tungstenite::{self, Message, WebSocket};

use super::PATIENCE;

pub(super) fn open(node: &Node, path: &str) -> WebSocket<TcpStream> {
    let stream = TcpStream::connect(node.addresses.http).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    tungstenite::client(format!("ws://{}{path}", node.addresses.http), stream).unwrap().0
}

/// Returns a TCP address whose first connection is carried over the WebSocket.
fn tunnel(mut incoming: WebSocket<TcpStream>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let mut outgoing =
        WebSocket::from_raw_socket(incoming.get_ref().try_clone().unwrap(), Role::Client, None);
    std::thread::spawn(move || {
        let mut reader = listener.accept().unwrap().0;
        let mut writer = reader.try_clone().unwrap();
        std::thread::spawn(move || {
            while let Ok(Message::Binary(bytes)) = incoming.read() {
                let _ = writer.write_all(&bytes);
            }
            let _ = writer.shutdown(std::net::Shutdown::Both);
        });
        let mut buffer = [0; 4096];
        while let Ok(count @ 1..) = reader.read(&mut buffer) {
            let _ = outgoing.send(Message::binary(buffer[..count].to_vec()));
        }
    });
    address
}

/// Sends a binary request, and waits for its `OK`.
fn call(socket: &mut WebSocket<TcpStream>, write: impl FnOnce(&mut Vec<u8>)) {
    let (mut out, mut unread) = (Vec::new(), Vec::new());
    write(&mut out);
    socket.send(Message::binary(out)).unwrap();
    loop {
        unread.extend_from_slice(&socket.read().unwrap().into_data());
        while let DecodedReply::Reply { reply, consumed } = decode_reply(&unread, &Limits::DEFAULT)
        {
            match reply {
                Reply::Ok { .. } => return,
                Reply::Refused(refused) => panic!("{refused:?}"),
                _ => drop(unread.drain(..consumed)),
            }
        }
    }
}

#[test]
fn amqp_and_binary_connections_keep_their_exclusive_queues() {
    let mut cluster = Cluster::start(3);
    let mut amqp = Amqp::open(tunnel(open(&cluster[0], "/amqp"))).unwrap();
    amqp.set_timeout(PATIENCE).unwrap();
    amqp.declare("replies", 4, |_| {}).unwrap();
    amqp.call(1, MethodId(85, 10), |it| it.u8(0)).unwrap();
    let mut binary = open(&cluster[0], "/courant");
    call(&mut binary, |out| request::connect(out, 1, b"{}"));
    call(&mut binary, |out| request::line(out, 2, b"DECLARE queue:own durable:no exclusive:yes"));
    cluster.change_leaders(1, |change| {
        amqp.publish(("", "replies"), Basic::default(), change.as_bytes()).unwrap();
        amqp.expect(id::ACK).unwrap();
        assert_eq!(amqp.get("replies").unwrap().unwrap().body(), change);
        call(&mut binary, |out| request::line(out, 3, b"PURGE queue:own"));
    });
}
