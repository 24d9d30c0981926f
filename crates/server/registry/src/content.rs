//! What a schema consists of, wherever it is registered: its text, references, metadata and rules. Names in JSON are
//! those of Confluent's registry.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use klamm_serdes::SchemaType;
use md5::{Digest, Md5};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// In the metadata of a schema, the number of its version. Schemas that differ only in this are the same.
const VERSION_PROPERTY: &str = "confluent:version";

/// An allowance for the memory of one parsed JSON value, beyond its text.
const VALUE_BYTES: usize = 128;

/// A schema without its place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Content {
    #[serde(default = "avro", serialize_with = "write_type", deserialize_with = "read_type")]
    pub schema_type: SchemaType,
    pub schema: String,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<RuleSet>,
}

/// A schema that another one refers to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    pub name: String,
    pub subject: String,
    pub version: i32,
}

/// Notes about a schema.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Metadata {
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub properties: BTreeMap<String, String>,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "BTreeSet::is_empty")]
    pub sensitive: BTreeSet<String>,
}

/// Rules that serialisers apply to records. They are kept and returned, not executed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RuleSet {
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub migration_rules: Vec<Rule>,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub domain_rules: Vec<Rule>,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub encoding_rules: Vec<Rule>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enable_at: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rule {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doc: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    pub rule_type: Option<String>,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "BTreeSet::is_empty")]
    pub tags: BTreeSet<String>,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub params: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expr: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_success: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    pub disabled: bool,
}

fn avro() -> SchemaType {
    SchemaType::Avro
}

fn write_type<S: Serializer>(kind: &SchemaType, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(kind)
}

fn read_type<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SchemaType, D::Error> {
    let name = Option::<String>::deserialize(deserializer)?;
    name.map_or(Ok(SchemaType::Avro), |name| {
        SchemaType::from_str(&name).map_err(serde::de::Error::custom)
    })
}

/// Takes `null` for a value that is missing, as Java programs write it.
pub fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// An upper bound on the number of values nested in a JSON text, found without parsing the text.
pub fn count_values(json: &[u8]) -> usize {
    let (mut count, mut in_string, mut is_escaped) = (0, false, false);
    for byte in json {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => in_string = !in_string,
            b'{' | b'[' | b',' if !in_string => count += 1,
            _ => {}
        }
    }
    count
}

/// Names a content in all registries: the MD5 hash of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Guid(pub [u8; 16]);

impl fmt::Display for Guid {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, byte) in self.0.iter().enumerate() {
            let dash = if matches!(index, 4 | 6 | 8 | 10) { "-" } else { "" };
            write!(formatter, "{dash}{byte:02x}")?;
        }
        Ok(())
    }
}

impl Guid {
    /// Reads 32 hexadecimal digits, with or without dashes.
    pub fn parse(text: &str) -> Option<Guid> {
        let digits: Vec<u32> = text
            .chars()
            .filter(|letter| *letter != '-')
            .map(|letter| letter.to_digit(16))
            .collect::<Option<_>>()?;
        let bytes: Vec<u8> = digits
            .chunks(2)
            .map(|pair| pair.iter().fold(0, |byte: u8, digit| byte << 4 | *digit as u8))
            .collect();
        if digits.len() != 32 {
            return None;
        }
        bytes.try_into().ok().map(Guid)
    }
}

impl Content {
    /// About as many bytes as it takes in memory.
    pub fn size(&self) -> usize {
        let others = serde_json::to_vec(&(&self.references, &self.metadata, &self.rule_set));
        self.schema.len() + others.map_or(0, |others| others.len() + count_values(&others) * VALUE_BYTES)
    }

    pub fn guid(&self) -> Guid {
        let mut hash = Md5::new();
        hash.update(&self.schema);
        for reference in &self.references {
            hash.update(&reference.name);
            hash.update(&reference.subject);
            hash.update(reference.version.to_be_bytes());
        }
        if let Some(metadata) = &self.metadata {
            // An empty one differs from none.
            hash.update([1]);
            metadata.add_to(&mut hash);
        }
        if let Some(rules) = &self.rule_set {
            hash.update([1]);
            rules.add_to(&mut hash);
        }
        Guid(hash.finalize().into())
    }

