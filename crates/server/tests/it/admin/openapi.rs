//! The `OpenAPI` document keeps the routes, operation IDs, parameters and schemas of a release.

use std::collections::BTreeSet;

use courant_e2e::broker::Broker;
use courant_e2e::http::Http;
use courant_e2e::server::Launch;
use serde_json::Value;

use super::{fixture, is_recording};

/// The parts of a document that generated clients depend on, one per line.
struct Outline<'a> {
    document: &'a Value,
    lines: BTreeSet<String>,
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

impl Outline<'_> {
    fn add_operation(&mut self, route: &str, operation: &Value) {
        let id = operation["operationId"].as_str().unwrap();
        self.lines.insert(format!("{id} is {route}"));
        for it in items(&operation["parameters"]) {
            let [place, name] = ["in", "name"].map(|key| it[key].as_str().unwrap());
            let optional = if it["required"] == true { "" } else { "?" };
            self.add_schema(&format!("{id} {place} {name}{optional}"), &it["schema"]);
        }
        for (media, body) in members(&operation["requestBody"]["content"]) {
            self.add_schema(&format!("{id} takes {media}"), &body["schema"]);
        }
        for (status, response) in members(&operation["responses"]) {
            self.lines.insert(format!("{id} returns {status}"));
            for (media, body) in members(&response["content"]) {
                self.add_schema(&format!("{id} returns {status} {media}"), &body["schema"]);
            }
        }
    }

    fn add_schema(&mut self, path: &str, schema: &Value) {
        if let Some(reference) = schema["$ref"].as_str() {
            self.lines.insert(format!("{path}: {}", reference.rsplit('/').next().unwrap()));
        }
        let types = items(&schema["type"]).chain([&schema["type"]]).filter_map(Value::as_str);
        let types: Vec<_> = types.chain(schema["format"].as_str()).collect();
        if !types.is_empty() {
            self.lines.insert(format!("{path}: {}", types.join(" ")));
        }
        self.lines.extend(items(&schema["enum"]).map(|value| format!("{path} can be {value}")));
        for (name, field) in members(&schema["properties"]) {
            let optional = if items(&schema["required"]).any(|it| it == name) { "" } else { "?" };
            self.add_schema(&format!("{path}.{name}{optional}"), field);
        }
        for (key, suffix) in [("items", "[]"), ("additionalProperties", "{}")] {
            if schema[key].is_object() {
                self.add_schema(&format!("{path}{suffix}"), &schema[key]);
            }
        }
        for choice in items(&schema["oneOf"]) {
            self.add_schema(path, choice);
        }
        // An object has the same fields whether it lists them or includes another schema.
        for part in items(&schema["allOf"]) {
            let included = part["$ref"].as_str().and_then(|it| self.document.pointer(&it[1..]));
            self.add_schema(path, included.unwrap_or(part));
        }
    }
}

#[test]
fn the_openapi_document_keeps_everything_that_was_released() {
    let broker = Broker::launched(Launch::http);
    let mut http = Http::connect(broker.server().http_address().unwrap()).unwrap();
    let document = http.call("GET /openapi.json", "").unwrap().body;
    let document: Value = serde_json::from_str(&document).unwrap();
    let mut outline = Outline { document: &document, lines: BTreeSet::new() };
    for (path, methods) in members(&document["paths"]) {
        for (method, operation) in members(methods) {
            outline.add_operation(&format!("{method} {path}"), operation);
        }
    }
    for (name, schema) in members(&document["components"]["schemas"]) {
        outline.add_schema(name, schema);
    }
    if is_recording() {
        let lines: Vec<_> = outline.lines.into_iter().collect();
        return std::fs::write(fixture("openapi.txt"), lines.join("\n") + "\n").unwrap();
    }
    let recorded = std::fs::read_to_string(fixture("openapi.txt")).unwrap();
    let lost: Vec<_> = recorded.lines().filter(|line| !outline.lines.contains(*line)).collect();
    assert!(lost.is_empty(), "the document no longer has:\n{}", lost.join("\n"));
}
