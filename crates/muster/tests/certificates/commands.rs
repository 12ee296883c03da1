//! `muster ca` without nodes, checked with OpenSSL and `ssh-keygen`.

use muster_testkit::guide;

use crate::Lab;

#[test]
fn the_commands_of_the_guide_work() {
    muster_testkit::require_nodes();
    guide::run(&Lab::new().sandbox, include_str!("../../../../docs/guides/certificates.md"));
}

#[test]
fn openssl_accepts_what_is_issued_and_refuses_what_is_revoked() {
    Lab::new().run(
        r#"for key in p256 rsa; do
          muster ca create $key --key $key --organization 'Büro  Nord'
          muster ca issue $key --host WWW.lab.example.,10.0.0.7 --host '*.apps.lab.example' --out www --force
          muster ca issue $key --user 'Zoë Doe' --email zoe@lab.example --out zoe --force
          muster ca export $key --out trust
          says OK strictly -CApath trust -purpose sslserver -verify_hostname a.apps.lab.example www/cert.pem
          says OK strictly -CApath trust -verify_ip 10.0.0.7 www/cert.pem
          says OK strictly -CApath trust -purpose sslclient zoe/cert.pem
          fails 2 purpose strictly -CApath trust -purpose sslserver zoe/cert.pem
          test -e "trust/$(openssl x509 -in www/ca.pem -noout -subject_hash_old).signing_policy"
          test "$(stat -c %a www/key.pem)" = 600
          test "$(openssl pkey -in www/key.pem -pubout)" = "$(openssl x509 -in www/cert.pem -noout -pubkey)"
          fails 1 'not valid for' muster ca verify $key www/cert.pem --host other.example

          muster ca revoke $key 'zoë doe' --reason key-compromise
          muster ca crl $key > crl.pem
          fails 2 revoked strictly -CAfile zoe/ca.pem -CRLfile crl.pem zoe/cert.pem
          fails 1 revoked muster ca verify $key zoe/cert.pem
          says OK strictly -CAfile www/ca.pem -CRLfile crl.pem www/cert.pem
          # An expired list would lock everybody out.
          test "$(openssl crl -in crl.pem -noout -nextupdate | cut -d= -f2)" = "$(openssl x509 -in www/ca.pem -noout -enddate | cut -d= -f2)"
          muster ca revoke $key "$(openssl x509 -in www/cert.pem -noout -serial | cut -d= -f2)"
          muster ca export $key --out trust
          fails 2 revoked strictly -CApath trust www/cert.pem
        done
        fails 1 'not issued by' muster ca verify p256 www/cert.pem"#,
    );
}

