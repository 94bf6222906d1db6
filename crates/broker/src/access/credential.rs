//! Generates and hashes passwords and tokens, and compares them in constant time.
//!
//! A password is checked against its argon2 hash, which is deliberately slow. After a successful
//! check, a digest of the password is cached under a per-process key, so that many clients of one
//! user can reconnect at once without waiting for each other. Wrong passwords remain slow. A token
//! has 256 random bits, so its plain SHA-256 reveals nothing.

use argon2::Argon2;
use argon2::password_hash::phc::{PasswordHash, Salt};
use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD as BASE64, STANDARD_NO_PAD as BASE64_UNPADDED};
use bytes::Bytes;
use sha2::{Digest as _, Sha256, Sha512};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, LazyLock, OnceLock};
use subtle::ConstantTimeEq;
use thiserror::Error;

/// Most memory that checking one password may take, in KiB.
const MEMORY_KIB_MAX: u32 = 1 << 20;
/// The most PBKDF2 rounds for one password, which take a few seconds.
const ROUNDS_MAX: u32 = 10_000_000;
/// The most PBKDF2 rounds that are computed on a network thread. Mosquitto uses 101 or 1,000.
const CHEAP_ROUNDS_MAX: u32 = 1_000;
/// The maximum length of a password.
const PASSWORD_BYTES_MAX: usize = 1024;
/// The longest salt of an argon2 hash.
const SALT_BYTES_MAX: usize = 256;
/// A hash with the default cost for which no password is known.
const NOBODY: &str = "$argon2id$v=19$m=19456,t=2,p=1$bm9ib2R5LW5vYm9keQ\
                      $AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

/// The credentials that a client presents to log in.
#[derive(Clone, Copy, derive_more::Debug)]
pub enum Credentials<'a> {
    /// No credentials.
    None,
    /// A user name and password.
    #[debug("Password of {user:?}")]
    Password {
        /// The user's name.
        user: &'a str,
        /// The plaintext password.
        password: &'a str,
    },
    /// A token, which also identifies the user.
    #[debug("Token")]
    Token(&'a str),
    /// The user name from a CA-signed client certificate. The caller must have verified the
    /// certificate.
    #[debug("Certificate of {_0:?}")]
    Certificate(&'a str),
}

/// The reason why a password hash is invalid or could not be created.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum HashError {
    /// The hash is not a valid PHC string.
    #[error("expected a PHC string such as $argon2id$v=19$m=19456,t=2,p=1$…$…")]
    Syntax,
    /// The algorithm is not supported.
    #[error("the algorithm must be argon2id, argon2i or argon2d")]
    Algorithm,
    /// The cost parameters are out of range.
    #[error("the cost parameters are out of range (at most 1 GiB of memory and 10000000 rounds)")]
    Costs,
    /// The password cannot be hashed.
    #[error("a password must be 1 to 1024 bytes long")]
    Password,
    /// The operating system did not provide random bytes.
    #[error("cannot get random bytes from the operating system")]
    Randomness,
}

/// Hashes a password for use in [`UserOptions`](super::UserOptions).
pub fn hash_password(password: &str) -> Result<String, HashError> {
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        return Err(HashError::Password);
    }
    let mut salt = [0; 16];
    getrandom::fill(&mut salt).map_err(|_| HashError::Randomness)?;
    let hash = Argon2::default().hash_password_with_salt(password.as_bytes(), &salt);
    hash.map(|hash| hash.to_string()).map_err(|_| HashError::Password)
}

/// A newly generated token and its hash.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
pub struct NewToken {
    /// The token to give to the client. The broker does not store it.
    #[debug(skip)]
    pub token: String,
    /// The hash to store in [`UserOptions`](super::UserOptions).
    pub hash: String,
}

/// Generates a random token.
pub fn new_token() -> Result<NewToken, HashError> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|_| HashError::Randomness)?;
    let token = format!("{:x}", Bytes::copy_from_slice(&bytes));
    let hash = format!("{:x}", Bytes::copy_from_slice(&Digest::of(token.as_bytes()).0));
    Ok(NewToken { token, hash })
}

/// A SHA-256 digest. Comparisons take constant time.
#[derive(Clone, Copy)]
pub(crate) struct Digest(pub(crate) [u8; 32]);

