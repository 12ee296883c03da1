//! Documents: prefixes, revisions, atomic commits and concurrent writers.

use super::fixture::assert_conflict;
use crate::{Documents, Durability, StoreError, Write};

/// Opens a new connection to the same documents.
pub type Open<'a> = &'a (dyn Fn() -> Documents + Sync);

pub fn documents_keep_their_bytes(open: Open<'_>) {
    assert_eq!(open().get("key").unwrap(), None);
    for content in [vec![], vec![0, 255, 10], vec![7; 3 << 20]] {
        open().put("key", content.clone()).unwrap();
        assert!(open().get("key").unwrap().unwrap().content == content);
    }
    open().commit_with(vec![Write::put("entry", "x")], Durability::ProcessCrash).unwrap();
    assert_eq!(open().names().unwrap(), ["entry", "key"]);
}

pub fn a_prefix_selects_only_its_own_documents(open: Open<'_>) {
    let all = open();
    for name in ["a_/é", "a_/b/c", "a_/Z", "a_/\u{10ffff}x", "a_", "a_0/x", "a_-2/x", "ab/x", "A_/x"] {
        all.put(name, name).unwrap();
    }
    let own = all.at("a_");
    assert_eq!(own.names().unwrap(), ["Z", "b/c", "é", "\u{10ffff}x"]);
    assert_eq!(own.at("b").list().unwrap(), [own.at("b").get("c").unwrap().unwrap()]);
    own.commit(vec![Write::Trim { prefix: String::new(), keep: 2 }]).unwrap();
    assert_eq!(own.names().unwrap(), ["é", "\u{10ffff}x"]);
    own.clear().unwrap();
    assert_eq!(all.names().unwrap(), ["A_/x", "a_", "a_-2/x", "a_0/x", "ab/x"]);
}

pub fn a_conflict_undoes_the_whole_commit(open: Open<'_>) {
    let documents = open();
    let expect = |revision| Write::Expect { name: "a".to_owned(), revision };
    let first = documents.commit(vec![expect(0), Write::put("a", "1")]).unwrap();
    assert_eq!(documents.get("a").unwrap().unwrap().revision, first);
    assert_conflict(&documents.commit(vec![Write::put("b", "2"), expect(0)]), 0, first);
    assert_eq!(documents.names().unwrap(), ["a"]);
    documents.remove("a").unwrap();
    assert_conflict(&documents.commit(vec![expect(first)]), first, 0);
    let second = open().commit(vec![Write::put("a", "1")]).unwrap();
    assert_conflict(&documents.commit(vec![expect(first)]), first, second);
}

pub fn concurrent_updates_are_not_lost(open: Open<'_>) {
    std::thread::scope(|threads| {
        for writer in 0..4 {
            threads.spawn(move || {
                let documents = open();
                let winner = documents.get_or_put("once", &[writer]).unwrap();
                for _ in 0..5 {
                    documents.update_json("seen", |seen: &mut Vec<u8>| seen.push(winner[0])).unwrap();
                }
            });
        }
    });
    let winner = open().get("once").unwrap().unwrap().content[0];
    assert_eq!(open().json("seen").unwrap(), Some([winner; 20]));
}

pub fn a_damaged_document_is_named_but_not_quoted(open: Open<'_>) {
    let documents = open().at("pki");
    documents.put("count", "\"swordfish\"").unwrap();
    let error = documents.update_json("count", |count: &mut u32| *count += 1).unwrap_err();
    assert!(matches!(&error, StoreError::Damaged { name, .. } if name == "pki/count"));
    assert!(!format!("{error:?} {:?}", documents.list()).contains("swordfish"));
}
