//! An identity provider on the loopback interface, with discovery and a key set.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

use super::Login;

/// The length of the PKCS #8 wrapper before an RSA key of 2,048 bits.
const RSA_WRAPPER_BYTES: usize = 26;
/// The PKCS #8 wrapper before an Ed25519 seed, in the only version that `jsonwebtoken` reads.
const ED25519_WRAPPER: &[u8] = b"\x30\x2e\x02\x01\0\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// A signing key.
#[derive(Clone)]
pub(super) struct Key {
    id: &'static str,
    algorithm: Algorithm,
    private: EncodingKey,
}

impl Key {
    pub(super) fn new(id: &'static str, algorithm: Algorithm) -> Self {
        let generate = |kind| rcgen::KeyPair::generate_for(kind).unwrap().serialize_der();
        let private = match algorithm {
            Algorithm::ES256 => EncodingKey::from_ec_der(&generate(&rcgen::PKCS_ECDSA_P256_SHA256)),
            Algorithm::EdDSA => EncodingKey::from_ed_der(&[ED25519_WRAPPER, &[7; 32]].concat()),
            Algorithm::HS256 => EncodingKey::from_secret(&[7; 32]).unwrap(),
            _ => EncodingKey::from_rsa_der(&generate(&rcgen::PKCS_RSA_SHA256)[RSA_WRAPPER_BYTES..]),
        };
        Self { id, algorithm, private }
    }

    pub(super) fn public(&self) -> Value {
        let mut jwk = json!(Jwk::from_encoding_key(&self.private, self.algorithm).unwrap());
        jwk["kid"] = self.id.into();
        jwk
    }

    /// Signs claims. The fields of `header` replace the default ones.
    pub(super) fn sign_with(&self, header: &Value, claims: &Value) -> Login {
        let header = merged(json!({"alg": self.algorithm, "kid": self.id}), header);
        let message = [&header, claims].map(|it| BASE64.encode(it.to_string())).join(".");
        let signature = jsonwebtoken::crypto::sign(message.as_ref(), &self.private, self.algorithm);
        Login::token("ignored", &format!("{message}.{}", signature.unwrap()))
    }

    pub(super) fn sign(&self, claims: &Value) -> Login {
        self.sign_with(&json!({}), claims)
    }
}

/// Adds the fields of `changes` to an object, and removes those that are null.
pub(super) fn merged(mut object: Value, changes: &Value) -> Value {
    let fields = object.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    object
}

/// Returns the time since 1970.
pub(super) fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap()
}

#[derive(Default)]
struct State {
    /// The key set, or `None` during an outage.
    keys: Option<Vec<Value>>,
    requests: usize,
    /// A text that the head of every request must contain.
    required: String,
    /// Further fields of the discovery document.
    announced: Option<Value>,
}

pub(super) struct Provider {
    pub(super) issuer: String,
    /// The key that it publishes at first.
    pub(super) key: Key,
    state: Arc<Mutex<State>>,
    files: tempfile::TempDir,
}

/// Returns a self-signed certificate for 127.0.0.1, followed by its key.
pub(super) fn certificate(name: &str) -> String {
    let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.distinguished_name.push(rcgen::DnType::CommonName, name);
    let key = rcgen::KeyPair::generate().unwrap();
    params.self_signed(&key).unwrap().pem() + &key.serialize_pem()
}

impl Provider {
    pub(super) fn start() -> Self {
        Self::listen(None)
    }

