//! Parses the path, query and body of a request, in the forms that clients commonly send.

use super::json;
use super::problem::Problem;
use axum::body::{Body, Bytes};
use axum::extract::rejection::PathRejection;
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::header::{CONTENT_ENCODING, CONTENT_LENGTH};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use courant::Refusal;
use http_body_util::BodyExt;
use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeOwned, MapAccess};
use serde::{Deserialize, Serialize};
use std::io::Read;
use std::time::Duration;
use tokio::time::Instant;

/// Longest body of a request that is JSON; that of a single message may be as long as messages are.
pub(crate) const JSON_BYTES_MAX: usize = 32 << 20;
/// A body has so long, and a second more for each 4 KB of it that came.
const BODY_WITHIN: Duration = Duration::from_secs(30);
const BODY_BYTES_A_MS: usize = 4;

/// A body in JSON. Its type does not matter: `curl -d` calls everything a form.
///
/// `PAYLOAD_DEPTH` is the nesting depth of the objects that have a message's `payload`.
pub(crate) struct Json<T, const PAYLOAD_DEPTH: usize = 0>(pub(crate) T);

/// Like [`Json`], with keys in any letter case.
pub(crate) struct GoJson<T>(pub(crate) T);

/// The query of the address.
pub(crate) struct Query<T>(pub(crate) T);

/// Names in the path, decoded.
pub(crate) struct Path<T>(pub(crate) T);

impl<S: Send + Sync, T: DeserializeOwned, const DEPTH: usize> FromRequest<S> for Json<T, DEPTH> {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        let body = json_body(request).await?;
        json::check(&body, DEPTH)?;
        parse(&body).map(Self)
    }
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for GoJson<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        parse(&json::with_lowercase_keys(&json_body(request).await?, 1)?).map(Self)
    }
}

/// Reads and decompresses a body that is expected to be JSON.
pub(crate) async fn json_body(request: Request) -> Result<Bytes, Problem> {
    let (parts, body) = request.into_parts();
    let body = read(&parts.headers, body, JSON_BYTES_MAX).await?;
    unpack(&parts.headers, body)
}

/// Reads JSON, with a byte-order mark or without.
pub(crate) fn parse<'a, T: Deserialize<'a>>(text: &'a [u8]) -> Result<T, Problem> {
    let text = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text);
    serde_json::from_slice(text).map_err(|error| {
        let detail = if text.is_empty() {
            "the body is empty, and has to be JSON".to_owned()
        } else {
            format!("the body is not the JSON that is wanted here: {error}")
        };
        Problem::new(Refusal::BadJson, detail)
    })
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Query<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        match axum::extract::Query::try_from_uri(&parts.uri) {
            Ok(axum::extract::Query(query)) => Ok(Self(query)),
            Err(error) => {
                Err(Problem::bad(format!("the query is not right: {}", error.body_text())))
            }
        }
    }
}

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Path<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let path = axum::extract::Path::<T>::from_request_parts(parts, state).await;
        path.map(|axum::extract::Path(path)| Self(path)).map_err(|error: PathRejection| {
            Problem::new(Refusal::BadName, format!("the path is not right: {}", error.body_text()))
        })
    }
}

/// Reads a body whole, which is refused as soon as it is known to be too long.
pub(crate) async fn read(headers: &HeaderMap, body: Body, max: usize) -> Result<Bytes, Problem> {
    let too_long = || {
        let detail = format!("the body is longer than {max} bytes; send less at a time");
        Problem::new(Refusal::MessageTooLarge, detail)
    };
    let said = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    if said.is_some_and(|length: usize| length > max) {
        return Err(too_long());
    }
    let mut body = body;
    let mut first = Bytes::new();
    let mut all = Vec::new();
    let begun = Instant::now();
    loop {
        let bonus = (first.len() + all.len()) / BODY_BYTES_A_MS;
        let deadline = begun + BODY_WITHIN + Duration::from_millis(bonus as u64);
        let Ok(frame) = tokio::time::timeout_at(deadline, body.frame()).await else {
            let detail = "the body came too slowly: the whole of it is wanted".to_owned();
            return Err(Problem::new(Refusal::CommandTimeout, detail));
        };
        let Some(frame) = frame else { break };
        let frame = frame.map_err(|error| {
            Problem::bad(format!("the body cannot be read: {error}")).with(StatusCode::BAD_REQUEST)
        })?;
        let Ok(data) = frame.into_data() else { continue };
        if first.len() + all.len() + data.len() > max {
            return Err(too_long());
        }
        // Most bodies come in one piece, which need not be copied.
        if first.is_empty() && all.is_empty() {
            first = data;
        } else {
            if all.is_empty() {
                all.reserve(said.unwrap_or(0));
                all.extend_from_slice(&first);
                first = Bytes::new();
            }
            all.extend_from_slice(&data);
        }
    }
    Ok(if all.is_empty() { first } else { all.into() })
}

