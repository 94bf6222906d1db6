//! Reads the JSON objects of requests as leniently as `RabbitMQ` does.
//!
//! Its tools send booleans and numbers as strings, `[]` or `null` for an empty object, and fields
//! that the route does not use.

use axum::extract::{FromRequest, Request};
use serde_json::{Map, Value};

use crate::http::problem::Problem;
use crate::http::{input, json};

/// A JSON object. An empty request body is an empty object.
#[derive(Debug, Default)]
pub(super) struct Fields(pub(super) Map<String, Value>);

impl<S: Send + Sync> FromRequest<S> for Fields {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        let body = input::json_body(request).await?;
        // Editors on Windows start a file with a byte order mark.
        let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&body);
        json::check(body, 0)?;
        if body.is_empty() { Ok(Self::default()) } else { input::parse(body).map(Self) }
    }
}

fn wrong(key: &str, expected: &str) -> Problem {
    Problem::bad(format!("the field {key:?} must be {expected}"))
}

impl Fields {
    fn get(&self, key: &str) -> Option<&Value> {
        self.0.get(key).filter(|value| !value.is_null())
    }

    pub(super) fn text(&self, key: &str) -> Result<Option<&str>, Problem> {
        self.get(key).map(|value| value.as_str().ok_or_else(|| wrong(key, "a string"))).transpose()
    }

    pub(super) fn required(&self, key: &str) -> Result<&str, Problem> {
        self.text(key)?.ok_or_else(|| Problem::bad(format!("the field {key:?} is missing")))
    }

    /// Returns a boolean, which is false if it is missing.
    pub(super) fn flag(&self, key: &str) -> Result<bool, Problem> {
        let Some(value) = self.get(key) else { return Ok(false) };
        let flag = value.as_bool().or_else(|| value.as_str()?.parse().ok());
        flag.ok_or_else(|| wrong(key, "true or false"))
    }

    pub(super) fn integer<T: TryFrom<i64>>(&self, key: &str) -> Result<Option<T>, Problem> {
        let Some(value) = self.get(key) else { return Ok(None) };
        let number = value.as_i64().or_else(|| value.as_str()?.parse().ok());
        let number = number.and_then(|number| T::try_from(number).ok());
        number.map(Some).ok_or_else(|| wrong(key, "an integer in its valid range"))
    }

    /// Returns a list of strings, which can also be one string with commas.
    pub(super) fn words(&self, key: &str) -> Result<Option<Vec<String>>, Problem> {
        let Some(value) = self.get(key) else { return Ok(None) };
        let words =
            value.as_str().map(|it| it.split(',').map(str::trim).filter(|it| !it.is_empty()));
        let list = words.map_or_else(|| value.clone(), Iterator::collect);
        serde_json::from_value(list).map_err(|_| wrong(key, "a list of strings"))
    }

    /// Returns a copy of a nested object, which is empty if it is missing.
    pub(super) fn object(&self, key: &str) -> Result<Map<String, Value>, Problem> {
        match self.get(key) {
            None => Ok(Map::new()),
            Some(Value::Array(list)) if list.is_empty() => Ok(Map::new()),
            Some(Value::Object(object)) => Ok(object.clone()),
            Some(_) => Err(wrong(key, "an object")),
        }
    }

    /// Removes and returns a list of objects, which is empty if it is missing.
    pub(super) fn take_list(&mut self, key: &str) -> Result<Vec<Self>, Problem> {
        let list = self.0.remove(key).unwrap_or_default();
        let list = serde_json::from_value::<Option<Vec<_>>>(list);
        let list = list.map_err(|_| wrong(key, "a list of objects"))?;
        Ok(list.into_iter().flatten().map(Self).collect())
    }
}
