//! Measures how long Muster and easy-rsa take to issue certificates, with one command for each.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use muster_testkit::{Sandbox, guide};
use xtask::setup;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Number of certificates
    #[arg(long, default_value_t = 100)]
    certificates: u32,
}

const EASY_RSA: &str = "/usr/share/easy-rsa/easyrsa";
/// For each type of key: its name, and the options of Muster and of easy-rsa.
const KEYS: [(&str, &str, &str); 2] =
    [("P-256", "p256", "--use-algo=ec --curve=prime256v1"), ("RSA 2048", "rsa", "--use-algo=rsa --keysize=2048")];
const METHOD: &str = "Method: a shell loop runs `muster ca issue` or `easyrsa build-client-full` once for each certificate, with a new key \
    of the same type as that of the CA, and no passwords. OpenSSL then verifies all of them. With RSA, both spend most of the time \
    searching for primes.";

pub(super) fn run(&Args { certificates }: &Args, program: &Path) -> Result<String> {
    if !Path::new(EASY_RSA).exists() {
        setup::install(&["easy-rsa"])?;
    }
    let mut text = format!(
        "| {certificates} certificates | muster | easy-rsa | easy-rsa / muster | aim |\n|---|--:|--:|--:|--:|\n"
    );
    for (name, key, options) in KEYS {
        let sandbox = Sandbox::new(program);
        let shell =
            |script: &str| guide::shell(&sandbox, script).wait_within(Duration::from_mins(30)).success().elapsed;
        let each = |command: &str| shell(&format!("for n in $(seq {certificates}); do {command}; done")).as_secs_f64();
        let easy = format!("{EASY_RSA} --batch {options}");
        shell(&format!("muster ca create lab --key {key}; {easy} init-pki; {easy} build-ca nopass"));
        let own = each("muster ca issue lab --user user-$n --out out/$n");
        let theirs = each(&format!("{easy} build-client-full user-$n nopass"));
        shell("openssl verify -CAfile out/1/ca.pem out/*/cert.pem; openssl verify -CAfile pki/ca.crt pki/issued/*.crt");
        writeln!(text, "| {name} | {own:.2} s | {theirs:.2} s | {:.1} | 10 |", theirs / own)?;
    }
    write!(text, "\n{METHOD}")?;
    Ok(text)
}
