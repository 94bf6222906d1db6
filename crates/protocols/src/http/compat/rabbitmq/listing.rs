//! Collects lists from the broker, and pages, filters and sorts them.

use std::cmp::Ordering;

use axum::extract::{FromRequestParts, RawPathParams};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::IntoResponse as _;
use courant::OrderBy as _;
use courant::{Collection, Entry, Item, ListRequest, PolicyRule, Refusal, Resource, Session};
use fancy_regex::RegexBuilder;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Reply;
use crate::http::caller::Caller;
use crate::http::input::Query;
use crate::http::problem::Problem;

/// The number of items that one call to the broker returns.
const BATCH: usize = 1000;
const PAGE_SIZE_DEFAULT: usize = 100;
const PAGE_SIZE_MAX: usize = 500;
/// Limits on the `name` filter, so that a request cannot use much memory or time.
const FILTER_BYTES_MAX: usize = 1024;
const REGEX_BYTES_MAX: usize = 1 << 20;
const BACKTRACKS_MAX: usize = 10_000;
const COLUMNS_MAX: usize = 100;
const COLUMN_DEPTH_MAX: usize = 8;

/// Returns all items of a collection, or all that belong to the resource `of`. The API cannot mark
/// a list as incomplete, so this fails if a shard does not respond.
pub(super) async fn all(
    session: &mut Session,
    what: Collection,
    of: Option<Resource<'_>>,
) -> Result<Vec<Entry>, Problem> {
    let (mut found, mut after) = (Vec::new(), None::<String>);
    loop {
        let mut wanted = ListRequest::new(what);
        (wanted.of, wanted.after, wanted.count) = (of, after.as_deref(), BATCH);
        let page = session.merged_list(&wanted).await?.complete()?;
        found.extend(page.entries);
        after = page.next;
        if after.is_none() {
            return Ok(found);
        }
        tokio::task::yield_now().await;
    }
}

/// The virtual host in the path of a route, if it has one.
#[derive(Debug, Default)]
pub(super) struct Scope(pub(super) Option<String>);

impl<S: Send + Sync> FromRequestParts<S> for Scope {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let params = RawPathParams::from_request_parts(parts, state).await;
        let params = params.map_err(|error| Problem::new(Refusal::BadName, error.body_text()))?;
        Ok(Self(params.iter().find(|(key, _)| *key == "vhost").map(|(_, name)| name.to_owned())))
    }
}

impl Scope {
    /// Returns the virtual host of the path, or else all that the caller may enter.
    pub(super) async fn vhosts(&self, caller: &Caller) -> Result<Vec<String>, Problem> {
        if let Some(vhost) = &self.0 {
            return Ok(vec![vhost.clone()]);
        }
        let Some(mut session) = caller.any_session()? else { return Ok(Vec::new()) };
        let found = all(&mut session, Collection::Namespaces, None).await?;
        let names = found.into_iter().filter_map(|entry| match entry.item {
            Item::Namespace(name) => Some(name),
            _ => None,
        });
        Ok(names.collect())
    }
}

/// The query parameters of a list.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Listing {
    page: Option<usize>,
    page_size: Option<usize>,
    /// As in `RabbitMQ`, this filter applies only together with `page`.
    name: String,
    use_regex: String,
    sort: String,
    sort_reverse: String,
    columns: String,
}

impl<S: Send + Sync> FromRequestParts<S> for Listing {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let Query(listing) = Query::<Self>::from_request_parts(parts, state).await?;
        let is_too_deep = |column: &str| column.split('.').count() > COLUMN_DEPTH_MAX;
        let mut columns = listing.columns.split(',');
        if listing.page == Some(0) || !(1..=PAGE_SIZE_MAX).contains(&listing.page_size()) {
            Err(Problem::bad(format!(
                "page must be at least 1, and page_size must be from 1 to {PAGE_SIZE_MAX}"
            )))
        } else if listing.name.len() > FILTER_BYTES_MAX {
            Err(Problem::bad(format!("name can have at most {FILTER_BYTES_MAX} bytes")))
        } else if columns.clone().count() > COLUMNS_MAX || columns.any(is_too_deep) {
            Err(Problem::bad(format!(
                "columns can have at most {COLUMNS_MAX} fields of {COLUMN_DEPTH_MAX} levels each"
            )))
        } else {
            Ok(listing)
        }
    }
}

