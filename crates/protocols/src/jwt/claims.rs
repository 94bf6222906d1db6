//! Finds the audience, the user name and the roles in the verified claims of a token.

use super::JwtOptions;
use serde_json::Value;

/// The claims that OAuth 2.0 defines as space-separated lists.
pub(super) const SCOPE_CLAIMS: [&str; 2] = ["scope", "scp"];

/// Parts of a token that grant nothing although they seem meant to, each with the reason.
pub(super) type Ignored = Vec<(String, &'static str)>;

/// Returns the values of a claim, which is given by its name, as a JSON pointer, or as a path with
/// dots. A path continues in every item of a list.
pub(super) fn find<'a>(claims: &'a Value, name: &str) -> Vec<&'a Value> {
    if let Some(value) = claims.get(name).or_else(|| claims.pointer(name)) {
        return vec![value];
    }
    name.split('.').fold(vec![claims], |found, step| {
        found.into_iter().flat_map(items).filter_map(|it| it.get(step)).collect()
    })
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Returns the strings of a list, or the parts of one string.
pub(super) fn strings<'a>(value: &'a Value, separator: Option<&str>) -> Vec<&'a str> {
    match value.as_str().zip(separator) {
        Some((text, separator)) => text.split(separator).map(str::trim).collect(),
        None => items(value).iter().filter_map(Value::as_str).collect(),
    }
}

fn names<'a>(configured: &'a [String], default: &'a str) -> Vec<&'a str> {
    configured.iter().map(String::as_str).chain(configured.is_empty().then_some(default)).collect()
}

/// Checks the first audience claim that the token has.
pub(super) fn check_audience(options: &JwtOptions, claims: &Value) -> Result<(), String> {
    let names = names(&options.audience_claim, "aud");
    let Some((name, value)) = names.iter().find_map(|it| Some((it, find(claims, it).pop()?)))
    else {
        return Err(format!("it lacks the claim {}. Check audience_claim", names.join(" or ")));
    };
    let given = strings(value, SCOPE_CLAIMS.contains(name).then_some(" "));
    if options.audience.iter().any(|it| given.contains(&it.as_str())) {
        return Ok(());
    }
    let (given, wanted) = (given.join(", "), options.audience.join(" or "));
    Err(format!("its {name} claim is {given}, but the audience must be {wanted}"))
}

/// Returns the name from the first user claim that the token has.
pub(super) fn user(options: &JwtOptions, claims: &Value) -> Result<String, String> {
    let names = names(&options.user_claim, "sub");
    let mut values = names.iter().flat_map(|it| find(claims, it)).filter_map(Value::as_str);
    let user = values.find(|it| !it.is_empty()).map(|it| format!("{}{it}", options.user_prefix));
    user.filter(|it| courant::Name::check(it.as_bytes()).is_ok()).ok_or_else(|| {
        format!("its user_claim ({}) is missing, or is not a valid user name", names.join(", "))
    })
}

/// Returns the roles that the values of all role claims are mapped to.
pub(super) fn roles(options: &JwtOptions, claims: &Value, ignored: &mut Ignored) -> Vec<String> {
    let is_mapped = |value: &str| options.roles.contains_key(value);
    let mut values = vec!["*"];
    for name in names(&options.roles_claim, "roles") {
        let bare = name.trim_start_matches('/');
        let separator = SCOPE_CLAIMS.contains(&bare).then_some(" ");
        let separator = separator.or(options.roles_separator.as_deref());
        for value in find(claims, name) {
            values.extend(strings(value, separator));
            if let Some(text) = value.as_str().filter(|it| separator.is_none() && !is_mapped(it))
                && text.split([' ', ',']).any(is_mapped)
            {
                let reason = "it counts as one group. If it is a list, set roles_separator";
                ignored.push((text.to_owned(), reason));
            }
        }
        // Entra ID does this for a user with more than 200 groups.
        if claims["_claim_names"].get(bare).is_some() {
            let reason = "the provider sent a link in place of this claim. Send fewer values";
            ignored.push((bare.to_owned(), reason));
        }
    }
    values.into_iter().filter_map(|it| options.roles.get(it)).flatten().cloned().collect()
}
