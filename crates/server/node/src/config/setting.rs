//! The description of a setting, and the macro that turns the table of settings into a struct.

use super::value::{SECRET, SECRET_LIST, SEMICOLON_LIST};

/// One setting, as the reference shows it.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    pub key: &'static str,
    pub kind: fn() -> &'static str,
    pub unit: &'static str,
    pub default: fn() -> String,
    pub bounds: &'static str,
    pub text: &'static str,
}

impl Setting {
    /// Whether the value must never be logged or described.
    pub fn is_secret(&self) -> bool {
        matches!((self.kind)(), SECRET | SECRET_LIST)
    }

    /// The text between the items of a list.
    pub fn separator(&self) -> &'static str {
        match (self.kind)() {
            SEMICOLON_LIST | SECRET_LIST => ";",
            _ => ",",
        }
    }
}

macro_rules! settings {
    ($($(#[doc = $text:literal])* $key:ident: $type:ty = $default:expr, $unit:literal, $bounds:literal,
       $check:expr;)*) => {
        /// The settings that a node was started with. The metadata can override some of them.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct NodeConfig {
            $($(#[doc = $text])* pub $key: $type,)*
            /// The values that Kafka's settings gave to the names that are only described, such as `num.io.threads`.
            pub kafka_values: BTreeMap<String, String>,
            pub(super) listener_overrides: ListenerOverrides,
        }

        impl Default for NodeConfig {
            fn default() -> Self {
                Self { $($key: $default,)* kafka_values: BTreeMap::new(), listener_overrides: BTreeMap::new() }
            }
        }

        /// Every setting, in the order of the reference.
        pub const SETTINGS: &[Setting] = &[$(Setting {
            key: stringify!($key),
            kind: || <$type as Value>::TYPE,
            unit: $unit,
            default: || { let value: $type = $default; Value::show(&value) },
            bounds: $bounds,
            text: concat!($($text),*),
        },)*];

        impl NodeConfig {
            /// Sets one key from text. Returns `Ok(false)` if there is no such key.
            pub(super) fn set(&mut self, key: &str, text: &str) -> Result<bool, String> {
                $(if key == stringify!($key) {
                    let value: $type = Value::parse(text)?;
                    let check: fn(&$type) -> bool = $check;
                    if !check(&value) {
                        return Err(format!("expected {}", $bounds));
                    }
                    self.$key = value;
                    return Ok(true);
                })*
                self.set_for_listener(key, text)
            }

            /// The value of every key as text, in the order of the table. Secrets are hidden.
            pub fn values(&self) -> Vec<(&'static str, String)> {
                vec![$((stringify!($key), Value::show(&self.$key)),)*]
            }
        }
    };
}
pub(super) use settings;
