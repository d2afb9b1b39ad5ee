//! Compiles the sources of `libmimalloc-sys` with two options of our own. This library precedes that crate's on the linker's command line,
//! and so replaces it. The crate takes options only from the environment, which `cargo install --git` would not set.
//!
//! Under a small `ulimit`, mimalloc maps each page by itself. By default it takes a new address each time, 256 MiB from the last, and it
//! never frees the part of its page map for an address. So the process would grow by 32 KiB with every large allocation.

use std::env;
use std::path::PathBuf;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    let include =
        PathBuf::from(env::var_os("DEP_MIMALLOC_INCLUDE").expect("libmimalloc-sys names its headers"));
    let mut build = cc::Build::new();
    build.include(&include).file(include.join("../src/static.c"));
    build.define("MI_NO_ALIGNED_HINT", "1").define("MI_FREE_USE_PAGEMAP", "1");
    // The rest is as in that crate.
    build.define("MI_DEBUG", "0").define("NDEBUG", "1").define("MI_NO_CXX_NEW_HANDLER", "1");
    build.flag("-fvisibility=hidden").flag("-Wno-unknown-pragmas");
    match env::var("CARGO_CFG_TARGET_ENV").as_deref() {
        Ok("musl") => build.define("MI_LIBC_MUSL", "1").flag("-ftls-model=local-dynamic"),
        _ => build.flag("-ftls-model=initial-exec"),
    };
    build.compile("gramme_mimalloc");
}
