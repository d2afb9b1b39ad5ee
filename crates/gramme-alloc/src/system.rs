//! Tunes mimalloc and glibc's allocator, so that a long-running process takes little more memory from the system than it uses.

use libmimalloc_sys as mi;

/// Returns free pages to the operating system now. Otherwise mimalloc does so a second later, and only if the program keeps calling it.
pub fn release_free_pages() {
    // SAFETY: it may be called at any time, on any thread.
    unsafe { mi::mi_collect(true) }
}

/// Runs before `main`, because the Rust runtime already allocates by then, and the first allocation reserves an arena.
#[cfg(target_os = "linux")]
#[used]
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = disable_arenas_under_small_ulimit;

/// Under a small `ulimit`, makes mimalloc map each page on demand instead of reserving arenas of 128 MiB or more. That is slower, but a
/// whole arena counts against the limit, and its free parts can be used only for some block sizes.
#[cfg(target_os = "linux")]
extern "C" fn disable_arenas_under_small_ulimit() {
    use rustix::process::{Resource, getrlimit};
    // The server's `memory/allowance.rs` has the same threshold.
    let is_small = |resource| getrlimit(resource).current.is_some_and(|bytes| bytes < 2 << 30);
    if is_small(Resource::Data) || is_small(Resource::As) {
        // SAFETY: no other thread exists yet.
        unsafe { mi::mi_option_set(mi::mi_option_arena_reserve, 0) }
    }
}

/// Keeps glibc from reserving 64 MiB of address space for each thread, which would count against `RLIMIT_AS`. Only the C
/// library itself uses that allocator here. Call this before threads are started.
pub fn save_address_space() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        unsafe extern "C" {
            safe fn mallopt(parameter: i32, value: i32) -> i32;
        }
        const M_ARENA_MAX: i32 = -8;
        mallopt(M_ARENA_MAX, 1);
    }
}
