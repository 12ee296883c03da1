//! Makes the release build smaller by folding identical functions, if the linker can: lld can, GNU ld cannot.

use std::env::var;
use std::error::Error;
use std::fs::File;
use std::io::Write as _;
use std::process::Command;

const FOLD: &str = "-Wl,--icf=all";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    if var("PROFILE")? == "release" && linker_can_fold()? {
        println!("cargo::rustc-link-arg-bins={FOLD}");
    }
    Ok(())
}

/// Links an empty program with the settings of this build.
fn linker_can_fold() -> Result<bool, Box<dyn Error>> {
    let folder = var("OUT_DIR")?;
    let source = format!("{folder}/empty.rs");
    File::create(&source)?.write_all(b"fn main() {}")?;
    let mut rustc = Command::new(var("RUSTC")?);
    rustc.args([&source, "--out-dir", &folder, "--target", &var("TARGET")?, &format!("-Clink-arg={FOLD}")]);
    rustc.args(var("CARGO_ENCODED_RUSTFLAGS")?.split_terminator('\x1f'));
    rustc.args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    Ok(rustc.output()?.status.success())
}
