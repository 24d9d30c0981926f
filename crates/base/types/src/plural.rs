//! Counts in messages.

use std::fmt::Display;

/// A number with its noun, which is given in the singular and has a regular plural: `1 member`, `2 members`.
pub fn counted(number: impl Display, noun: &str) -> String {
    let number = number.to_string();
    let ending = if number == "1" { "" } else { "s" };
    format!("{number} {noun}{ending}")
}

#[cfg(test)]
mod tests {
    use super::counted;

    #[test]
    fn only_one_is_singular() {
        let texts = [0, 1, 2, 11].map(|number| counted(number, "member"));
        assert_eq!(texts, ["0 members", "1 member", "2 members", "11 members"]);
    }
}
