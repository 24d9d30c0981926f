//! Replaces the C library's slow memory routines in the program that links this crate: the allocator, and musl's `memcpy`.

#[cfg(all(target_arch = "x86_64", any(target_env = "musl", all(test, target_os = "linux"))))]
mod copy;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
