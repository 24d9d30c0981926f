//! The format of backups, and the decisions on how to take, keep and restore them.
