//! Makes the program smaller, and the debug build start faster, if the linker has the options for that.

use std::env::var;
use std::error::Error;
use std::fs::File;
use std::io::Write as _;
use std::process::Command;

/// Folds identical functions. lld can do that, GNU ld cannot.
const FOLD: &[&str] = &["-Wl,--icf=all"];
/// Tests start the debug build thousands of times, and relocating it would take half of each start. With `-static`
/// instead of the second option, each backtrace would first sort the unwind tables.
const FIXED_ADDRESS: &[&str] = &["-no-pie", "-Wl,--no-dynamic-linker"];
/// Lets the kernel map the debug build with huge pages, which saves most page faults of each start.
const HUGE_PAGES: &[&str] = &["-Wl,-z,max-page-size=0x200000"];
/// The linker script that leaves out the unwind tables.
const NO_UNWINDING: &str = "no-unwinding.ld";
/// Stores the relocations as a bitmap instead of a table.
const PACKED_RELOCATIONS: &[&str] = &["-Wl,-z,pack-relative-relocs"];
/// A static program relocates itself, and with an older glibc would crash on packed relocations.
const GLIBC_CHECK: &str = "#include <features.h>\n#if !__GLIBC_PREREQ(2, 36)\n#error\n#endif\n";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed={NO_UNWINDING}");
    let is_static = var("CARGO_ENCODED_RUSTFLAGS")?.contains("+crt-static");
    if is_static && var("PROFILE")? == "debug" {
        link_with(FIXED_ADDRESS)?;
        link_with(HUGE_PAGES)?;
    } else if is_static {
        link_with(&["-T", &format!("{}/{NO_UNWINDING}", var("CARGO_MANIFEST_DIR")?)])?;
        if libc_unpacks_relocations()? {
            link_with(PACKED_RELOCATIONS)?;
        }
    }
    link_with(FOLD)
}

fn link_with(options: &[&str]) -> Result<(), Box<dyn Error>> {
    if linker_accepts(options)? {
        for option in options {
            println!("cargo::rustc-link-arg-bins={option}");
        }
    }
    Ok(())
}

/// Asks the C compiler that links the program, which has the target's library also in a cross build.
fn libc_unpacks_relocations() -> Result<bool, Box<dyn Error>> {
    let source = format!("{}/glibc.c", var("OUT_DIR")?);
    File::create(&source)?.write_all(GLIBC_CHECK.as_bytes())?;
    let compiler = var("RUSTC_LINKER").unwrap_or_else(|_| "cc".to_owned());
    Ok(Command::new(compiler).args(["-E", &source]).output().is_ok_and(|output| output.status.success()))
}

/// Links an empty program with the settings of this build.
fn linker_accepts(options: &[&str]) -> Result<bool, Box<dyn Error>> {
    let folder = var("OUT_DIR")?;
    let source = format!("{folder}/empty.rs");
    File::create(&source)?.write_all(b"fn main() {}")?;
    let mut rustc = Command::new(var("RUSTC")?);
    rustc.args([&source, "--out-dir", &folder, "--target", &var("TARGET")?]);
    rustc.args(options.iter().map(|option| format!("-Clink-arg={option}")));
    rustc.args(var("CARGO_ENCODED_RUSTFLAGS")?.split_terminator('\x1f'));
    rustc.args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    Ok(rustc.output()?.status.success())
}
