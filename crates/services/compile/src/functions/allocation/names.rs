//! Gives each node a name that no other one has, whatever the letter case.

use std::collections::BTreeSet;

/// Empty texts stand for no name.
#[derive(Debug, Default)]
pub(super) struct Applicant {
    /// The name that it has. It never changes, since work may depend on it.
    pub(super) kept: String,
    pub(super) wanted: String,
    /// For one that cannot get the wanted name. The caller reserves it.
    pub(super) default: String,
}

/// Returns a name for each applicant, in their order.
pub(super) fn allocate(applicants: &[Applicant], reserved: &[String]) -> Vec<String> {
    let kept = applicants.iter().map(|applicant| &applicant.kept);
    let mut taken: BTreeSet<String> = reserved.iter().chain(kept).map(|name| name.to_lowercase()).collect();
    let choose = |Applicant { kept, wanted, default }: &Applicant| {
        if !kept.is_empty() {
            kept.clone()
        } else if is_usable(wanted) && taken.insert(wanted.to_lowercase()) {
            wanted.clone()
        } else {
            default.clone()
        }
    };
    applicants.iter().map(choose).collect()
}

/// Lists of hosts give other characters a meaning.
fn is_usable(name: &str) -> bool {
    name.contains(char::is_alphanumeric) && name.chars().all(|letter| letter.is_alphanumeric() || "-_".contains(letter))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each applicant as `KEPT/WANTED`; the defaults are `gpu-1` and so on.
    fn names(applicants: &[&str]) -> String {
        let applicant = |(index, text): (usize, &&str)| {
            let (kept, wanted) = text.split_once('/').unwrap();
            Applicant { kept: kept.to_owned(), wanted: wanted.to_owned(), default: format!("gpu-{}", index + 1) }
        };
        let applicants: Vec<_> = applicants.iter().enumerate().map(applicant).collect();
        allocate(&applicants, &["localhost", "gpu-1", "gpu-2"].map(str::to_owned)).join(" ")
    }

    #[test]
    fn a_wanted_name_is_given_once() {
        assert_eq!(names(&["/n1", "/N_2"]), "n1 N_2");
        assert_eq!(names(&["/ubuntu", "/Ubuntu"]), "ubuntu gpu-2");
    }

    #[test]
    fn a_kept_name_wins_over_any_wish() {
        assert_eq!(names(&["/n1", "N1/renamed"]), "gpu-1 N1");
    }

    #[test]
    fn reserved_and_unusable_names_give_the_default() {
        assert_eq!(
            names(&["/gpu-2", "/LOCALHOST", "/n[1]", "/", "/--", "/a,b"]),
            "gpu-1 gpu-2 gpu-3 gpu-4 gpu-5 gpu-6"
        );
    }
}
