//! Share group settings are checked, limited and resolved.
