//! Reads the variables that all SDKs share with the `courant` command.

use super::url::decode;
use super::{Login, Options, Url, UrlError};

pub(super) fn read(variable: impl Fn(&str) -> Option<String>) -> Result<Options, UrlError> {
    let get = |name| variable(name).filter(|value| !value.is_empty());
    let (mut url, token);
    if let Some(text) = get("COURANT_URL") {
        // The other variables only complete this URL.
        (url, token) = (Url::parse(&text)?, None);
        url.password = url.password.or(url.user.as_ref().and(get("COURANT_PASSWORD")));
    } else {
        url = Url::parse(&get("COURANT_ADDR").unwrap_or_default())?;
        token = get("COURANT_TOKEN");
        let user = get("COURANT_USER").or(url.user.clone()).filter(|_| token.is_none());
        let password = get("COURANT_PASSWORD").or(url.password.filter(|_| user == url.user));
        (url.password, url.user) = (user.as_ref().and(password), user);
        let namespace = get("COURANT_NAMESPACE").unwrap_or_default();
        url.namespace = decode(&namespace, "namespace")?.or(url.namespace);
        let is_on = |value: String| {
            !matches!(&*value.to_ascii_lowercase(), "0" | "f" | "false" | "n" | "no" | "off")
        };
        url.is_tls |= get("COURANT_CA").is_some() || get("COURANT_TLS").is_some_and(is_on);
    }
    let mut options = Options::from_parts(url)?;
    options.login = token.map(Login::Token).or(options.login);
    if let Some(tls) = &mut options.tls {
        tls.ca = get("COURANT_CA").map(Into::into);
    }
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_s_variables_only_complete_a_url() {
        for (variables, expected) in [
            ("URL= PASSWORD=p TLS=off", "127.0.0.1:7530"),
            ("ADDR=a USER=u PASSWORD=p NAMESPACE=%2Fn CA=ca", "a:7530 u:p /n tls:ca"),
            ("ADDR=courant://u:p@a/n TOKEN=t TLS=1", "a:7530 t n tls:"),
            ("URL=courant://u:p@a ADDR=b USER=v PASSWORD=q TOKEN=t CA=ca", "a:7530 u:p"),
            ("URL=courants://u@a PASSWORD=p CA=ca NAMESPACE=n", "a:7530 u:p tls:ca"),
        ] {
            let find = |name: &str| {
                let prefix = format!("{}=", name.strip_prefix("COURANT_")?);
                variables.split(' ').find_map(|it| Some(it.strip_prefix(&prefix)?.to_owned()))
            };
            let Options { addresses: mut parts, login, namespace, tls, .. } = read(find).unwrap();
            parts.extend(login.map(|login| match login {
                Login::Password { user, password } => format!("{user}:{password}"),
                Login::Token(token) => token,
            }));
            parts.extend(namespace);
            parts.extend(tls.map(|tls| format!("tls:{}", tls.ca.unwrap_or_default().display())));
            assert_eq!(parts.join(" "), expected);
        }
    }
}
