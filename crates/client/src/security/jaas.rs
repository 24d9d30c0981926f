//! Reads the setting `sasl.jaas.config`. A client has exactly one login module.

/// The options by name, in order. `None` if the text has another form.
pub(super) fn options(text: &str) -> Option<Vec<(String, String)>> {
    let mut modules = klamm_text::jaas::modules(text)?;
    let module = modules.pop()?;
    modules.is_empty().then_some(module.options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_as_java_does() {
        let pairs = |pairs: &[(&str, &str)]| {
            let owned = pairs
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            Some(owned.collect::<Vec<_>>())
        };
        let module = "org.apache.kafka.common.security.plain.PlainLoginModule required";
        for (text, expected) in [
            (
                r#"username="alice" password="p;= '";"#,
                pairs(&[("username", "alice"), ("password", "p;= '")]),
            ),
            (
                r#" username = alice  password='a"b' ; "#,
                pairs(&[("username", "alice"), ("password", "a\"b")]),
            ),
            (r#"password="a\"b\\c\101\t";"#, pairs(&[("password", "a\"b\\cA\t")])),
            (";", pairs(&[])),
            (r#"username="alice""#, None),
            (r#"username="alice;"#, None),
            (r#"username "alice";"#, None),
            (r#"username="alice"; more"#, None),
        ] {
            assert_eq!(options(&format!("{module} {text}")), expected, "{text}");
        }
        assert_eq!(options(""), None);
        assert_eq!(options("PlainLoginModule;"), None);
    }
}
