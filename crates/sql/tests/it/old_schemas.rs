//! Opens dumps of databases that earlier builds of the broker wrote. Never change a fixture.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use courant_sql::{Connection, SCHEMA_VERSION, SqlTables};
use courant_storage::Store;
use courant_storage::tables::{TableOptions, TableStore};

use crate::sqlite::url;

const MESSAGES: [&str; 3] = ["first order", "second order", "third order"];

#[test]
fn every_schema_version_has_a_fixture_that_opens() {
    let directory = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for version in 1..=SCHEMA_VERSION {
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
        let dump = std::fs::read_to_string(fixtures.join(format!("schema-{version}.sql"))).unwrap();
        let url = url(&directory.path().join(format!("{version}.db")));
        runtime.block_on(async {
            Connection::connect(&url).await.unwrap().script(&dump).await.unwrap();
        });
        let tables = Arc::new(SqlTables::open(&url, true).unwrap());
        let opened =
            TableStore::open(tables, TableOptions::default(), &mut |_| ControlFlow::Break(()));
        let (store, recovered) = opened.unwrap();
        assert!(recovered.clean);
        let mut found = Vec::new();
        let exported = store.export(&mut |frame| {
            found.extend(MESSAGES.into_iter().filter(|text| frame.body.ends_with(text.as_bytes())));
            ControlFlow::Continue(())
        });
        exported.unwrap();
        assert_eq!(found, MESSAGES);
        store.close().unwrap();
    }
}
