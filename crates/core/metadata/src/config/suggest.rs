//! Suggests the setting that was probably meant if a name does not exist.

use super::check::SettingError;
use super::group_table::GROUP_SETTINGS;
use super::table::{self, TOPIC_SETTINGS};

/// The least similarity for a suggestion, from 0 to 1.
const ALIKE_MIN: f64 = 0.6;

/// The known name that is most similar to `name`, if one is similar enough. Upper case, dashes, underscores and a
/// leading `klamm.` are ignored.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let wanted = plain(name);
    let mut best = (ALIKE_MIN, None);
    for candidate in known {
        let alike = strsim::normalized_damerau_levenshtein(&wanted, &plain(candidate));
        if alike > best.0 {
            best = (alike, Some(candidate));
        }
    }
    best.1
}

fn plain(name: &str) -> String {
    // The comparison takes quadratic time, and no typing mistake is longer than this.
    let short: String = name.chars().take(100).collect();
    let dotted = short.to_ascii_lowercase().replace(['_', '-'], ".");
    match dotted.strip_prefix("klamm.") {
        Some(rest) => rest.to_owned(),
        None => dotted,
    }
}

/// The end of an error message about an unknown setting.
pub fn did_you_mean(nearest: Option<&str>) -> String {
    nearest.map_or_else(String::new, |name| format!("; did you mean {name}?"))
}

pub(super) fn no_topic_setting(name: &str) -> SettingError {
    let of_cluster = table::topic_default(name).map(|setting| setting.name);
    let names = || TOPIC_SETTINGS.iter().map(|setting| setting.name);
    unknown(name, of_cluster.or_else(|| nearest(name, names())))
}

pub(super) fn no_cluster_setting(name: &str) -> SettingError {
    let of_topic = table::topic_setting(name).and_then(|setting| setting.cluster_name);
    unknown(name, of_topic.or_else(|| nearest(name, table::cluster_names())))
}

pub(super) fn no_group_setting(name: &str) -> SettingError {
    unknown(name, nearest(name, GROUP_SETTINGS.iter().map(|setting| setting.name)))
}

fn unknown(name: &str, nearest: Option<&'static str>) -> SettingError {
    SettingError::Unknown {
        name: name.chars().take(100).collect(),
        nearest,
    }
}