impl Digest {
    /// Hashes one byte string, such as a token.
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self(Sha256::digest(bytes).into())
    }

    /// Hashes several byte strings unambiguously.
    pub(super) fn of_parts(parts: &[&[u8]]) -> Self {
        let mut hash = Sha256::new();
        for part in parts {
            hash.update((part.len() as u64).to_le_bytes());
            hash.update(part);
        }
        Self(hash.finalize().into())
    }

    /// Parses 64 hexadecimal digits.
    pub(super) fn from_hex(text: &str) -> Option<Self> {
        let (pairs, rest) = text.as_bytes().as_chunks::<2>();
        let mut bytes = [0; 32];
        if pairs.len() != bytes.len() || !rest.is_empty() {
            return None;
        }
        let digit = |byte: u8| char::from(byte).to_digit(16).and_then(|d| u8::try_from(d).ok());
        for (byte, [high, low]) in bytes.iter_mut().zip(pairs) {
            *byte = digit(*high)? << 4 | digit(*low)?;
        }
        Some(Self(bytes))
    }
}

impl PartialEq for Digest {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

/// A stored password hash. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct PasswordCheck(Arc<Check>);

/// The prefix of a `RabbitMQ` hash, which is the salt and the SHA-256 of salt and password in
/// hexadecimal. Such a hash is easy to brute-force, so new passwords get a stronger one.
const RABBITMQ: &str = "rabbitmq-sha256:";
/// The prefix of such a hash with SHA-512.
pub(crate) const RABBITMQ_512: &str = "rabbitmq-sha512:";

/// The prefixes of Mosquitto hashes. `$7$ROUNDS$SALT$HASH` is PBKDF2 with HMAC-SHA-512, and the
/// older `$6$SALT$HASH` is the SHA-512 of password and salt.
const MOSQUITTO: [&str; 2] = ["$7$", "$6$"];

enum Hash {
    Argon2(Box<PasswordHash>),
    /// Mosquitto 2.1 uses a 64-byte salt, but a [`PasswordHash`] holds at most 48 bytes.
    Argon2LongSalt(Box<PasswordHash>, Vec<u8>),
    RabbitMq([u8; 4], Digest),
    RabbitMq512([u8; 4], [u8; 64]),
    Mosquitto {
        rounds: Option<u32>,
        salt: Vec<u8>,
        digest: [u8; 64],
    },
}

impl Hash {
    /// Parses a PHC string, or a hash from `RabbitMQ` or Mosquitto.
    fn parse(text: &str) -> Result<Self, HashError> {
        if let Some(hex) = text.strip_prefix(RABBITMQ) {
            return Self::rabbitmq(hex).ok_or(HashError::Syntax);
        }
        if let Some(hex) = text.strip_prefix(RABBITMQ_512) {
            return Self::rabbitmq_512(hex).ok_or(HashError::Syntax);
        }
        for begin in MOSQUITTO {
            if let Some(rest) = text.strip_prefix(begin) {
                return Self::mosquitto(rest, begin == MOSQUITTO[0]);
            }
        }
        let (text, long_salt) = split_long_salt(text)
            .map_or((text.to_owned(), None), |(text, salt)| (text, Some(salt)));
        let hash = PasswordHash::new(&text).map_err(|_| HashError::Syntax)?;
        if argon2::Algorithm::try_from(hash.algorithm.as_str()).is_err() {
            return Err(HashError::Algorithm);
        }
        let costs = argon2::Params::try_from(&hash).map_err(|_| HashError::Costs)?;
        if costs.m_cost() > MEMORY_KIB_MAX {
            return Err(HashError::Costs);
        }
        if hash.hash.is_none() || hash.salt.is_none() {
            return Err(HashError::Syntax);
        }
        Ok(match long_salt {
            Some(salt) => Self::Argon2LongSalt(Box::new(hash), salt),
            None => Self::Argon2(Box::new(hash)),
        })
    }

    fn is_of(&self, password: &str) -> bool {
        match self {
            Self::Argon2(hash) => {
                Argon2::default().verify_password(password.as_bytes(), &**hash).is_ok()
            }
            Self::Argon2LongSalt(hash, salt) => {
                argon2_matches(hash, salt, password).unwrap_or(false)
            }
            Self::RabbitMq(salt, digest) => {
                Digest::of(&[&salt[..], password.as_bytes()].concat()) == *digest
            }
            Self::RabbitMq512(salt, digest) => {
                let own: [u8; 64] =
                    Sha512::digest([&salt[..], password.as_bytes()].concat()).into();
                own.ct_eq(digest).into()
            }
            Self::Mosquitto { rounds, salt, digest } => {
                let mut own = [0; 64];
                match rounds {
                    Some(rounds) => {
                        pbkdf2::pbkdf2_hmac::<Sha512>(password.as_bytes(), salt, *rounds, &mut own);
                    }
                    None => own = Sha512::digest([password.as_bytes(), salt].concat()).into(),
                }
                own.ct_eq(digest).into()
            }
        }
    }