    /// Whether a program that has this schema means the `other` one: only the number of the version in the metadata may
    /// be missing in one of them.
    pub fn means(&self, other: &Content, version: i32) -> bool {
        let same = |one: &Content, other: &Content| {
            let metadata = |content: &Content| content.metadata.clone().unwrap_or_default();
            one.schema_type == other.schema_type
                && one.schema == other.schema
                && one.references == other.references
                && one.rule_set == other.rule_set
                && metadata(one) == metadata(other)
        };
        match (self.stated_version(), other.stated_version()) {
            (None, Some(_)) => same(self, &other.without_version()),
            (Some(stated), None) => stated == version.to_string() && same(&self.without_version(), other),
            _ => self == other,
        }
    }

    fn stated_version(&self) -> Option<&str> {
        let properties = &self.metadata.as_ref()?.properties;
        properties.get(VERSION_PROPERTY).map(String::as_str)
    }

    fn without_version(&self) -> Content {
        let mut content = self.clone();
        if let Some(metadata) = &mut content.metadata {
            metadata.properties.remove(VERSION_PROPERTY);
        }
        content
    }

    /// If the metadata name the number of the version, it becomes this one.
    pub fn state_version(&mut self, version: i32) {
        if self.stated_version().is_some()
            && let Some(metadata) = &mut self.metadata
        {
            let property = (VERSION_PROPERTY.to_owned(), version.to_string());
            metadata.properties.extend([property]);
        }
    }
}

impl Metadata {
    fn add_to(&self, hash: &mut Md5) {
        for (name, values) in &self.tags {
            hash.update(name);
            values.iter().for_each(|value| hash.update(value));
        }
        for (name, value) in &self.properties {
            hash.update(name);
            hash.update(value);
        }
        self.sensitive.iter().for_each(|name| hash.update(name));
    }

    /// Adds `later`, which takes precedence.
    #[must_use]
    pub fn merge(mut self, later: &Metadata) -> Metadata {
        self.tags.extend(later.tags.clone());
        self.properties.extend(later.properties.clone());
        self.sensitive.extend(later.sensitive.clone());
        self
    }
}

impl RuleSet {
    fn add_to(&self, hash: &mut Md5) {
        for rule in self
            .migration_rules
            .iter()
            .chain(&self.domain_rules)
            .chain(&self.encoding_rules)
        {
            rule.add_to(hash);
        }
        if let Some(environment) = &self.enable_at {
            hash.update(environment);
        }
    }

    /// Adds `later`, whose rules replace those of the same name.
    #[must_use]
    pub fn merge(self, later: &RuleSet) -> RuleSet {
        let merge = |mut rules: Vec<Rule>, later: &[Rule]| {
            let replaced: BTreeSet<_> = later.iter().map(|rule| &rule.name).collect();
            rules.retain(|rule| !replaced.contains(&rule.name));
            rules.extend_from_slice(later);
            rules
        };
        RuleSet {
            migration_rules: merge(self.migration_rules, &later.migration_rules),
            domain_rules: merge(self.domain_rules, &later.domain_rules),
            encoding_rules: merge(self.encoding_rules, &later.encoding_rules),
            enable_at: later.enable_at.clone().or(self.enable_at),
        }
    }
}

impl Rule {
    fn add_to(&self, hash: &mut Md5) {
        let update = |hash: &mut Md5, field: &Option<String>| hash.update(field.as_deref().unwrap_or_default());
        for field in [&self.name, &self.doc, &self.kind, &self.mode, &self.rule_type] {
            update(hash, field);
        }
        self.tags.iter().for_each(|tag| hash.update(tag));
        for (name, value) in &self.params {
            hash.update(name);
            hash.update(value);
        }
        for field in [&self.expr, &self.on_success, &self.on_failure] {
            update(hash, field);
        }
        if self.disabled {
            hash.update([1]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hashes of the same bytes that Confluent's registry takes.
    #[test]
    fn the_guid_is_that_of_other_registries() {
        let mut content = Content {
            schema_type: SchemaType::Avro,
            schema: "\"string\"".to_owned(),
            references: Vec::new(),
            metadata: None,
            rule_set: None,
        };
        let plain = "095d71cf-1255-6b9d-5e33-0ad575b3df5d";
        assert_eq!(content.guid().to_string(), plain);
        assert_eq!(Guid::parse(plain), Some(content.guid()));
        assert_eq!(Guid::parse("095d71cf-1255-6b9d-5e33-0ad575b3df5"), None);
        content.references.push(Reference {
            name: "Customer".to_owned(),
            subject: "customer".to_owned(),
            version: 1,
        });
        content.metadata = Some(Metadata {
            properties: [("owner".to_owned(), "billing".to_owned())].into(),
            ..Metadata::default()
        });
        assert_eq!(content.guid().to_string(), "a97ba96c-8bb5-9b46-bb23-df16cacd09f4");
    }
}
