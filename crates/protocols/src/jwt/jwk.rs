//! Reads the public keys of a JSON Web Key Set.
//!
//! Providers and conversion tools deviate from RFC 7518: they pad Base64, use its standard
//! alphabet, and add or drop leading zeros. All spellings of a key give the same [`Key`].

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::DecodingKey;
use serde_json::Value;

/// A key. Dropping it closes the connections whose tokens it has verified.
pub(super) struct Key {
    /// The numbers that identify it, whatever other fields it is published with.
    pub(super) numbers: [Vec<u8>; 2],
    pub(super) decoding: DecodingKey,
}

impl Key {
    /// Returns the key, or the reason why it cannot verify tokens.
    pub(super) fn new(jwk: &Value) -> Result<Self, String> {
        if jwk["use"] == "enc" {
            return Err("it is meant for encryption".into());
        }
        let (decoding, numbers) = match (jwk["kty"].as_str(), jwk["crv"].as_str()) {
            (Some("RSA"), _) => {
                let (n, e) = (number(jwk, "n")?, number(jwk, "e")?);
                if !(256..=1024).contains(&n.len()) {
                    return Err(format!("it has {} bits, not 2048 to 8192", n.len() * 8));
                }
                (DecodingKey::from_rsa_raw_components(&n, &e), [n, e])
            }
            (Some("EC"), Some(curve @ ("P-256" | "P-384"))) => {
                let bytes = if curve == "P-256" { 32 } else { 48 };
                let (x, y) = (coordinate(jwk, "x", bytes)?, coordinate(jwk, "y", bytes)?);
                // This is an uncompressed point, as in SEC 1.
                (DecodingKey::from_ec_der(&[&[4_u8][..], &x[..], &y[..]].concat()), [x, y])
            }
            (Some("OKP"), Some("Ed25519")) => {
                let x = coordinate(jwk, "x", 32)?;
                (DecodingKey::from_ed_der(&x), [x, Vec::new()])
            }
            _ => return Err("its kty and crv are not RSA, P-256, P-384 or Ed25519".into()),
        };
        Ok(Self { numbers, decoding })
    }
}

/// Decodes a big-endian number, without leading zeros.
fn number(jwk: &Value, field: &str) -> Result<Vec<u8>, String> {
    let text = jwk[field].as_str().ok_or_else(|| format!("it lacks the field {field}"))?;
    let text = text.replace('+', "-").replace('/', "_").replace(char::is_whitespace, "");
    let bytes = BASE64.decode(text.trim_end_matches('=')).ok().filter(|it| !it.is_empty());
    let bytes = bytes.ok_or_else(|| format!("its field {field} is not a number in Base64"))?;
    Ok(bytes.into_iter().skip_while(|it| *it == 0).collect())
}

fn coordinate(jwk: &Value, field: &str, bytes: usize) -> Result<Vec<u8>, String> {
    let number = number(jwk, field)?;
    let zeros = bytes.checked_sub(number.len());
    let zeros = zeros.ok_or_else(|| format!("its field {field} exceeds {bytes} bytes"))?;
    Ok([vec![0; zeros], number].concat())
}

/// Returns the entries of a key set. A single key and a bare list count as sets.
pub(super) fn entries(set: &Value) -> Result<Vec<Value>, String> {
    match set["keys"].as_array().or(set.as_array()) {
        Some(keys) if !keys.is_empty() => Ok(keys.clone()),
        None if set["kty"].is_string() => Ok(vec![set.clone()]),
        None if set["jwks_uri"].is_string() => {
            Err("it is a discovery document, and has no keys. Use the one at its jwks_uri".into())
        }
        _ => Err(r#"it has no keys. A key set has the form {"keys": [{"kty": ...}]}"#.into()),
    }
}

/// Fails if none of the entries can verify tokens.
pub(super) fn check(entries: &[Value]) -> Result<(), String> {
    let errors: Option<Vec<_>> = entries.iter().map(|it| Key::new(it).err()).collect();
    let Some(first) = errors.as_ref().and_then(|it| it.first()) else { return Ok(()) };
    Err(format!("the set has no keys for signatures. The first key is unusable because {first}"))
}
