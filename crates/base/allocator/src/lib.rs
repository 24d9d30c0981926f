//! Replaces the C library's slow allocator in the program that links this crate.
//!
//! Releases link musl, because a static glibc still loads the host's libraries to resolve names, and its licence
//! restricts static linking. musl's `memcpy` stays: in profiles of small batches, a faster one in assembly saved at
//! most 2 % of a broker's CPU time.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