impl Listing {
    fn page_size(&self) -> usize {
        self.page_size.unwrap_or(PAGE_SIZE_DEFAULT)
    }

    /// Responds with objects that have already been rendered.
    pub(super) fn values(&self, items: Vec<Value>) -> Reply {
        self.items(items, |item| item["name"].as_str().unwrap_or_default(), Value::clone)
    }

    /// Responds with a list or with one page of it. The items are rendered one at a time.
    pub(super) fn items<T>(
        &self,
        mut items: Vec<T>,
        name: impl Fn(&T) -> &str,
        render: impl Fn(&T) -> Value,
    ) -> Reply {
        let total = items.len();
        if self.page.is_some() && !self.name.is_empty() {
            items = self.filter(items, name)?;
        }
        if !self.sort.is_empty() {
            let key = |item: &T| field(&render(item), &self.sort).cloned().unwrap_or_default();
            let mut keyed: Vec<_> = items.into_iter().map(|item| (key(&item), item)).collect();
            keyed.order_by(|(left, _), (right, _)| compare(left, right));
            items = keyed.into_iter().map(|(_, item)| item).collect();
        }
        if self.sort_reverse == "true" {
            items.reverse();
        }
        let rendered = |item: &T| self.select(render(item));
        let Some(page) = self.page else {
            let texts: Vec<_> = items.iter().map(|item| rendered(item).to_string()).collect();
            let body = format!("[{}]", texts.join(","));
            return Ok(([(CONTENT_TYPE, "application/json")], body).into_response());
        };
        let (size, pages) = (self.page_size(), items.len().div_ceil(self.page_size()));
        if page > pages.max(1) {
            let reason = format!("page {page} is out of range; the last page is {}", pages.max(1));
            let body = json!({"error": "page_out_of_range", "reason": reason});
            return Ok((axum::http::StatusCode::BAD_REQUEST, axum::Json(body)).into_response());
        }
        let shown: Vec<_> = items.iter().skip((page - 1) * size).take(size).map(rendered).collect();
        let body = json!({
            "total_count": total,
            "filtered_count": items.len(),
            "item_count": shown.len(),
            "page": page,
            "page_size": size,
            "page_count": pages,
            "items": shown,
        });
        Ok(axum::Json(body).into_response())
    }

    fn filter<T>(&self, items: Vec<T>, name: impl Fn(&T) -> &str) -> Result<Vec<T>, Problem> {
        let invalid = |error| Problem::bad(format!("cannot filter by {:?}: {error}", self.name));
        let pattern = match &*self.use_regex {
            "true" => self.name.as_str().into(),
            _ => fancy_regex::escape(&self.name),
        };
        // The builder limits only each part of an expression.
        PolicyRule::new("filter", &pattern).check().map_err(Problem::bad)?;
        let regex = RegexBuilder::new(&pattern)
            .case_insensitive(true)
            .backtrack_limit(BACKTRACKS_MAX)
            .delegate_size_limit(REGEX_BYTES_MAX)
            .build()
            .map_err(invalid)?;
        let mut matching = Vec::new();
        for item in items {
            if regex.is_match(name(&item)).map_err(invalid)? {
                matching.push(item);
            }
        }
        Ok(matching)
    }

    /// Reduces an object to the fields in `columns`.
    pub(super) fn select(&self, object: Value) -> Value {
        if self.columns.is_empty() {
            return object;
        }
        let mut selected = json!({});
        for column in self.columns.split(',') {
            if let Some(value) = field(&object, column) {
                // Every parent of an existing field is an object, so indexing cannot panic.
                *column.split('.').fold(&mut selected, |parent, key| &mut parent[key]) =
                    value.clone();
            }
        }
        selected
    }
}

/// Returns a field by its path, such as `message_stats.publish`.
fn field<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(object, |parent, key| parent.get(key))
}

fn compare(left: &Value, right: &Value) -> Ordering {
    let number = |value: &Value| value.as_f64().unwrap_or(f64::NEG_INFINITY);
    number(left)
        .total_cmp(&number(right))
        .then_with(|| (left.as_str(), left.as_bool()).cmp(&(right.as_str(), right.as_bool())))
}

/// Adds the fields of one object to another.
pub(super) fn merge(object: &mut Value, more: Value) {
    if let (Value::Object(object), Value::Object(more)) = (object, more) {
        object.extend(more);
    }
}