/// The same without its compression.
fn unpack(headers: &HeaderMap, body: Bytes) -> Result<Bytes, Problem> {
    let encoding = headers.get(CONTENT_ENCODING).map_or(&b""[..], |encoding| encoding.as_bytes());
    if encoding.is_empty() || encoding.eq_ignore_ascii_case(b"identity") {
        return Ok(body);
    }
    if !encoding.eq_ignore_ascii_case(b"gzip") && !encoding.eq_ignore_ascii_case(b"x-gzip") {
        let detail = "of all encodings only gzip is understood here".to_owned();
        let problem = Problem::new(Refusal::NotSupported, detail);
        return Err(problem.with(StatusCode::UNSUPPORTED_MEDIA_TYPE));
    }
    let mut unpacked = Vec::new();
    let max = JSON_BYTES_MAX as u64 + 1;
    let read = flate2::read::MultiGzDecoder::new(&body[..]).take(max).read_to_end(&mut unpacked);
    if let Err(error) = read {
        return Err(Problem::bad(format!("the body is said to be gzip and is not: {error}")));
    }
    if unpacked.len() > JSON_BYTES_MAX {
        let detail = format!("the body is longer than {JSON_BYTES_MAX} bytes when it is unpacked");
        return Err(Problem::new(Refusal::MessageTooLarge, detail));
    }
    Ok(unpacked.into())
}

/// Reads a duration such as `5s`, `1m30s`, `1.5h` or `250ms`. A number alone means seconds.
pub(crate) fn duration(text: &str) -> Option<Duration> {
    courant_wire::quantity::duration(text).or_else(|| {
        let is_number = text.trim().chars().all(|it| it.is_ascii_digit() || it == '.');
        Duration::try_from_secs_f64(text.trim().parse().ok().filter(|_| is_number)?).ok()
    })
}

/// Reads a whole number of up to 63 bits, which is what most languages have; also one that is
/// written as `5.0`, since for JSON that is the same.
pub(crate) fn whole(number: &serde_json::Number) -> Option<u64> {
    let float = || number.as_f64().filter(|float| float.fract() == 0.0 && *float >= 0.0);
    // Above 2⁵³ a fraction cannot be told from a whole number.
    let whole = number.as_u64().or_else(|| format!("{:.0}", float()?).parse().ok());
    whole.filter(|whole| i64::try_from(*whole).is_ok())
}

/// The same for a field that may be missing.
pub(crate) fn some_whole<'de, D: serde::Deserializer<'de>>(
    from: D,
) -> Result<Option<u64>, D::Error> {
    let number = Option::<serde_json::Number>::deserialize(from)?;
    let read =
        |number| whole(&number).ok_or_else(|| serde::de::Error::custom("it is no whole number"));
    number.map(read).transpose()
}

/// An object in JSON: a list of its values in their order does not stand for it.
#[derive(Debug, Default)]
pub(crate) struct Object<T>(pub(crate) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Fields<T>(std::marker::PhantomData<T>);

        impl<'de, T: Deserialize<'de>> serde::de::Visitor<'de> for Fields<T> {
            type Value = Object<T>;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
                T::deserialize(MapAccessDeserializer::new(map)).map(Object)
            }
        }

        from.deserialize_map(Fields(std::marker::PhantomData))
    }
}

/// A time in a query or a body, as text or as a number of seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Time(pub(crate) Duration);

impl Time {
    pub(crate) fn ms(self) -> u64 {
        u64::try_from(self.0.as_millis()).unwrap_or(u64::MAX)
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Written {
            Seconds(f64),
            Text(String),
        }
        let time = match Written::deserialize(from)? {
            // What is longer than a time can be is for ever.
            Written::Seconds(seconds) if seconds >= 0.0 => {
                Some(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX))
            }
            Written::Seconds(_) => None,
            Written::Text(text) => duration(&text),
        };
        let wrong = || serde::de::Error::custom("a time is written as in 5s, 250ms or 1m30s");
        time.map(Self).ok_or_else(wrong)
    }
}

impl Serialize for Time {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&format_args!("{}ms", self.ms()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_as_people_write_them() {
        let ms = |text| duration(text).map(|time| time.as_millis());
        for (text, expected) in
            [("5s", 5_000), ("250ms", 250), ("1m30s", 90_000), ("1.5h", 5_400_000), ("3", 3_000)]
        {
            assert_eq!(ms(text), Some(expected), "{text}");
        }
        for text in ["", "s", "5x", "-5s", "1s3", "..s", "99999999999999999999999h"] {
            assert_eq!(ms(text), None, "{text}");
        }
    }
}
