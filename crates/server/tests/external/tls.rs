//! TLS 1.2 and 1.3 against a second implementation, Python's `ssl` module.

use courant_e2e::binary;
use courant_e2e::broker::Broker;
use courant_e2e::cli::{self, Ended, Running};
use std::process::Command;

const CLIENT: &str = "\
import json, socket, ssl, sys
host, port, ca, token = sys.argv[1], int(sys.argv[2]), sys.argv[3], sys.argv[4]
for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
    context = ssl.create_default_context(cafile=ca)
    context.minimum_version = context.maximum_version = version
    plain = socket.create_connection((host, port), 20)
    with context.wrap_socket(plain, server_hostname='localhost') as s:
        f = s.makefile('rwb')
        def say(data):
            f.write(data); f.flush()
            return f.readline().decode().rstrip()
        assert say(b'CONNECT ' + json.dumps({'token': token}).encode() + b'\\n') == 'OK'
        assert say(b'DECLARE queue:orders.py durable:no\\n') == 'OK'
        body = bytes(range(256)) * 8192
        for i in range(3):
            assert say(b'PUB queue:orders.py %d\\n%s\\n' % (len(body), body)).startswith('OK ')
        assert say(b'SUB queue:orders.py sub_id:s ack:auto\\n') == 'OK'
        for i in range(3):
            head = f.readline().decode().split()
            assert head[0] == 'MSG' and int(head[-1]) == len(body), head
            assert f.read(len(body) + 1) == body + b'\\n'
        assert say(b'QUIT\\n') == 'OK'
        assert f.readline() == b''
    print(s.version() or version.name)
";

fn output(command: Command) -> String {
    cli::start_command(command).and_then(Running::end).and_then(Ended::success).unwrap()
}

#[test]
fn a_client_in_python_talks_tls() {
    let mut new_token = Command::new(binary::path().unwrap());
    new_token.args(["user", "token"]);
    let printed = output(new_token);
    let field = |name| printed.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim();

    let directory = tempfile::tempdir().unwrap();
    let [certificate, key, config] =
        ["cert.pem", "key.pem", "courant.toml"].map(|name| directory.path().join(name));
    let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    std::fs::write(&certificate, generated.cert.pem()).unwrap();
    std::fs::write(&key, generated.signing_key.serialize_pem()).unwrap();
    let text = format!(
        "[tls]\ncertificate = '{}'\nkey = '{}'\n\
         [[users]]\nname = 'app'\ntoken_hashes = ['{}']\nroles = ['app']\n\
         [[roles]]\nname = 'app'\npublish = ['#']\nconsume = ['#']\nconfigure = ['#']\n",
        certificate.display(),
        key.display(),
        field("hash:")
    );
    std::fs::write(&config, text).unwrap();
    let broker = Broker::launched(|launch| {
        launch.with("COURANT_CONFIG", &config.display()).with("COURANT_NATIVE_TLS_REQUIRED", &true)
    });

    let address = broker.address();
    let mut python = Command::new("python3");
    python.args(["-c", CLIENT, &address.ip().to_string(), &address.port().to_string()]);
    python.arg(&certificate).arg(field("token:"));
    let versions = output(python);
    assert_eq!(versions.lines().count(), 2, "{versions}");
}
