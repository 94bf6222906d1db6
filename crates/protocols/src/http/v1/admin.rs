//! The route that carries the requests of the JSON admin model, as the ADMIN frame does.

use crate::http::caller::Caller;
use crate::http::input;
use crate::http::problem::Problem;
use crate::http::v1::settings::reject_exclusive;
use axum::Json;
use axum::extract::Request as HttpRequest;
use courant::convert;
use courant_wire::admin::{Answer, Request};
use utoipa::openapi::schema::{AdditionalProperties, ObjectBuilder, Type};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

/// The schema of a request.
pub(crate) struct AdminRequest;

/// The schema of an answer.
pub(crate) struct AdminAnswer;

/// Returns the schema of an object whose other fields depend on its tag.
fn tagged(name: &str, tag: ObjectBuilder, description: &str) -> RefOr<Schema> {
    ObjectBuilder::new()
        .description(Some(description))
        .property(name, tag.schema_type(Type::String))
        .required(name)
        .additional_properties(Some(AdditionalProperties::FreeForm(true)))
        .build()
        .into()
}

impl PartialSchema for AdminRequest {
    fn schema() -> RefOr<Schema> {
        let op = ObjectBuilder::new().enum_values(Some(Request::operations().iter().copied()));
        let about = "An administrative request. Its other fields depend on `op`.";
        tagged("op", op.description(Some("The operation.")), about)
    }
}

impl ToSchema for AdminRequest {}

impl PartialSchema for AdminAnswer {
    fn schema() -> RefOr<Schema> {
        let kind = ObjectBuilder::new().description(Some("The type of the result."));
        tagged("type", kind, "The result of a request. Its other fields depend on `type`.")
    }
}

impl ToSchema for AdminAnswer {}

/// Run an administrative request
///
/// Takes the same requests as the ADMIN frame of the binary protocol, so that a client library
/// needs only one model for both. The manual's page on the admin API lists the operations.
#[utoipa::path(
    post, path = "/v1/admin", tag = "overview", request_body = AdminRequest,
    responses((status = 200, body = AdminAnswer))
)]
pub(crate) async fn run_admin(caller: Caller, body: HttpRequest) -> Result<Json<Answer>, Problem> {
    let body = input::json_body(body).await?;
    let request = convert::input::request(body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&body))?;
    if let Request::DeclareQueue { settings, .. } | Request::DeclareSubscriber { settings, .. } =
        &request
    {
        reject_exclusive(settings)?;
    }
    Ok(Json(caller.session().await?.execute(&request).await?))
}
