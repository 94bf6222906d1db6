use proptest::prelude::*;

use super::*;
use crate::error::ErrorKind;

const SECRET: &str = "hunter2secret";

fn with_server<T>(text: &str, look: impl FnOnce(&Server) -> T) -> T {
    match Url::parse(text).unwrap().target() {
        Target::Postgres(server) | Target::MySql(server) | Target::Turso(server) => look(server),
        Target::Sqlite { .. } => panic!("{text} is not a server"),
    }
}

/// Returns everything that the crate would show of a text.
fn shown(text: &str) -> String {
    let parsed = Url::parse(text);
    let displayed = parsed.as_ref().map_or_else(ToString::to_string, ToString::to_string);
    format!("{displayed} {parsed:?} {}", Url::redact(text))
}

#[test]
fn sqlite_spellings_name_their_file() {
    for (text, path) in [
        ("sqlite:a.db", "a.db"),
        ("sqlite://a.db", "a.db"),
        ("sqlite://./data/a.db?mode=rwc&_busy_timeout=5000", "./data/a.db"),
        ("sqlite:/var/a.db", "/var/a.db"),
        ("SQLite3:///var/a%20b.db", "/var/a b.db"),
        ("file:./dev.db?connection_limit=1", "./dev.db"),
        ("jdbc:sqlite:a.db", "a.db"),
        ("file://localhost/a.db", "/a.db"),
        ("sqlite+aiosqlite:///data/a.db", "data/a.db"),
        ("sqlite+pysqlite:////var/a.db", "/var/a.db"),
        ("sqlite:////var/a.db", "/var/a.db"),
    ] {
        assert_eq!(Url::parse(text).unwrap().sqlite_path(), Some(Path::new(path)), "{text}");
    }
}

#[test]
fn servers_are_displayed_without_secrets() {
    for (text, displayed) in [
        ("postgres://app:pw@DB.example/orders", "postgres://app@db.example:5432/orders"),
        ("postgresql://[::1]:6432?user=a&password=pw&dbname=b", "postgresql://a@[::1]:6432/b"),
        ("postgres://a,b:5433/c?target_session_attrs=primary", "postgres://a:5432,b:5433/c"),
        ("postgres:///a?host=/run/pg&port=1", "postgres://%2Frun%2Fpg:1/a"),
        ("postgres://a@%2Frun%2Fpg/b", "postgres://a@%2Frun%2Fpg:5432/b"),
        ("mariadb://a:pw@b/c?parseTime=true", "mariadb://a@b:3306/c"),
        ("mysql://a@/c?socket=/run/m.sock", "mysql://a@%2Frun%2Fm.sock:3306/c"),
        ("libsql://a.turso.io?authToken=pw", "libsql://a.turso.io:443"),
        ("postgresql+psycopg://a/b?keepalives=1&client_encoding=utf8", "postgresql://a:5432/b"),
        ("jdbc:postgresql://a/b?user=u&password=pw", "postgresql://u@a:5432/b"),
        ("postgres://a/b?pgbouncer=true&supa=base-pooler.x&pool_timeout=9", "postgres://a:5432/b"),
        ("postgres:///c?port=1,2&host=a,b&gssencmode=disable", "postgres://a:1,b:2/c"),
        ("mysql+pymysql://a/b?serverVersion=8&connectTimeout=30000", "mysql://a:3306/b"),
        ("postgres://a/b?sslsni=0&tcp_user_timeout=9", "postgres://a:5432/b"),
        ("mysql2://a/b?reconnect=true&pool=5", "mysql2://a:3306/b"),
        ("libsql://a:8080?tls=0", "libsql://a:8080"),
        ("http://a/db/v2/pipeline?auth_token=pw", "http://a:80/db"),
    ] {
        assert_eq!(Url::redact(text), displayed);
        assert!(Url::parse(text).unwrap().is_same_database(&Url::parse(displayed).unwrap()));
    }
}

