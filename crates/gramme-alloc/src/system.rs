//! What a long-running process asks of the allocators, so that it takes little more from the system than it uses.

unsafe extern "C" {
    // `libmimalloc-sys` links this function, but declares it only with a feature that has another dependency.
    safe fn mi_collect(force: bool);
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    safe fn mallopt(parameter: i32, value: i32) -> i32;
}

/// Returns free pages to the operating system now. Otherwise mimalloc does so a second later, and only while it is in use.
pub fn release_free_pages() {
    mi_collect(true);
}

/// Keeps glibc from reserving 64 MiB of address space for each thread, which would count against `RLIMIT_AS`. Only the C
/// library itself uses that allocator here. Call this before threads are started.
pub fn save_address_space() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        const M_ARENA_MAX: i32 = -8;
        mallopt(M_ARENA_MAX, 1);
    }
}
