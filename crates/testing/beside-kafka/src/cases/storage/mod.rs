//! The cases for clusters that have tiered storage, and two data directories on each broker.

mod directories;
mod reads;
mod settings;

use super::Cases;

/// Every case of this folder has this text in its name, after the API.
pub const MARK: &str = "storage, ";

const ENABLE: (&str, &str) = ("remote.storage.enable", "true");

pub fn cases(cases: &mut Cases) {
    cases.mark = MARK;
    cases.add_all(&[settings::cases, reads::cases, directories::cases]);
}
