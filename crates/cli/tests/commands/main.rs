//! Runs the built binary as users do, against real processes.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod backup;
mod certificates;
mod collectors;
mod control;
mod deadletter;
mod deleted_topics;
mod dev;
mod groups;
mod health;
mod metrics;
mod mirror;
mod nodes;
mod previews;
mod produce;
mod profiles;
mod scaling;
mod schemas;
mod security;
mod settings;
mod shapes;
mod share_dead_letters;
mod shell;
mod slow_nodes;
mod support;
mod traces;
mod upgrade;
mod verify;
mod why;
