//! Tests the secrets of a cluster: generated once, and never shown.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use muster_pki::{PkiError, SecretForm, SecretShape, Secrets};
use muster_store::Documents;

fn wanted(names: &[(&str, usize, SecretForm)]) -> BTreeMap<String, SecretShape> {
    names.iter().map(|(name, bytes, form)| ((*name).to_owned(), SecretShape { bytes: *bytes, form: *form })).collect()
}

fn get<'s>(secrets: &'s Secrets, name: &str) -> &'s str {
    secrets.get(name).expect("a secret").expose()
}

#[test]
fn each_has_its_shape_and_is_made_once() {
    let documents = Documents::in_memory();
    assert_eq!(Secrets::read(&documents).unwrap().values().count(), 0);
    assert!(documents.is_empty().unwrap(), "reading makes nothing");
    let some = wanted(&[("a/key", 128, SecretForm::Base64), ("a/hex", 16, SecretForm::Hex)]);
    let first = Secrets::open_or_create(&documents, &some, BTreeMap::new()).unwrap();
    let more = wanted(&[("a/key", 64, SecretForm::Hex), ("b/key", 1024, SecretForm::Text)]);
    let second = Secrets::open_or_create(&documents, &more, BTreeMap::new()).unwrap();
    let third = Secrets::read(&documents).unwrap();
    for name in ["a/key", "a/hex"] {
        assert_eq!(get(&first, name), get(&second, name));
        assert_eq!(get(&first, name), get(&third, name));
    }
    assert_eq!(get(&second, "b/key"), get(&third, "b/key"));
    assert!(first.get("b/key").is_none());
    let key = base64::engine::general_purpose::STANDARD.decode(get(&third, "a/key")).unwrap();
    assert_eq!(key.len(), 128);
    assert!(key.iter().collect::<BTreeSet<_>>().len() > 30, "it is random");
    assert!(get(&third, "a/hex").len() == 32 && get(&third, "a/hex").bytes().all(|byte| byte.is_ascii_hexdigit()));
    let text = get(&third, "b/key");
    assert!(text.len() == 1376 && text.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    assert_eq!(text.bytes().collect::<BTreeSet<_>>().len(), 62, "every letter comes up");
    assert_eq!(more["b/key"].placeholder().len(), 1376);
    assert_eq!(some["a/key"].placeholder().len(), get(&third, "a/key").len());
    assert_eq!(some["a/hex"].placeholder().len(), 32);
    assert!(!format!("{third:?}").contains(text));
}

#[test]
fn several_at_once_make_one() {
    let documents = Documents::in_memory();
    let made: BTreeSet<String> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..8)
            .map(|_| {
                scope.spawn(|| {
                    let wanted = wanted(&[("a/key", 32, SecretForm::Text)]);
                    get(&Secrets::open_or_create(&documents, &wanted, BTreeMap::new()).unwrap(), "a/key").to_owned()
                })
            })
            .collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    assert_eq!(made.len(), 1);
}

#[test]
fn a_damaged_file_is_reported_without_what_is_in_it_and_never_replaced() {
    let documents = Documents::in_memory();
    for text in ["{\"version\":1,\"secrets\":\"hush\"}", "{\"version\":1,\"secr", "{\"version\":2,\"secrets\":{}}"] {
        documents.put("secrets.json", text).unwrap();
        let error = Secrets::open_or_create(&documents, &wanted(&[("a/b", 32, SecretForm::Hex)]), BTreeMap::new())
            .expect_err("it is damaged");
        assert!(matches!(error, PkiError::SecretsFile { .. }), "{error:?}");
        assert!(!format!("{error:?} {error}").contains("hush") && !error.hint().is_empty());
        assert_eq!(documents.text("secrets.json").unwrap().unwrap(), text);
    }
}
