//! The tasks that write backups to the bucket.
