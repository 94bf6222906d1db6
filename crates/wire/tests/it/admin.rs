//! The JSON of the admin model, as literal text.

use courant_wire::admin::{Answer, Collection, List, Ordered, Page, Request};

#[test]
fn requests_are_written_as_they_are_read() {
    for json in [
        r#"{"op":"declare_queue","name":"orders","settings":{"max_attempts":5}}"#,
        r#"{"op":"declare_queue"}"#,
        r#"{"op":"change_queue","name":"orders","settings":{"max_length":null}}"#,
        r#"{"op":"declare_exchange","name":"logs","kind":"topic","internal":true}"#,
        r#"{"op":"delete","target":"topic:t","subscriber":"s","if_empty":true}"#,
        r#"{"op":"bind","from":"exchange:x","to":"queue:q","rule":{"headers":{"b":1,"a":null}}}"#,
        r#"{"op":"move","queue":"q","ids":["4000001"],"to":"exchange:x","key":"k"}"#,
        r#"{"op":"redrive","queue":"q/dead","cause":"rejected","rate":100,"wait":true}"#,
        r#"{"op":"stats"}"#,
        r#"{"op":"list","what":"messages","of":"queue:q","offset":0}"#,
        r#"{"op":"set_schedule","name":"s","cron":"* * * * *","message":{"payload":"hi"}}"#,
        r#"{"op":"set_push","name":"p","from":"queue:q","url":"https://a/","headers":{"a":"1"}}"#,
        r#"{"op":"list_pushes"}"#,
        r#"{"op":"rotate_push","name":"p"}"#,
    ] {
        let request: Request = serde_json::from_str(json).unwrap();
        assert_eq!(serde_json::to_string(&request).unwrap(), json);
    }
    let list = Request::List(List { what: Collection::Policies, ..List::default() });
    assert_eq!(serde_json::to_string(&list).unwrap(), r#"{"op":"list","what":"policies"}"#);
}

#[test]
fn requests_with_unknown_or_missing_fields_are_rejected() {
    for json in [
        r#"{"op":"explode"}"#,
        r#"{"queue":"q"}"#,
        r#"{"op":"purge"}"#,
        r#"{"op":"delete","target":"queue:q","if_emtpy":true}"#,
        r#"{"op":"redrive","queue":"q","dryrun":true}"#,
    ] {
        assert!(serde_json::from_str::<Request>(json).is_err(), "{json}");
    }
}

#[test]
fn answers_from_a_newer_broker_are_accepted() {
    let read = |json| serde_json::from_str::<Answer>(json).unwrap();
    assert_eq!(read(r#"{"type":"count","messages":7,"new":1}"#), Answer::Count { messages: 7 });
    assert_eq!(read(r#"{"type":"new","items":[]}"#), Answer::Unknown);
    let page = Page { items: Vec::new(), next: Some("b".to_owned()) };
    assert_eq!(read(r#"{"type":"queues","items":[],"next":"b"}"#), Answer::Queues(page));
    let counters = Ordered(vec![("z".to_owned(), 1), ("a".to_owned(), 2)]);
    assert_eq!(read(r#"{"type":"stats","counters":{"z":1,"a":2}}"#), Answer::Stats { counters });
}
