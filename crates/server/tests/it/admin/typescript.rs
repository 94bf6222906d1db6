//! Generates `dashboard/src/openapi.ts`, the TypeScript types of the HTTP API.

use std::fmt::Write as _;

use courant_e2e::broker::Broker;
use courant_e2e::http::Http;
use courant_e2e::server::Launch;
use serde_json::Value;

const HEADER: &str = "// @generated from /openapi.json by `cargo xtask fix`. Do not edit.\n";

fn union(mut types: Vec<String>) -> String {
    types.dedup();
    types.join(" | ")
}

/// Returns the type of a schema. `indent` is that of the line on which the type starts.
fn type_of(schema: &Value, indent: &str) -> String {
    if let Some(reference) = schema["$ref"].as_str() {
        return reference.rsplit('/').next().unwrap().to_owned();
    }
    if let Some(values) = schema["enum"].as_array() {
        return union(values.iter().map(Value::to_string).collect());
    }
    if let Some(choices) = schema["oneOf"].as_array() {
        return union(choices.iter().map(|choice| type_of(choice, indent)).collect());
    }
    if let Some(parts) = schema["allOf"].as_array() {
        return parts.iter().map(|part| type_of(part, indent)).collect::<Vec<_>>().join(" & ");
    }
    let names = schema["type"].as_array().cloned().unwrap_or_else(|| vec![schema["type"].clone()]);
    let one = |name: &Value| match name.as_str() {
        None => "unknown".to_owned(),
        Some("integer") => "number".to_owned(),
        Some("array") => format!("Array<{}>", type_of(&schema["items"], indent)),
        Some("object") => object(schema, indent),
        Some(name) => name.to_owned(),
    };
    union(names.iter().map(one).collect())
}

fn object(schema: &Value, indent: &str) -> String {
    let Some(fields) = schema["properties"].as_object() else {
        return format!("Record<string, {}>", type_of(&schema["additionalProperties"], indent));
    };
    let (inner, mut text) = (format!("{indent}  "), "{\n".to_owned());
    for (name, field) in fields {
        let is_required =
            schema["required"].as_array().is_some_and(|it| it.contains(&name[..].into()));
        let mark = if is_required { "" } else { "?" };
        writeln!(text, "{inner}{name}{mark}: {};", type_of(field, &inner)).unwrap();
    }
    format!("{text}{indent}}}")
}

#[test]
fn the_types_of_the_dashboard_match_the_openapi_document() {
    let broker = Broker::launched(Launch::http);
    let mut http = Http::connect(broker.server().http_address().unwrap()).unwrap();
    let document: Value = http.call("GET /openapi.json", "").unwrap().body.parse().unwrap();
    let mut schemas = document["components"]["schemas"].as_object().unwrap().clone();
    // The document repeats the page for each type of item.
    let mut page = schemas["Page_Queue"].clone();
    page["properties"]["items"]["items"] = serde_json::json!({"$ref": "T"});
    schemas.retain(|name, _| !name.starts_with("Page_"));
    schemas.insert("Page<T>".to_owned(), page);
    let mut generated = HEADER.to_owned();
    for (name, schema) in &schemas {
        writeln!(generated, "\nexport type {name} = {};", type_of(schema, "")).unwrap();
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../dashboard/src/openapi.ts");
    if std::env::var_os("COURANT_WRITE").is_some() {
        std::fs::write(path, &generated).unwrap();
    }
    let is_current = std::fs::read_to_string(path).unwrap() == generated;
    assert!(is_current, "dashboard/src/openapi.ts is outdated. Run `cargo xtask fix`.");
}
