//! Makes mimalloc the allocator of the program that links this crate.
//!
//! Every allocation goes through functions that are compiled in the crate that declares the allocator. The crate of the
//! `klamm` binary is not optimised, so the declaration is here.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
