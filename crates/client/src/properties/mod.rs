//! Settings under the names that Java's client and librdkafka give them. `tables` says what each name does.

mod tables;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use self::tables::{CLIENT, CONSUMER, PRODUCER, QUEUE};
use crate::{ClientBuilder, ConsumerBuilder, ProducerBuilder, PropertiesError, QueueConsumerBuilder, Security};

/// Settings under the names of Java's client and librdkafka. One set can configure a client, its producers and its
/// consumers: each builder takes its own settings. [`ClientBuilder::from_properties`] logs a warning with the names that
/// no builder uses. A setting that is absent keeps this library's default.
///
/// ```no_run
/// use klamm_client::{ClientBuilder, Properties};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let properties = Properties::new().set("bootstrap.servers", "localhost:9092").set("group.id", "billing");
/// let client = ClientBuilder::from_properties(&properties)?.connect().await?;
/// let consumer = client.consumer_builder().properties(&properties)?.build();
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Properties(BTreeMap<String, String>);

/// The names of a setting, and its effect on a builder. A table is applied in order.
type Row<B> = (&'static [&'static str], fn(B, Value<'_>) -> Result<B, PropertiesError>);

impl Properties {
    pub fn new() -> Properties {
        Properties::default()
    }

    /// Reads the format of Java's properties files.
    pub fn parse(text: &str) -> Properties {
        klamm_text::properties::parse(text).into_iter().collect()
    }

    #[must_use]
    pub fn set(mut self, name: impl Into<String>, value: impl Into<String>) -> Properties {
        self.0.insert(name.into(), value.into());
        self
    }

    /// Removes a setting, and returns its value.
    pub fn remove(&mut self, name: &str) -> Option<String> {
        self.0.remove(name)
    }

    pub(crate) fn pairs(&self) -> BTreeMap<String, String> {
        self.0.clone()
    }

    pub(crate) fn configure_client(&self, builder: ClientBuilder) -> Result<ClientBuilder, PropertiesError> {
        let unused = self.unused();
        if !unused.is_empty() {
            klamm_security::warn_once(&format!("these client settings have no effect: {}", unused.join(", ")));
        }
        self.apply(CLIENT, builder)
    }

    pub(crate) fn configure_producer(&self, builder: ProducerBuilder) -> Result<ProducerBuilder, PropertiesError> {
        self.apply(PRODUCER, builder)
    }

    pub(crate) fn configure_consumer(&self, builder: ConsumerBuilder) -> Result<ConsumerBuilder, PropertiesError> {
        self.apply(CONSUMER, builder)
    }

    pub(crate) fn configure_queue(
        &self,
        builder: QueueConsumerBuilder,
    ) -> Result<QueueConsumerBuilder, PropertiesError> {
        self.apply(QUEUE, builder)
    }

    fn apply<B>(&self, table: &[Row<B>], mut builder: B) -> Result<B, PropertiesError> {
        for (names, effect) in table {
            for &setting in *names {
                if let Some(text) = self
                    .0
                    .get(setting)
                    .map(|text| text.trim())
                    .filter(|text| !text.is_empty())
                {
                    builder = effect(builder, Value { setting, text })?;
                }
            }
        }
        Ok(builder)
    }

    fn unused(&self) -> Vec<&str> {
        fn has<B>(table: &[Row<B>], name: &str) -> bool {
            table.iter().any(|(names, _)| names.contains(&name))
        }
        let is_used = |name: &str| {
            has(CLIENT, name) || has(PRODUCER, name) || has(CONSUMER, name) || has(QUEUE, name) || Security::knows(name)
        };
        self.0
            .keys()
            .map(String::as_str)
            .filter(|name| !is_used(name))
            .collect()
    }
}

impl<N: Into<String>, V: Into<String>> FromIterator<(N, V)> for Properties {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(pairs: I) -> Properties {
        Properties(
            pairs
                .into_iter()
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
        )
    }
}

/// Shows only the names, because values may be passwords.
impl fmt::Debug for Properties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// The value of a setting, which is neither empty nor padded.
#[derive(Clone, Copy)]
struct Value<'a> {
    setting: &'static str,
    text: &'a str,
}

impl Value<'_> {
    fn invalid(self, expected: &'static str) -> PropertiesError {
        PropertiesError::Invalid {
            setting: self.setting.to_owned(),
            value: self.text.to_owned(),
            expected,
        }
    }

    fn unsupported(self, instead: &'static str) -> PropertiesError {
        PropertiesError::Unsupported {
            setting: self.setting.to_owned(),
            instead,
        }
    }

    fn number<T: FromStr>(self) -> Result<T, PropertiesError> {
        self.text
            .parse()
            .map_err(|_| self.invalid("a whole number in the setting's range"))
    }

    fn kibibytes(self) -> Result<usize, PropertiesError> {
        Ok(self.number::<usize>()?.saturating_mul(1024))
    }

    /// librdkafka accepts fractions of a millisecond.
    fn millis(self) -> Result<Duration, PropertiesError> {
        let millis = self
            .text
            .parse::<f64>()
            .ok()
            .filter(|millis| (0.0..=f64::INFINITY).contains(millis));
        let millis = millis.ok_or_else(|| self.invalid("a number of milliseconds"))?;
        // Java programs write Long.MAX_VALUE for "no limit".
        Ok(Duration::from_micros(
            (millis.min(f64::from(i32::MAX)) * 1000.0).round() as u64,
        ))
    }

    fn flag(self) -> Result<bool, PropertiesError> {
        self.choice(
            "true or false",
            &[("true", true), ("1", true), ("false", false), ("0", false)],
        )
    }

    fn choice<T: Copy>(self, expected: &'static str, choices: &[(&str, T)]) -> Result<T, PropertiesError> {
        let chosen = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(self.text));
        chosen.map(|(_, value)| *value).ok_or_else(|| self.invalid(expected))
    }
}
