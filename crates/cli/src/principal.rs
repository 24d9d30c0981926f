//! Users on the command line. Kafka's ACLs name them with the prefix `User:`, its quotas and credentials without; our
//! commands take both forms.

use klamm_security::Principal;

const PREFIX: &str = "User:";

/// The name without the prefix.
pub fn user_name(text: &str) -> &str {
    match text.split_at_checked(PREFIX.len()) {
        Some((prefix, name)) if prefix.eq_ignore_ascii_case(PREFIX) => name,
        _ => text,
    }
}

/// Lets the `…principal` flags of a command take bare names, which `kafka-acls` refuses.
pub fn with_bare_names(flag: clap::Arg) -> clap::Arg {
    if flag.get_id().as_str().ends_with("principal") {
        flag.value_parser(parse)
    } else {
        flag
    }
}

fn parse(text: &str) -> Result<Principal, String> {
    let text = text.trim();
    match user_name(text) {
        "" => Err("expected a user, such as alice or User:alice".to_owned()),
        // `Group:admins` is a type of principal that Klamm does not have.
        name if name == text && name.contains(':') => Err(format!(
            "only users are supported; if this is a user's name, write {PREFIX}{name}"
        )),
        name => Ok(Principal::user(name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prefix_is_optional() {
        for (text, name) in [
            ("alice", "alice"),
            ("User:alice", "alice"),
            ("user:alice", "alice"),
            ("*", "*"),
            ("Zoë Ürün", "Zoë Ürün"),
            ("User:spiffe://a/b", "spiffe://a/b"),
        ] {
            assert_eq!(parse(text).unwrap().name(), name);
        }
        for text in ["", "User:", "Group:admins"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
