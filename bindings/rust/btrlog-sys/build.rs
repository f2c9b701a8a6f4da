//! Links libbtrlog.a: the one in $BTRLOG_LIB_DIR, or else the one that the package bundles.

use std::{env, path::PathBuf};

fn main() {
    let var = |name: &str| env::var(name).unwrap_or_default();
    let dir = env::var_os("BTRLOG_LIB_DIR").map(PathBuf::from).unwrap_or_else(|| {
        assert!(var("TARGET").ends_with("-linux-gnu"), "the bundled library needs Linux and glibc; set BTRLOG_LIB_DIR");
        [var("CARGO_MANIFEST_DIR"), "lib".into(), var("CARGO_CFG_TARGET_ARCH")].iter().collect()
    });
    let library = dir.join("libbtrlog.a");
    assert!(
        library.exists(),
        "{} is missing; use the crates from 'make -C bindings packages', or set BTRLOG_LIB_DIR",
        library.display()
    );
    println!("cargo::rerun-if-env-changed=BTRLOG_LIB_DIR");
    println!("cargo::rerun-if-changed={}", library.display());
    println!("cargo::rustc-link-search=native={}", dir.display());
    println!("cargo::rustc-link-lib=static=btrlog");
}
