//! Whether this binary is optimised. `klamm doctor` learns that from a read-only entry of DescribeConfigs.

use klamm_broker::backend::{NodeSetting, SettingKind};

/// True in the `dev` and `quick` profiles.
pub const IS_UNOPTIMISED: bool = cfg!(unoptimised);

/// An optimised binary has no such entry.
pub const UNOPTIMISED_ENTRY: &str = "klamm.binary.unoptimised";

pub(crate) fn entry() -> Option<NodeSetting> {
    IS_UNOPTIMISED.then(|| NodeSetting {
        name: UNOPTIMISED_ENTRY.to_owned(),
        value: Some("true".to_owned()),
        // The value equals its default, so that tools do not report it as configured.
        default: Some("true".to_owned()),
        kind: SettingKind::Boolean,
        documentation: "The broker's binary was built without optimisation.".to_owned(),
    })
}
