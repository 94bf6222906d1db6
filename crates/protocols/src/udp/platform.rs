//! The socket features that differ between operating systems.

use std::net::SocketAddr;

use socket2::Socket;

/// Sets the size of the receive buffer, as far as the kernel allows.
pub(super) fn set_receive_buffer(socket: &Socket, bytes: usize) {
    // macOS rejects a size above its limit. Linux lowers it, except for a privileged process.
    let _ = (0..6).any(|halvings| socket.set_recv_buffer_size(bytes >> halvings).is_ok());
    #[cfg(target_os = "linux")]
    let _ = rustix::net::sockopt::set_socket_recv_buffer_size_force(socket, bytes);
}

/// Returns the kernel's table of the UDP sockets in an address's family, or nothing.
pub(super) fn socket_table(address: SocketAddr) -> String {
    let path = if address.is_ipv4() { "/proc/net/udp" } else { "/proc/net/udp6" };
    std::fs::read_to_string(path).unwrap_or_default()
}