#[test]
fn tls_modes_follow_each_database_s_client() {
    for (text, mode) in [
        ("postgres://a/b", TlsMode::Prefer),
        ("postgres://a/b?options=-csearch_path%3Da,auth%20-cb%3D1", TlsMode::Prefer),
        ("postgres://a/b?sslmode=require", TlsMode::Require),
        ("postgres://a/b?sslmode=require&sslrootcert=ca.pem", TlsMode::VerifyCa),
        ("postgres://a/b?sslrootcert=system", TlsMode::VerifyFull),
        ("postgres://a/b?sslmode=prefer&sslrootcert=ca.pem", TlsMode::VerifyCa),
        ("postgres://a/b?sslcert=a.pem&sslkey=b.pem", TlsMode::Require),
        ("postgres://a/b?schema_search_path=a&workaround=supabase-pooler.vercel", TlsMode::Prefer),
        ("mysql://a/b?ssl-mode=DISABLED", TlsMode::Disable),
        ("mysql://a/b?ssl-ca=ca.pem", TlsMode::VerifyCa),
        ("mysql://a/b?ssl-mode=VERIFY_IDENTITY", TlsMode::VerifyFull),
        ("libsql://a", TlsMode::VerifyFull),
        ("https://a?sslrootcert=ca.pem", TlsMode::VerifyFull),
        ("http://a", TlsMode::Disable),
    ] {
        assert_eq!(with_server(text, |server| server.tls.mode), mode, "{text}");
    }
}

#[test]
fn the_strictest_tls_parameter_applies_in_any_order() {
    use TlsMode::{Disable, Require, VerifyCa, VerifyFull};
    for (query, mode) in [
        ("ssl=true", VerifyFull),
        ("tls=TRUE&sslmode=disable", VerifyFull),
        ("ssl=true&sslmode=require", Require),
        ("ssl=false&sslmode=verify-full", VerifyFull),
        ("ssl=true&sslfactory=org.postgresql.ssl.NonValidatingFactory", Require),
        ("ssl=require", Require),
        ("sslverify=true&sslmode=require", VerifyFull),
        ("sslmode=verify-full&sslmode=disable&enabledTLSProtocols=TLSv1.2", VerifyFull),
        ("tls=skip-verify", Require),
        ("sslmode=no-verify", Require),
        ("sslnegotiation=direct", Require),
        ("sslaccept=strict&sslmode=require", VerifyFull),
        ("sslaccept=accept_invalid_certs&sslmode=verify-full", VerifyFull),
        (r#"ssl={"rejectUnauthorized": true}"#, VerifyFull),
        ("ssl=%7B%22rejectUnauthorized%22:false%7D", Require),
        ("useSSL=false&allowPublicKeyRetrieval=true", Disable),
        ("useSSL=false&requireSSL=true", Require),
        ("useSSL=true", Require),
        ("useSSL=true&verifyServerCertificate=true", VerifyFull),
        ("ssl_verify_cert=true&ssl_ca=ca.pem", VerifyCa),
        ("ssl_verify_identity=true&ssl_ca=ca.pem", VerifyFull),
    ] {
        let reversed = query.rsplit('&').collect::<Vec<_>>().join("&");
        for text in [format!("postgres://a/b?{query}"), format!("mysql://a/b?{reversed}")] {
            assert_eq!(with_server(&text, |server| server.tls.mode), mode, "{text}");
        }
    }
}

#[test]
fn a_repeated_parameter_keeps_channel_binding_and_a_timeout_keeps_its_unit() {
    let url = "postgres://a/b?channel_binding=require&channel_binding=prefer\
               &options=-c%20a=b%20-c%20ssl_renegotiation_limit=0";
    assert_eq!(with_server(url, |it| it.channel_binding), Some(true));
    for (name, ms) in [("connect_timeout", 1_800_000), ("connectTimeout", 1800)] {
        let timeout = with_server(&format!("mysql://a/b?{name}=1800"), |it| it.connect_timeout);
        assert_eq!(timeout, Some(std::time::Duration::from_millis(ms)));
    }
}

#[test]
fn a_schema_is_read_as_its_driver_reads_it() {
    for (query, path) in
        [("schema=shop", "shop"), ("schema=Shop", "\"Shop\""), ("currentSchema=A,b", "A,b")]
    {
        let found = with_server(&format!("postgres://a/b?{query}"), |it| it.search_path.clone());
        assert_eq!(found.as_deref(), Some(path));
    }
}

#[test]
fn the_first_matching_line_of_a_passfile_supplies_a_missing_password() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "\u{feff}DB:1:b:u:one\r\n\n#*:*:*:u:no\n*:*:*:u:t\\:w\\\\o").unwrap();
    for (login, password) in [
        ("u@db:1", Some("one")),
        ("u@db:2", Some(r"t:w\o")),
        ("u:own@db:1", Some("own")),
        ("v@db:1", None),
    ] {
        let url = format!("postgres://{login}/b?passfile={}", file.path().display());
        let found = with_server(&url, |it| it.password_for(&it.hosts[0])).unwrap();
        assert_eq!(found.as_deref(), password, "{login}");
    }
}

