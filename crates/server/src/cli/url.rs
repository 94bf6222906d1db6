//! Recognizes an address whose port belongs to another protocol. The client library parses URLs.

/// The default port of the native protocol.
pub(crate) const PORT_DEFAULT: u16 = 7530;

/// The broker's other protocols, with their conventional ports.
const OTHERS: [(&str, [u16; 2]); 3] =
    [("AMQP", [5672, 5671]), ("MQTT", [1883, 8883]), ("HTTP", [7531, 15672])];

/// Returns advice for a failed connection if the port is conventionally another protocol's. Such a
/// port is not rejected in advance, because the native listener can be configured to use it.
pub(crate) fn port_advice(address: &str) -> Option<String> {
    let (host, port) = address.rsplit_once(':')?;
    let port: u16 = port.parse().ok()?;
    let (protocol, _) = OTHERS.iter().find(|(_, ports)| ports.contains(&port))?;
    Some(format!(
        "Port {port} is normally for {protocol} clients, but this command uses the native \
         protocol. Use the broker's native address, which is {host}:{PORT_DEFAULT} by default."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_of_another_protocol_is_recognized() {
        assert!(port_advice("[::1]:5672").unwrap().contains("[::1]:7530"));
        assert_eq!(port_advice("h:7530"), None);
    }
}
