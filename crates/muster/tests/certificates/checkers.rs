//! Gives certificates to other programs on this machine: linters, key stores, a browser, Globus and easy-rsa.

use muster_testkit::{PATIENCE, figure, free_port, python, wait_for};

use crate::Lab;

/// A host and a person for each type of key; `gone` is revoked.
const ISSUE: &str = r"for key in p256 rsa; do
  muster ca create $key --key $key
  muster ca issue $key --host www.lab.example,127.0.0.1 --p12 --out $key/www
  muster ca issue $key --user alice --email alice@lab.example --p12 --legacy --out $key/alice
  muster ca issue $key --user gone --out $key/gone
  muster ca revoke $key gone --reason key-compromise
  muster ca export $key --out $key/trust
done";

fn issued() -> Lab {
    let lab = Lab::new();
    lab.run(ISSUE);
    lab
}

#[test]
#[ignore = "soak ca"]
fn pkilint_finds_nothing() {
    let python = python(env!("CARGO_TARGET_TMPDIR"), "pkilint-1", &["pkilint==0.13.3"]);
    let script = r#"lint() { "$python" -m pkilint.bin.$1 lint -s WARNING "${@:2}"; }
    for key in p256 rsa; do
      for file in www/ca.pem www/cert.pem alice/cert.pem gone/cert.pem; do lint lint_pkix_cert $key/$file; done
      lint lint_pkix_signer_signee_cert_chain $key/www/ca.pem $key/www/cert.pem
      lint lint_crl -t CRL -p PKIX $key/trust/$key.crl
    done"#;
    issued().run(&format!("python={}\n{script}", python.display()));
    figure("findings-of-pkilint", 0);
}

#[test]
#[ignore = "soak ca"]
fn nss_and_java_read_the_files() {
    issued().run(
        r#"for key in p256 rsa; do
          cd $key; mkdir db; certutil -N -d db --empty-password
          certutil -A -d db -n ca -t CT,, -i www/ca.pem
          for name in www alice; do
            pk12util -d db -i $name/cert.p12 -w $name/p12-password.txt
            says PrivateKeyEntry keytool -list -keystore $name/cert.p12 -storepass:file $name/p12-password.txt
          done
          says 'is valid' certutil -V -e -d db -n 'O='$key', CN=www.lab.example' -u V
          certutil -A -d db -n gone -t ,, -i gone/cert.pem
          says 'is valid' certutil -V -e -d db -n gone -u C
          openssl crl -in trust/$key.crl -outform DER -out crl.der
          crlutil -I -d db -i crl.der
          fails 255 revoked certutil -V -e -d db -n gone -u C
          says 'is valid' certutil -V -e -d db -n 'O='$key', CN=alice' -u C
          says "$(openssl x509 -in gone/cert.pem -noout -serial | cut -d= -f2 | tr A-F a-f)" \
            sh -c "keytool -printcrl -file crl.der | tr -d ' :'"
          cd ..
        done"#,
    );
}

#[test]
#[ignore = "soak ca"]
fn chromium_trusts_a_server_once_it_has_the_ca() {
    let (lab, port) = (issued(), free_port());
    let server = lab.start_script(&format!(
        "exec openssl s_server -www -accept 127.0.0.1:{port} -cert p256/www/cert.pem -key p256/www/key.pem"
    ));
    wait_for("the server", PATIENCE, || std::net::TcpStream::connect(("127.0.0.1", port)).ok());
    lab.run(&format!(
        r"page() {{
          chromium --headless --no-sandbox --disable-gpu --no-proxy-server --disable-background-networking --user-data-dir=$(mktemp -dp .) \
            --host-resolver-rules='MAP www.lab.example 127.0.0.1, MAP * ~NOTFOUND' --dump-dom https://www.lab.example:{port}/
        }}
        says ERR_CERT_AUTHORITY_INVALID page
        for db in ~/.pki/nssdb ~/.local/share/pki/nssdb; do mkdir -p $db; certutil -A -d sql:$db -n lab -t C,, -i p256/www/ca.pem; done
        says 'Ciphers supported' page"
    ));
    server.kill();
}

#[test]
#[ignore = "soak ca"]
fn globus_makes_a_proxy_unless_the_certificate_is_revoked() {
    issued().run(
        r"proxy() { grid-proxy-init -debug -verify -certdir rsa/trust -cert rsa/$1/cert.pem -key rsa/$1/key.pem -out proxy; }
        says 'Proxy Verify OK' proxy alice
        fails 1 revoked proxy gone",
    );
}

#[test]
#[ignore = "soak ca"]
fn a_ca_of_easy_rsa_is_imported() {
    Lab::new().run(
        r"echo secret > password; cp password again
        for algorithm in rsa ec; do
          easy() { EASYRSA_PKI=$PWD/$algorithm/pki /usr/share/easy-rsa/easyrsa --batch --use-algo=$algorithm --passin=file:$PWD/password $*; }
          mkdir $algorithm
          easy init-pki
          easy --passout=file:$PWD/again --req-cn=$algorithm build-ca
          for name in alice bob; do easy build-client-full $name nopass; cp $algorithm/pki/issued/$name.crt .; done
          easy revoke bob
          easy gen-crl
          says '1 valid, 1 revoked' muster ca import $algorithm $algorithm --password-file password
          muster ca issue $algorithm --host www.lab.example --out www --force
          muster ca export $algorithm --out trust
          openssl verify -crl_check -CAfile $algorithm/pki/ca.crt -CRLfile trust/$algorithm.crl alice.crt www/cert.pem
          fails 2 revoked openssl verify -crl_check -CApath trust bob.crt
        done",
    );
}
