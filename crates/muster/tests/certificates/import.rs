//! Imports CAs that OpenSSL has made.

use muster_testkit::scenarios;

use crate::Lab;

const SETTINGS: &str = "[ca]
default_ca = own
[own]
database = demoCA/index.txt
new_certs_dir = demoCA/newcerts
serial = demoCA/serial
crlnumber = demoCA/crlnumber
certificate = demoCA/cacert.pem
private_key = demoCA/private/cakey.pem
default_md = sha256
default_days = 30
policy = any
[any]
commonName = supplied
";

scenarios! {
    "import.scenarios.md":
    an_intermediate_ca_sends_its_chain,
}

#[test]
fn a_ca_of_openssl_keeps_its_certificates_and_revocations() {
    let lab = Lab::new();
    lab.sandbox.write("ca.cnf", SETTINGS);
    lab.run(
        r#"mkdir -p demoCA/{private,newcerts}; touch demoCA/index.txt; echo 7F > demoCA/serial; echo 1000 > demoCA/crlnumber
        echo 'sécret word' > password
        openssl req -x509 -newkey rsa:2048 -passout file:password -keyout demoCA/private/cakey.pem -out demoCA/cacert.pem -days 900 \
          -subj '/DC=org/DC=example/C=HU/CN=Old  Grid CA/emailAddress=ca@example.org' -addext keyUsage=critical,keyCertSign,cRLSign
        own() { openssl ca -config ca.cnf -batch -passin file:password "$@"; }
        for name in alice bob carol; do
          openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $name.key -subj /CN=$name | own -in /dev/stdin -out $name.pem
        done
        own -revoke bob.pem -crl_reason keyCompromise
        rm demoCA/newcerts/81.pem
        printf 'V\t490101000000Z\t\t90\tunknown\t%s\n' '/CN=j\xC3\xB6rg' >> demoCA/index.txt
        fails 64 --password-file muster ca import old .
        echo wrong > wrong
        fails 65 password muster ca import old . --password-file wrong
        fails 65 'does not belong' muster ca import old . --key alice.key
        says '3 valid, 1 revoked' muster ca import old . --password-file password
        fails 64 'has this key' muster ca import again demoCA --password-file password

        muster ca issue old --host new.example.org --out new
        says 'revoked*90' muster ca revoke old carol jörg
        muster ca export old --out trust
        says OK strictly -CApath trust new/cert.pem
        says OK openssl verify -crl_check -CApath trust alice.pem
        for name in bob carol; do fails 2 revoked openssl verify -crl_check -CApath trust $name.pem; done
        says 'Key Compromise' openssl crl -in trust/old.crl -noout -text
        says 'is valid' muster ca verify old alice.pem"#,
    );
}

#[test]
fn verify_agrees_with_openssl_on_algorithms_and_chains() {
    let lab = Lab::new();
    lab.sandbox.write("ca.cnf", SETTINGS);
    lab.run(&muster_testkit::guide::scripts(&["certificates/import"]));
}
