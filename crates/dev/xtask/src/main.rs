//! The program that `cargo xtask` runs.

fn main() -> std::process::ExitCode {
    xtask::out::conclude(xtask::run())
}
