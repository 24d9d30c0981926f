//! Converts the values of settings from text and back. All sources provide text, so one conversion is enough.

use std::path::PathBuf;

use klamm_broker::api::PromptedClients;
use klamm_coordinator::MigrationPolicy;
use klamm_security::Secret;

pub(super) const SECRET: &str = "secret";
pub(super) const SECRET_LIST: &str = "secret list with semicolons";
pub(super) const SEMICOLON_LIST: &str = "list with semicolons";
/// Shown in place of a secret.
pub(super) const HIDDEN: &str = "[hidden]";

/// A type that a setting may have.
pub trait Value: Sized {
    /// The name of the type in the reference.
    const TYPE: &'static str;

    /// Reads the value; the error says what was expected.
    fn parse(text: &str) -> Result<Self, String>;

    /// Writes the value in the form that `parse` reads, unless it is a secret.
    fn show(&self) -> String;
}

macro_rules! integer {
    ($($type:ty),*) => {$(
        impl Value for $type {
            const TYPE: &'static str = "integer";

            fn parse(text: &str) -> Result<Self, String> {
                text.parse().map_err(|_| format!("expected an integer from {} to {}", <$type>::MIN, <$type>::MAX))
            }

            fn show(&self) -> String {
                self.to_string()
            }
        }
    )*};
}
integer!(i32, u16, u32, u64, usize);

/// For enums whose values are written as one word each.
macro_rules! words {
    ($type:ident, $name:literal: $($variant:ident = $word:literal),+) => {
        impl $crate::config::value::Value for $type {
            const TYPE: &'static str = $name;

            fn parse(text: &str) -> Result<Self, String> {
                match text {
                    $($word => Ok($type::$variant),)+
                    _ => Err($crate::config::value::expected_one_of(&[$($word),+])),
                }
            }

            fn show(&self) -> String {
                match self {
                    $($type::$variant => $word.to_owned(),)+
                }
            }
        }
    };
}
pub(super) use words;

words!(PromptedClients, "text": None = "none", Tested = "tested", All = "all");

words!(MigrationPolicy, "text":
    Bidirectional = "bidirectional", Upgrade = "upgrade", Downgrade = "downgrade", Disabled = "disabled");

/// Such as `expected off, report or on`.
pub(super) fn expected_one_of(words: &[&str]) -> String {
    match words {
        [first @ .., last] => format!("expected {} or {last}", first.join(", ")),
        [] => "expected nothing".to_owned(),
    }
}

/// A ratio from 0 to 1, in millionths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ratio(u32);

impl Ratio {
    pub const WHOLE: Ratio = Ratio(1_000_000);

    pub fn as_f64(self) -> f64 {
        f64::from(self.0) / 1e6
    }
}

impl Value for Ratio {
    const TYPE: &'static str = "number";

    fn parse(text: &str) -> Result<Self, String> {
        match text.parse::<f64>() {
            Ok(part) if (0.0..=1.0).contains(&part) => Ok(Ratio((part * 1e6).round() as u32)),
            _ => Err("expected a number from 0 to 1".to_owned()),
        }
    }

    fn show(&self) -> String {
        self.as_f64().to_string()
    }
}

impl Value for bool {
    const TYPE: &'static str = "boolean";

    fn parse(text: &str) -> Result<Self, String> {
        text.parse().map_err(|_| "expected true or false".to_owned())
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

impl Value for String {
    const TYPE: &'static str = "text";

    fn parse(text: &str) -> Result<Self, String> {
        Ok(text.to_owned())
    }

    fn show(&self) -> String {
        self.clone()
    }
}

impl Value for Secret {
    const TYPE: &'static str = SECRET;

    fn parse(text: &str) -> Result<Self, String> {
        Ok(Secret::new(text))
    }

    fn show(&self) -> String {
        HIDDEN.to_owned()
    }
}

impl Value for PathBuf {
    const TYPE: &'static str = "path";

    fn parse(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            Err("expected a path".to_owned())
        } else {
            Ok(PathBuf::from(text))
        }
    }

    fn show(&self) -> String {
        self.display().to_string()
    }
}

impl<T: Value> Value for Vec<T> {
    const TYPE: &'static str = "list";

    fn parse(text: &str) -> Result<Self, String> {
        text.split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty())
            .map(T::parse)
            .collect()
    }

    fn show(&self) -> String {
        self.iter().map(T::show).collect::<Vec<_>>().join(",")
    }
}

impl<T: Value> Value for Option<T> {
    const TYPE: &'static str = T::TYPE;

    fn parse(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            Ok(None)
        } else {
            T::parse(text).map(Some)
        }
    }

    fn show(&self) -> String {
        self.as_ref().map(T::show).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_is_a_part_of_a_whole() {
        for (text, shown) in [
            ("0", "0"),
            ("1", "1"),
            ("1.0", "1"),
            ("0.01", "0.01"),
            (".5", "0.5"),
            ("1e-6", "0.000001"),
        ] {
            assert_eq!(
                Ratio::parse(text).map(|ratio| ratio.show()),
                Ok(shown.to_owned()),
                "{text}"
            );
        }
        for wrong in ["", "2", "-0.1", "NaN", "inf", "half"] {
            assert!(Ratio::parse(wrong).is_err(), "{wrong}");
        }
    }
}
