//! Checks the verification of webhooks against the vectors that all SDKs share.

use std::time::{Duration, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use courant_client::{WebhookError, WebhookVerifier, verify_webhook};
use serde::Deserialize;

#[derive(Deserialize)]
struct Vector {
    name: String,
    secrets: Vec<String>,
    headers: std::collections::BTreeMap<String, String>,
    body_base64: String,
    now: u64,
    tolerance: Option<u64>,
    expect: String,
}

fn vectors() -> Vec<Vector> {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../sdk/webhook-vectors.json");
    serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap()
}

#[test]
fn every_vector_has_its_expected_outcome() {
    for vector in vectors() {
        let body = STANDARD.decode(&vector.body_base64).unwrap();
        let verified = WebhookVerifier::new(&vector.secrets).and_then(|mut verifier| {
            if let Some(seconds) = vector.tolerance {
                verifier = verifier.tolerance(Duration::from_secs(seconds));
            }
            verifier.verify_at(&vector.headers, &body, UNIX_EPOCH + Duration::from_secs(vector.now))
        });
        let outcome = match &verified {
            Ok(webhook) if webhook.id == "msg_1" => "ok",
            Err(WebhookError::Secret) => "secret",
            Err(WebhookError::Header(_)) => "header",
            Err(WebhookError::Signature) => "signature",
            Err(WebhookError::Timestamp { .. }) => "timestamp",
            _ => "unexpected",
        };
        assert_eq!(outcome, vector.expect, "{}: {verified:?}", vector.name);
    }
}

#[test]
fn a_valid_request_from_the_past_fails_by_the_real_clock() {
    let vector = vectors().remove(0);
    let body = STANDARD.decode(&vector.body_base64).unwrap();
    let verified = verify_webhook(&vector.secrets[0], &vector.headers, &body);
    assert!(matches!(verified, Err(WebhookError::Timestamp { .. })), "{verified:?}");
}