    /// Parses the text after `$6$`, or after `$7$` if `has_rounds` is true.
    fn mosquitto(text: &str, has_rounds: bool) -> Result<Self, HashError> {
        let (rounds, text) = match text.split_once('$') {
            Some((rounds, text)) if has_rounds => {
                let rounds: u32 = rounds.parse().map_err(|_| HashError::Syntax)?;
                if !(1..=ROUNDS_MAX).contains(&rounds) {
                    return Err(HashError::Costs);
                }
                (Some(rounds), text)
            }
            _ => (None, text),
        };
        let parts = text.split_once('$').and_then(|(salt, digest)| {
            let digest = BASE64.decode(digest).ok()?.try_into().ok()?;
            Some((BASE64.decode(salt).ok()?, digest))
        });
        let (salt, digest) = parts.ok_or(HashError::Syntax)?;
        Ok(Self::Mosquitto { rounds, salt, digest })
    }

    /// Reads 68 bytes in hexadecimal.
    fn rabbitmq_512(hex: &str) -> Option<Self> {
        let (start, end) = hex.split_at_checked(72)?;
        let Self::RabbitMq(salt, first) = Self::rabbitmq(start)? else { return None };
        Some(Self::RabbitMq512(salt, [first.0, Digest::from_hex(end)?.0].concat().try_into().ok()?))
    }

    /// Reads 36 bytes in hexadecimal.
    fn rabbitmq(hex: &str) -> Option<Self> {
        let (salt, digest) = hex.split_at_checked(8)?;
        let salt = u32::from_str_radix(salt, 16).ok()?.to_be_bytes();
        Some(Self::RabbitMq(salt, Digest::from_hex(digest)?))
    }
}

/// If the salt of a PHC string is too long for the parser, returns the string with a placeholder
/// for the salt, and the salt itself.
fn split_long_salt(text: &str) -> Option<(String, Vec<u8>)> {
    let (rest, output) = text.rsplit_once('$')?;
    let (head, salt) = rest.rsplit_once('$')?;
    let salt = BASE64_UNPADDED.decode(salt).ok()?;
    let is_long = (Salt::MAX_LENGTH + 1..=SALT_BYTES_MAX).contains(&salt.len());
    is_long.then(|| (format!("{head}$AAAAAAAAAAA${output}"), salt))
}

/// Verifies a password with the parameters of `hash`, but with another salt.
fn argon2_matches(hash: &PasswordHash, salt: &[u8], password: &str) -> Option<bool> {
    let algorithm = argon2::Algorithm::try_from(hash.algorithm.as_str()).ok()?;
    let version = hash.version.map(argon2::Version::try_from).transpose().ok()?;
    let argon2 = Argon2::new(algorithm, version.unwrap_or_default(), hash.try_into().ok()?);
    let expected = hash.hash.as_ref()?.as_bytes();
    let mut output = vec![0; expected.len()];
    argon2.hash_password_into(password.as_bytes(), salt, &mut output).ok()?;
    Some(output.ct_eq(expected).into())
}

struct Check {
    hash: Hash,
    id: [u8; 32],
    /// The digest of the password, once it has been verified.
    verified: OnceLock<Digest>,
}

/// Returns a hash that no password matches.
impl Default for PasswordCheck {
    fn default() -> Self {
        // invariant: the constant is a PHC string, as a test shows
        Self::new(NOBODY).expect("a PHC string")
    }
}

impl PasswordCheck {
    pub(crate) fn new(text: &str) -> Result<Self, HashError> {
        let (hash, id) = (Hash::parse(text)?, Digest::of_parts(&[b"password", text.as_bytes()]).0);
        Ok(Self(Arc::new(Check { hash, id, verified: OnceLock::new() })))
    }

    /// Returns a value that changes with the hash.
    pub(super) fn id(&self) -> [u8; 32] {
        self.0.id
    }

    /// Returns true if [`Self::verify`] takes less than about a millisecond.
    pub(super) fn is_cheap(&self) -> bool {
        match self.0.hash {
            Hash::Argon2(_) | Hash::Argon2LongSalt(..) => false,
            Hash::RabbitMq(..) | Hash::RabbitMq512(..) => true,
            Hash::Mosquitto { rounds, .. } => rounds <= Some(CHEAP_ROUNDS_MAX),
        }
    }

    /// Returns true if this password has been verified before. This is fast, but false is
    /// inconclusive.
    pub(super) fn is_known(&self, password: &str) -> bool {
        self.0.verified.get().is_some_and(|verified| *verified == remembered(password))
    }