    /// Starts a provider whose certificate is in the file `ca.crt`.
    pub(super) fn with_tls() -> Self {
        let pem = certificate("provider");
        let chain = vec![CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).unwrap();
        let tls = ServerConfig::builder_with_provider(
            rustls::crypto::aws_lc_rs::default_provider().into(),
        )
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key);
        let this = Self::listen(Some(Arc::new(tls.unwrap())));
        std::fs::write(this.path("ca.crt"), pem).unwrap();
        this
    }

    fn listen(tls: Option<Arc<ServerConfig>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let issuer = format!("{scheme}://{}", listener.local_addr().unwrap());
        let (key, files) = (Key::new("first", Algorithm::ES256), tempfile::tempdir().unwrap());
        let this = Self { issuer, key, state: Arc::default(), files };
        this.publish(&[&this.key]);
        let (issuer, state) = (this.issuer.clone(), Arc::clone(&this.state));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                match tls.clone().map(|it| ServerConnection::new(it).unwrap()) {
                    Some(tls) => respond(StreamOwned::new(tls, stream), &issuer, &state),
                    None => respond(stream, &issuer, &state),
                };
            }
        });
        this
    }

    /// Returns the path of a file in the provider's temporary directory.
    pub(super) fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.files.path().display())
    }

    /// Replaces the key set.
    pub(super) fn publish(&self, keys: &[&Key]) {
        self.publish_json(keys.iter().map(|it| it.public()).collect());
    }

    pub(super) fn publish_json(&self, keys: Vec<Value>) {
        self.state.lock().unwrap().keys = Some(keys);
    }

    /// Adds fields to the discovery document.
    pub(super) fn announce(&self, fields: Value) {
        self.state.lock().unwrap().announced = Some(fields);
    }

    /// Denies requests without this header.
    pub(super) fn require(&self, header: &str) {
        header.clone_into(&mut self.state.lock().unwrap().required);
    }

    /// Requires a bearer token, and writes it to the file `token`.
    pub(super) fn require_token(&self, token: &str) {
        std::fs::write(self.path("token"), format!("{token}\r\n")).unwrap();
        self.require(&format!("authorization: Bearer {token}"));
    }

    /// Stops responding. The port stays bound, so that no other test gets it.
    pub(super) fn stop(&self) {
        self.state.lock().unwrap().keys = None;
    }

    pub(super) fn requests(&self) -> usize {
        self.state.lock().unwrap().requests
    }

    /// Returns the `[[jwt]]` entry for this provider, with more keys.
    pub(super) fn entry(&self, more: &str) -> String {
        format!(
            "[[jwt]]\nissuer = '{}'\naudience = 'courant'\n{more}\n\
             roles = {{ staff = ['member'], ops = ['root'], app = ['app'] }}\n",
            self.issuer
        )
    }

    /// Returns the claims of `joe`, who has the role `member` for an hour, with changes.
    pub(super) fn claims(&self, changes: &Value) -> Value {
        let (iss, exp) = (&self.issuer, now().as_secs() + 3600);
        let all = json!({"iss": iss, "aud": "courant", "sub": "joe", "roles": "staff", "exp": exp});
        merged(all, changes)
    }

    /// Signs [`Self::claims`] with the first key.
    pub(super) fn token(&self, changes: &Value) -> Login {
        self.key.sign(&self.claims(changes))
    }
}

pub(super) fn read_head(stream: impl Read) -> String {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n")
}

fn respond(mut stream: impl Read + Write, issuer: &str, state: &Mutex<State>) -> Option<()> {
    let head = read_head(&mut stream);
    let mut state = state.lock().unwrap();
    state.requests += 1;
    let keys = state.keys.as_ref()?;
    let (status, body) = match head.split(' ').nth(1)? {
        _ if !head.contains(&state.required) => ("401 Unauthorized", json!({})),
        "/keys" | "/openid/v1/jwks" => ("200 OK", json!({"keys": keys})),
        path => {
            let base = path.strip_suffix("/.well-known/openid-configuration")?;
            let (issuer, keys) = (format!("{issuer}{base}"), format!("{issuer}/keys"));
            let about = json!({"issuer": issuer, "jwks_uri": keys});
            ("200 OK", state.announced.iter().fold(about, merged))
        }
    };
    let body = body.to_string();
    let head = format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).and(stream.flush()).ok()
}