#[test]
fn errors_name_the_cause() {
    for (text, cause) in [
        ("data/courant", "no scheme"),
        ("redis://a", "\"redis\" is not supported"),
        ("postgres:a", "followed by ://"),
        ("postgres://a:65536/b", "port"),
        ("postgres://u:p/w@a/b", "%2F"),
        ("postgres://[a]/b", "IPv6"),
        ("postgres://a/b?sslmod=require", "\"sslmod\" is not supported"),
        ("postgres://a/b?sslmode=yes", "verify-full"),
        ("postgres://a/b?sslmode=verify-ca", "sslrootcert=FILE"),
        ("postgres://a/b?sslmode=require&sslrootcert=system", "verify-full"),
        ("postgres://a/b?sslcert=c.pem", "sslkey"),
        ("postgres://a/b?connect_timeout=soon", "seconds"),
        ("postgres://a/b?port=1,2", "one for each host"),
        ("postgres://a/b?gssencmode=require", "gssencmode is not supported"),
        ("postgres://a/b?ssl_min_protocol_version=TLSv1.3", "ssl_min_protocol_version is not"),
        ("postgres://a/b?sslcrl=revoked.pem", "is not supported"),
        ("postgres://a/b?require_auth=scram-sha-256", "is not supported"),
        ("mysql+ssl://a/b", "is not supported"),
        ("mysql://a/b?tls=custom", "sslrootcert"),
        (r#"mysql://a/b?ssl={"ca":"ca.pem"}"#, "sslrootcert"),
        ("postgres://a/b?pgbouncer=true?sslmode=require", "with &"),
        ("mysql://a/b?charset=utf8;useSSL=true", "with &"),
        ("mysql://a/b?charset=utf8,useSSL=true", "with &"),
        ("postgres://a/b?pgbouncer=true?gssencmode=require", "with &"),
        ("postgres://a/b?pgbouncer=true;require_auth=scram-sha-256", "with &"),
        ("postgres://a/b?pool_timeout=9%26sslmode=require", "with &"),
        ("postgres://a/b?options=-c%20a=b?sslmode=require", "with &"),
        (r"postgres://a/b?pgbouncer=true\u0026ssl=true", "with &"),
        ("postgres://a/b?schema=publicsslmode=verify-full", "with &"),
        ("http://a?sslrootcert=ca.pem", "needs TLS"),
        ("http://a?authToken=b&tls", "parameter 2 is not supported"),
        ("http://a?tls=1&tls=0", "contradicts"),
        ("'mysql://a/b'", "quotes"),
        ("mysql://a", "no database"),
        ("mysql://a,b/c", "one host"),
        ("mysql://u:p@tcp(a:3306)/b", "port"),
        ("libsql://u:p@a", "authToken"),
        ("libsql://", "no host"),
        ("https://a?tls=0", "contradicts"),
        ("sqlite:", "no file"),
        ("file:a.db?_pragma=key(a)", "encrypted"),
        ("file:a.db?_pragma=%20main.key(a)", "encrypted"),
        ("postgres://a/b?passfile=c", "needs a user"),
        ("sqlite::memory:", "in-memory"),
        ("sqlite:a.db?mode=ro", "rw or rwc"),
    ] {
        let error = Url::parse(text).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Url);
        assert!(error.to_string().contains(cause), "{text}: {error}");
    }
}