    /// Returns true if the password is correct. Unless the hash is cheap, do not call this on a
    /// network thread.
    pub(crate) fn verify(&self, password: &str) -> bool {
        let is_right = password.len() <= PASSWORD_BYTES_MAX && self.0.hash.is_of(password);
        if is_right {
            let _ = self.0.verified.set(remembered(password));
        }
        is_right
    }
}

fn remembered(password: &str) -> Digest {
    // The standard library takes the keys of `RandomState` from the operating system.
    static KEY: LazyLock<[[u8; 8]; 2]> =
        LazyLock::new(|| [0, 1].map(|it| RandomState::new().hash_one(it).to_le_bytes()));
    Digest::of_parts(&[KEY.as_flattened(), password.as_bytes()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_what_was_hashed() {
        let check = PasswordCheck::new(&hash_password("correct horse").unwrap()).unwrap();
        assert!(!check.is_known("correct horse"));
        assert!(!check.verify("wrong horse"));
        assert!(!check.is_known("wrong horse"));
        assert!(check.verify("correct horse"));
        assert!(check.is_known("correct horse"));
        assert!(!check.is_known("wrong horse"));
        assert!(!PasswordCheck::default().verify("nobody"));
        assert_ne!(hash_password("x").unwrap(), hash_password("x").unwrap(), "salted");
    }

    /// Made by `mosquitto_passwd`: as it does by default, as version 1 did, and with more rounds.
    #[test]
    fn passwords_of_mosquitto_go_on() {
        for (password, hash) in [
            (
                "correct horse",
                "$7$101$hltIIVvWZUogTWui$xlx1UvP1QbcV/RMeVHgcjlhqQAUw/N4s43Ks2NvJ2z+Qs4vHCeovL7QoHS\
                 W85kiMzt1/M3tEHMSlEhU94ZzzYQ==",
            ),
            (
                "größe 1",
                "$6$u8fu7bgaad7pgKn0$gWSMPB9JZtqH3nFACU+o6ZwlHWaejLSYZfuDb4DJZnAaR4QZnUQQaYWL4HDgJE\
                 LklUOF0Ei5orTsCq3PsiYgGQ==",
            ),
            (
                "x",
                "$7$5000$IxKlFST09fSGJsSO$ydfKzhBdVjmalS7LDhMBqBMOMRYxua4xAy816uyn1cvvS1vGc9EX68Xs7\
                 VI8z2uADAx65EDSeHqGntGCCKt6Kg==",
            ),
        ] {
            let check = PasswordCheck::new(hash).expect(hash);
            assert!(check.verify(password), "{hash}");
            assert!(!check.verify("wrong"), "{hash}");
        }
    }

    #[test]
    fn what_is_no_hash_is_said() {
        let hash = hash_password("x").unwrap();
        for (text, error) in [
            ("", HashError::Syntax),
            ("secret", HashError::Syntax),
            ("$2y$12$abcdefghijklmnopqrstuv", HashError::Syntax),
            ("$argon2id$v=19$m=19456,t=2,p=1", HashError::Syntax),
            ("$7$101$c2FsdA==$c2hvcnQ=", HashError::Syntax),
            ("$7$0$c2FsdA==$c2hvcnQ=", HashError::Costs),
            ("$6$salt$of.a.shadow/file", HashError::Syntax),
            (&hash.replace("m=19456", "m=4000000"), HashError::Costs),
            (&hash.replace("m=19456", "m=1"), HashError::Costs),
            (&hash.replace("argon2id", "scrypt"), HashError::Algorithm),
        ] {
            let made = PasswordCheck::new(text).map(|_| ());
            assert_eq!(made, Err(error), "{text}");
        }
        assert_eq!(hash_password(""), Err(HashError::Password));
    }

    #[test]
    fn tokens_are_new_and_known_by_their_hash() {
        let (one, two) = (new_token().unwrap(), new_token().unwrap());
        assert_ne!(one, two);
        assert!(Digest::from_hex(&one.hash) == Some(Digest::of(one.token.as_bytes())));
        assert!(Digest::from_hex(&one.hash) != Some(Digest::of(two.token.as_bytes())));
        for text in ["", "abc", &"g".repeat(64), &"a".repeat(63), &"a".repeat(66)] {
            assert!(Digest::from_hex(text).is_none(), "{text}");
        }
    }

    #[test]
    fn nothing_secret_is_shown() {
        let shown = format!(
            "{:?} {:?} {:?}",
            Credentials::Password { user: "u", password: "hunter2" },
            Credentials::Token("hunter2"),
            NewToken { token: "hunter2".into(), hash: "h".into() },
        );
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}
