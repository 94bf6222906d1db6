//! The reverse proxy of the dashboard guide, with the real nginx.

use courant_e2e::broker::site::{ADMIN, PASSWORD, Site, authorization};
use courant_e2e::scenario::nginx;
use courant_e2e::{binary, markdown};
use tokio_tungstenite::tungstenite::{self, client::IntoClientRequest};

const CONFIGURATION: &str = "[proxy]\ntrusted = '127.0.0.1'\n\
    [http]\nbase_path = '/mq'\nanonymous_user = 'guest'\nanonymous_networks = '127.0.0.2'\n\
    [[users]]\nname = 'guest'\nroles = ['guest']\n[[roles]]\nname = 'guest'\npublish = ['a']";

#[test]
fn the_guide_s_proxy_keeps_slashes_in_names_and_the_address_of_the_client() {
    let site = Site::start(CONFIGURATION);
    site.declare("DECLARE queue:orders/dead");
    let page = std::fs::read_to_string(binary::workspace().join("docs/guides/dashboard.md"));
    let example = markdown::fenced(&page.unwrap(), "nginx").remove(0);
    let example = example.replace("127.0.0.1:7531", &site.addresses().http.to_string());
    let (_nginx, proxy) = nginx::start(site.folder(), &example).unwrap();
    let status = |options: &str, path: &str| {
        let command = format!("curl -s -o /dev/null -w '%{{http_code}}' {options} '{proxy}{path}'");
        site.shell(&command).success().unwrap()
    };
    assert_eq!(status("", "/mq/"), "200");
    let login = format!("-u {ADMIN}:{PASSWORD}");
    assert_eq!(status(&login, "/mq/v1/queues/orders%2Fdead"), "200");
    assert_eq!(status(&login, "/mq/v1/queues/orders%252Fdead?escaped=twice"), "200");
    let mut upgrade = format!("ws://{proxy}/mq/v1/ws").into_client_request().unwrap();
    let header = authorization(ADMIN, PASSWORD);
    let credentials = header.split_once(':').unwrap().1.trim();
    upgrade.headers_mut().insert("authorization", credentials.parse().unwrap());
    assert_eq!(tungstenite::connect(upgrade).unwrap().1.status(), 101);

    assert_eq!(status("--interface 127.0.0.2", "/mq/v1/me"), "200");
    assert_eq!(status("--interface 127.0.0.3 -H 'X-Forwarded-For: 127.0.0.2'", "/mq/v1/me"), "401");
}