#[test]
fn paths_are_not_urls() {
    for path in ["data", "./sqlite:a", "/var/lib/courant", "backup:1", "a/b://c"] {
        assert!(!Url::is_url(path), "{path}");
    }
    for url in ["sqlite:a", "postgres:a", "redis://a"] {
        assert!(Url::is_url(url), "{url}");
    }
}

#[test]
fn connection_strings_of_other_drivers_are_not_paths() {
    for path in ["data", "backup:1", "a/b://c", "me@host", "host=a/day=1", "./a:b@c", "/pwd=a"] {
        assert!(!Url::is_connection_string(path), "{path}");
    }
    for text in [
        "jdbc:oracle:thin:@a",
        "URL=postgres://a/b",
        "host=a dbname=b",
        "Server=a;Pwd=b",
        "password = a",
        "app:a/b@c",
        "app@tcp(a)/b",
    ] {
        assert!(Url::is_connection_string(text) && Url::parse(text).is_err(), "{text}");
    }
}

#[test]
fn common_mistakes_reveal_no_secret() {
    for text in [
        "host=a password=SECRET",
        "app:SECRET@tcp(a:3306)/b",
        "jdbc:postgresql://a/b?password=SECRET",
        "postgres:/app:SECRET@a/b",
        "postgres://app:SECRET/b",
        "postgres://a/b&password=SECRET",
        "postgres://a/b?password=a&SECRET=b",
        "postgres://a/b?pasword=SECRET",
        "sqlite://app:SECRET@a/b",
        "jdbc:sqlite:a.db;Password=SECRET",
        "libsql://a/authToken=SECRET",
        "libsql://a?SECRET",
        "libsql://SECRET@a",
        "libsql://a#authToken=SECRET",
    ] {
        let shown = shown(&text.replace("SECRET", "huntersecret"));
        assert!(!shown.contains("huntersecret"), "{text}: {shown}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn encoded_passwords_are_decoded(password in "[^\\x00]{1,20}") {
        let encoded =
            percent_encoding::utf8_percent_encode(&password, percent_encoding::NON_ALPHANUMERIC);
        for text in [
            format!("postgres://app:{encoded}@db/orders"),
            format!("mysql://db/orders?password={encoded}"),
        ] {
            prop_assert_eq!(with_server(&text, |it| it.secret.clone()), Some(password.clone()));
        }
    }

    #[test]
    fn unescaped_secrets_are_never_shown(
        before in "[a1:/?#@&=%,\\[\\] ]{0,6}",
        after in "[a1:/?#@&=%,\\[\\] ]{0,6}",
    ) {
        let secret = format!("{before}{SECRET}{after}");
        for text in [
            format!("postgres://app:{secret}@db/orders?sslmode=require"),
            format!("mysql://app:{secret}@db:3306/orders"),
            format!("postgres://db/orders?password={secret}"),
            format!("libsql://db?authToken={secret}"),
            format!("amqp://app:{secret}@db"),
        ] {
            prop_assert!(!shown(&text).contains(SECRET), "{}", text);
        }
    }

    #[test]
    fn no_text_panics(
        text in "(sqlite:|postgres://|mysql://|http://)?[a1é:/?#@&=%,\\[\\]]{0,24}",
    ) {
        prop_assert!(!shown(&text).is_empty());
    }
}
