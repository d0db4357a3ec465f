//! Builds Lua 5.1 as mlua's feature `vendored` would, but with `src/string_hash.h` and `src/string_work.h`.

use std::env;

fn main() {
    println!("cargo:rerun-if-changed=src/string_hash.h");
    println!("cargo:rerun-if-changed=src/string_work.h");
    add_compiler_flags("-Isrc -DLUA_USER_H=<string_hash.h>");
    // A script has the same time limit in every build, so Lua is always optimized.
    let level = env::var("OPT_LEVEL").ok().filter(|level| level != "0").unwrap_or_else(|| "1".to_owned());
    let lua = lua_src::Build::new().opt_level(&level).build(lua_src::Lua51);
    println!("cargo:rustc-link-search=native={}", lua.lib_dir().display());
    for library in lua.libs() {
        // mlua calls Lua too, and follows this crate on the linker's command line.
        println!("cargo:rustc-link-lib=static:+whole-archive={library}");
    }
}

#[expect(unsafe_code, reason = "`lua_src` takes compiler flags only from the environment")]
fn add_compiler_flags(flags: &str) {
    let given = env::var("CFLAGS").unwrap_or_default();
    // SAFETY: no other thread has started.
    unsafe { env::set_var("CFLAGS", format!("{given} {flags}")) };
}