#[test]
fn mistakes_change_nothing() {
    Lab::new().run(
        r"fails 1 'muster ca create lab' muster ca show lab
        muster ca create lab
        muster ca issue lab --user alice --out alice
        before=$(muster ca show lab; cat alice/*)
        fails 1 exists muster ca create lab
        fails 64 --force muster ca issue lab --user bob --out alice
        fails 64 Apple muster ca issue lab --host a.example --lifetime 826d --out new
        fails 64 90d muster ca issue lab --host a.example --lifetime 90 --out new
        fails 64 'without a scheme' muster ca issue lab --host https://a.example --out new
        fails 64 --user muster ca issue lab --out new
        fails 64 'no certificate' muster ca revoke lab alice bob
        fails 64 'name of a CA' muster ca rm lab/issued --yes
        fails 64 --yes muster ca rm lab
        echo pässword > password
        fails 64 ASCII muster ca issue lab --user bob --p12 --password-file password --out new
        fails 65 'private key' muster ca sign lab alice/key.pem --user bob
        mkdir trust; echo other > trust/lab.pem
        fails 1 'does not belong' muster ca export lab --out trust
        test ! -e new
        [[ $(ls trust) == lab.pem && $before == $(muster ca show lab; cat alice/*) ]]",
    );
}

#[test]
fn requests_and_keys_of_ssh_are_signed() {
    Lab::new().run(
        r"muster ca create lab
        muster ca export lab --out trust
        request() { openssl req -new -nodes -keyout key.pem -subj /CN=old.example -out request -newkey $*; }
        request rsa:2048 -addext subjectAltName=DNS:a.example,IP:10.0.0.1 -addext basicConstraints=CA:TRUE
        fails 64 --yes muster ca sign lab request
        muster ca sign lab request --yes > a.pem
        says OK strictly -CApath trust -verify_hostname a.example -verify_ip 10.0.0.1 a.pem
        says CA:FALSE openssl x509 -in a.pem -noout -text
        request ec -pkeyopt ec_paramgen_curve:P-384 -outform DER
        muster ca sign lab request --user bob > bob.pem
        says OK strictly -CApath trust -purpose sslclient bob.pem
        request rsa:1024
        fails 65 bits muster ca sign lab request --user bob

        for type in ed25519 ecdsa rsa; do
          ssh-keygen -q -t $type -N '' -f $type
          muster ca sign lab $type.pub --user $type --account root,web > $type-cert.pub
          says 'user certificate*root*web*permit-pty' ssh-keygen -L -f $type-cert.pub
          says 'is valid' muster ca verify lab $type-cert.pub
        done
        says ok ssh-keygen -Q -f trust/lab.krl rsa-cert.pub
        muster ca revoke lab rsa
        muster ca export lab --out trust
        fails 1 REVOKED ssh-keygen -Q -f trust/lab.krl rsa-cert.pub
        says ok ssh-keygen -Q -f trust/lab.krl ecdsa-cert.pub",
    );
}

#[test]
fn pkcs12_is_written_with_aes_or_for_apple() {
    Lab::new().run(
        r"muster ca create lab
        muster ca issue lab --user alice --p12 --out new
        says AES-256 openssl pkcs12 -in new/cert.p12 -passin file:new/p12-password.txt -info -noout
        grep -qxE '[A-Za-z0-9]{20,}' new/p12-password.txt
        printf 'two words\r\n' > password
        muster ca issue lab --user alice --p12 --legacy --password-file password --out old
        says 'sha1*TripleDES' openssl pkcs12 -in old/cert.p12 -passin 'pass:two words' -info -noout",
    );
}

#[test]
fn both_keys_are_trusted_during_a_rotation() {
    Lab::new().run(
        r"muster ca create lab --lifetime 30d
        says 'ends with its CA' muster ca issue lab --user before --out before
        muster ca rotate lab
        muster ca issue lab --user during --out during
        says OK openssl verify -CAfile before/ca.pem during/cert.pem
        fails 1 'signs only from' muster ca rotate lab --finish --yes
        says 'No key was added' muster ca rotate lab --overlap 0s
        muster ca issue lab --user after --out after
        fails 2 issuer openssl verify -CAfile before/ca.pem after/cert.pem
        muster ca revoke lab during
        muster ca export lab --out trust
        strictly -CApath trust before/cert.pem after/cert.pem
        strictly -CAfile during/ca.pem -CRLfile trust/lab.crl before/cert.pem after/cert.pem
        fails 2 revoked strictly -CApath trust during/cert.pem
        fails 64 before muster ca rotate lab --finish
        muster ca rotate lab --finish --yes
        muster ca export lab --out trust
        fails 2 issuer strictly -CApath trust before/cert.pem
        fails 1 retired muster ca verify lab before/cert.pem
        strictly -CApath trust after/cert.pem",
    );
}

#[test]
fn commands_at_the_same_time_lose_nothing() {
    let lab = Lab::new();
    lab.run(
        r#"for n in 1 2 3 4; do (muster ca create lab && touch created-$n) & done; wait
        test "$(ls created-* | wc -l)" = 1
        for n in 1 2 3 4 5 6; do (muster ca issue lab --user user-$n --out $n && muster ca revoke lab user-$n) & done
        for n in 1 2 3; do muster ca issue lab --user same --out same & done
        muster ca rotate lab --overlap 0s & wait
        muster ca export lab --out trust
        for n in 1 2 3 4 5 6; do fails 2 revoked strictly -CApath trust $n/cert.pem; done
        test "$(openssl pkey -in same/key.pem -pubout)" = "$(openssl x509 -in same/cert.pem -noout -pubkey)""#,
    );
    assert_eq!(lab.sandbox.muster(&["ca", "ls", "--json"]).success().json()["authorities"][0]["revoked"], 6);
}

#[test]
fn a_backup_restores_a_ca_and_undoes_no_revocation() {
    Lab::new().run(
        r"muster ca create lab
        for name in alice bob; do muster ca issue lab --user $name --out $name; done
        says 'CAs (lab)' muster state backup old
        muster ca revoke lab alice
        muster state backup new
        muster state restore old
        fails 1 revoked muster ca verify lab alice/cert.pem

        muster ca rm lab --yes
        muster state restore old --ca lab
        muster ca revoke lab bob
        muster state restore new
        muster ca export lab --out trust
        for name in alice bob; do fails 2 revoked strictly -CApath trust $name/cert.pem; done

        muster ca rm lab --yes
        muster ca create lab
        says 'was not restored' muster state restore new
        fails 64 'no certificate' muster ca show lab alice",
    );
}

#[test]
fn a_certificate_that_is_newer_than_the_backup_is_revoked_by_its_file() {
    Lab::new().run(
        r"for name in lab other; do muster ca create $name; done
        muster state backup old
        muster ca issue lab --user alice --out alice
        muster ca rm lab --yes
        muster state restore old --ca lab
        fails 64 'give its file' muster ca revoke lab alice
        fails 65 'has issued' muster ca revoke other alice/cert.pem
        fails 65 'has issued' muster ca revoke lab alice/ca.pem
        for attempt in 1 2; do says 'alice*revoked' muster ca revoke lab alice/cert.pem; done
        muster ca export lab --out trust
        fails 2 revoked strictly -CApath trust alice/cert.pem",
    );
}

#[test]
fn a_file_that_keeps_an_earlier_key_is_named() {
    Lab::new().run(
        r"muster ca create lab
        for attempt in 1 2; do [[ $(muster ca issue lab --user alice --p12 --out out --force 2>&1) != *'not replaced'* ]] || exit 1; done
        says 'cert.p12 was not replaced' muster ca issue lab --user bob --out out --force",
    );
}

#[test]
fn all_documents_follow_their_schemas() {
    let lab = Lab::new();
    let lines = [
        "create lab",
        "issue lab --host a.example --out a",
        "verify lab a/cert.pem",
        "export lab --out trust",
        "revoke lab a.example",
        "rotate lab",
        "show lab",
        "crl lab",
        "ls",
        "rm lab --yes",
    ];
    for line in lines {
        let words: Vec<&str> = ["ca"].into_iter().chain(line.split(' ')).chain(["--json"]).collect();
        assert_eq!(lab.sandbox.muster(&words).success().json()["version"], 1);
    }
}
