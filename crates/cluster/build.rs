//! Enables the deliberate bugs only in the dev profile, even if the feature `testing` is on.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(test_hooks)");
    let is_dev = std::env::var("PROFILE").is_ok_and(|profile| profile == "debug");
    if is_dev && cfg!(feature = "testing") {
        println!("cargo::rustc-cfg=test_hooks");
    }
}
