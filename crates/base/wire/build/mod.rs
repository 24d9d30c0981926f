//! The parts of the generator, in the order in which they process a schema.

pub mod model;
pub mod parse;

pub mod emit_api;
pub mod emit_arbitrary;
pub mod emit_errors;
pub mod emit_read;
pub mod emit_struct;
pub mod emit_tree;
pub mod emit_write;
