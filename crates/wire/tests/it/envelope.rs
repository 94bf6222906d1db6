//! The encodings of a whole message, against the vectors in `envelopes.json`.

use courant_wire::envelope::{Envelope, HeaderValue};
use serde_json::Value;

use crate::vectors::to_fields::unhex;

#[test]
fn json_and_binary_vectors_hold_the_same_message() {
    let vectors: Vec<Value> = serde_json::from_str(include_str!("../envelopes.json")).unwrap();
    for vector in vectors {
        let json = vector["json"].as_str().unwrap();
        let binary = unhex(vector["binary"].as_str().unwrap());
        let message = Envelope::from_json(json.as_bytes()).unwrap();
        assert_eq!(Envelope::from_binary(&binary).unwrap(), message, "{json}");
        assert_eq!(message.to_binary(), binary, "{json}");
        assert_eq!(String::from_utf8(message.to_json()).unwrap(), json);
        for cut in 0..binary.len() {
            assert!(Envelope::from_binary(&binary[..cut]).is_err(), "{json}, cut at {cut}");
        }
        assert!(Envelope::from_binary(&[&binary[..], &[0]].concat()).is_err(), "{json}");
    }
}

#[test]
fn unknown_fields_are_skipped_and_wrong_types_are_rejected() {
    let json = br#"{"new":{"a":[1]},"reply_to":null,"headers":null}"#;
    assert_eq!(Envelope::from_json(json).unwrap(), Envelope::default());
    let binary = b"\0\0\0\x06\x63\0\0\0\x01x\0\0\0\0";
    assert_eq!(Envelope::from_binary(binary).unwrap(), Envelope::default());
    for json in [
        "[]",
        r#"{"payload":1}"#,
        r#"{"payload_base64":"!"}"#,
        r#"{"priority":256}"#,
        r#"{"headers":{"a":[]}}"#,
        r#"{"headers":{"a":{"timestamp":1,"base64":""}}}"#,
        r#"{"headers":{"a":9223372036854775808}}"#,
    ] {
        assert!(Envelope::from_json(json.as_bytes()).is_err(), "{json}");
    }
}

#[test]
fn json_keeps_repeated_headers_and_floats_that_are_not_finite() {
    let json = r#"{"headers":{"a":{"float":"-inf"},"a":2.0},"payload":""}"#;
    let message = Envelope::from_json(json.as_bytes()).unwrap();
    assert_eq!(message.headers.get("a"), Some(&HeaderValue::Float(f64::NEG_INFINITY)));
    assert_eq!(message.to_json(), json.as_bytes());
}
