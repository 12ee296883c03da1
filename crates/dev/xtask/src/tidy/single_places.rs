//! Checks that the jobs which one module does for the whole program are done nowhere else.

use super::file::File;

struct Job {
    /// Code that does the job, in lower case.
    signs: &'static [&'static str],
    /// The files and folders that may have such code.
    places: &'static [&'static str],
    instead: &'static str,
}

const JOBS: [Job; 5] = [
    Job {
        signs: &["parse_document(", "document::parse(", "\"document\", document)"],
        // Agents read what they receive, and the last place reads XML.
        places: &[
            "crates/core/cloudinit",
            "crates/services/engine/src/stored.rs",
            "crates/services/agent",
            "crates/clients/aws/src/xml.rs",
        ],
        instead: "get the document from `muster_engine::stored`, and handle one that cannot be read",
    },
    Job {
        signs: &[
            "document.text().contains(",
            "document.text().matches(",
            "document.text().find(",
            "document.text().lines(",
            "document.expose().contains(",
            "document.expose().matches(",
        ],
        places: &["crates/core/cloudinit"],
        instead: "look at the steps of the document, not at its text",
    },
    Job {
        signs: &["impl clientcertverifier"],
        places: &["crates/clients/transport/src/peer.rs"],
        instead: "use the verifier of clients in `muster_transport`",
    },
    Job {
        signs: &["servercertverifier", ".dangerous()"],
        places: &["crates/base/tls"],
        instead: "implement `CertificatePolicy` of `muster_tls`",
    },
    Job {
        signs: &[r"\u{feff}", "0xfeff", r"\xef\xbb", "0xef, 0xbb", r"\xff\xfe", "0xff, 0xfe", "encoding_rs"],
        // The other two have lists of invisible characters.
        places: &["crates/base/types/src/text.rs", "crates/base/doc/src/emit.rs", "crates/base/doc/src/lookalike.rs"],
        instead: "decode the file with `muster_types::text`, which handles byte order marks",
    },
];

pub(super) fn complaints(files: &[File]) -> Vec<String> {
    let mut complaints = Vec::new();
    for file in files.iter().filter(|file| is_product(file)) {
        let product = file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default().to_ascii_lowercase();
        for job in JOBS.iter().filter(|job| !job.places.iter().any(|place| file.path.starts_with(place))) {
            for (line, number) in product.lines().zip(1..) {
                if job.signs.iter().any(|sign| line.contains(sign)) {
                    complaints.push(format!("{}:{number}: {}", file.path.display(), job.instead));
                }
            }
        }
    }
    complaints
}

fn is_product(file: &File) -> bool {
    !file.path.starts_with("crates/dev") && !file.path.iter().any(|part| part == "tests" || part == "tests.rs")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(path: &str, text: &str) -> usize {
        complaints(&[File { path: path.into(), text: text.to_owned() }]).len()
    }

    #[test]
    fn a_job_is_reported_outside_of_its_place_and_of_tests() {
        for (code, place) in [
            ("Document::parse(text).unwrap_or_default()", "crates/services/engine/src/stored.rs"),
            ("document.text().contains(FILE)", "crates/core/cloudinit/src/typed.rs"),
            ("impl ServerCertVerifier for Mine {", "crates/base/tls/src/verifier.rs"),
            (r"text.trim_start_matches('\u{FEFF}')", "crates/base/types/src/text.rs"),
            ("[0xff, 0xfe, rest @ ..] => rest,", "crates/base/types/src/text.rs"),
        ] {
            let paths = ["crates/base/x/src/a.rs", place, "crates/x/tests/a.rs"];
            assert_eq!(paths.map(|path| count(path, code)), [1, 0, 0], "{code}");
            assert_eq!(count(paths[0], &format!("#[cfg(test)]\nmod tests {{\n{code}")), 0);
        }
    }
}
