//! Links libbtrlog.a: the one in $BTRLOG_LIB_DIR, the one that the package bundles, or one built from the checkout.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

const LIBRARY: &str = "libbtrlog.a";

fn main() {
    println!("cargo::rerun-if-env-changed=BTRLOG_LIB_DIR");
    match library_dir() {
        Ok(dir) => {
            println!("cargo::rustc-link-search=native={}", dir.display());
            println!("cargo::rustc-link-lib=static=btrlog");
        }
        Err(advice) => advice.lines().for_each(|line| println!("cargo::error={line}")),
    }
}

fn library_dir() -> Result<PathBuf, String> {
    if let Some(dir) = env::var_os("BTRLOG_LIB_DIR").filter(|dir| !dir.is_empty()).map(PathBuf::from) {
        let advice = format!("BTRLOG_LIB_DIR is {}, which has no {LIBRARY}; give an absolute path", dir.display());
        return prebuilt(dir).ok_or(advice);
    }
    let target = var("TARGET");
    if !target.ends_with("-linux-gnu") {
        return Err(format!(
            "libbtrlog needs Linux, and this crate provides it only for glibc, not for {target}.\n\
             For musl, run 'make -C bindings static CC=musl-gcc' in a clone, and set BTRLOG_LIB_DIR."
        ));
    }
    let arch = var("CARGO_CFG_TARGET_ARCH");
    let package = PathBuf::from(var("CARGO_MANIFEST_DIR"));
    if let Some(dir) = prebuilt(package.join("lib").join(&arch)) {
        return Ok(dir);
    }
    let bindings = package.join("../..");
    if !bindings.join("build-library").exists() {
        return Err(format!(
            "this copy of btrlog-sys has neither {LIBRARY} for {arch} nor its source, as after 'cargo vendor'.\n\
             Set BTRLOG_LIB_DIR to the directory lib of libbtrlog's package for C."
        ));
    }
    build(&bindings, &arch)
}

fn prebuilt(dir: PathBuf) -> Option<PathBuf> {
    let library = dir.join(LIBRARY);
    if !library.exists() {
        return None;
    }
    println!("cargo::rerun-if-changed={}", library.display());
    Some(dir)
}

fn build(bindings: &Path, arch: &str) -> Result<PathBuf, String> {
    println!("cargo::rerun-if-env-changed=CLOUDS");
    for source in run(Command::new("sh").arg(bindings.join("list-sources")))?.lines() {
        println!("cargo::rerun-if-changed={}", bindings.join("..").join(source).display());
    }
    let tree = PathBuf::from(var("OUT_DIR"));
    run(Command::new("sh").arg(bindings.join("build-library")).arg("static").arg(&tree).arg(arch))?;
    Ok(tree.join("lib"))
}

/// Returns what a command prints: its output if it succeeds, and otherwise its errors.
fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|e| format!("cannot run {command:?}: {e}"))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{errors}To link a library that is built already, set BTRLOG_LIB_DIR."));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn var(name: &str) -> String {
    env::var(name).unwrap_or_default()
}
