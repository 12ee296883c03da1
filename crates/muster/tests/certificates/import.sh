#!/bin/bash
# Imports CAs with each usual algorithm, and an intermediate one. `ca verify` must judge as OpenSSL does.

P256='ec -pkeyopt ec_paramgen_curve:P-256'
# shellcheck disable=SC2048,SC2086
new() { openssl req -x509 -nodes -keyout "$1.key" -out "$1.pem" -subj "/CN=$1" -days 900 -newkey ${*:2} 2>/dev/null; }
leaf() { new "$1" "$P256 -CA $2.pem -CAkey $2.key -addext basicConstraints=CA:FALSE" "${@:3}"; }

list() { # CA [REVOKED...]
    mkdir -p demoCA
    : >demoCA/index.txt
    echo $((10 + $#)) >demoCA/crlnumber
    for name in "${@:2}"; do openssl ca -config ca.cnf -cert "$1.pem" -keyfile "$1.key" -revoke "$name.pem"; done
    openssl ca -config ca.cnf -cert "$1.pem" -keyfile "$1.key" -gencrl -crldays 900 -md sha512 -out "$1.crl"
}

both_say() { # valid|invalid CA FILE
    local ours=valid theirs=valid
    muster ca export "$2" --out trust
    muster ca verify "$2" "$3" || ours=invalid
    openssl verify -crl_check_all -no-CAfile -no-CAstore -CApath trust "$3" || theirs=invalid
    [ "$ours $theirs" = "$1 $1" ] || { echo "$3 of $2: Muster says $ours, and OpenSSL $theirs" >&2; return 1; }
}

# All have one subject, and are exported into one folder.
number=0
while IFS=, read -r key signature; do
    ca=ca$((++number))
    new $ca "$key" "$signature" -subj /CN=Default
    leaf good $ca "$signature"
    leaf gone $ca "$signature"
    list $ca gone
    muster ca import $ca --cert $ca.pem --key $ca.key --crl $ca.crl
    both_say valid $ca good.pem
    both_say invalid $ca gone.pem
    # shellcheck disable=SC2086
    openssl req -new -key $ca.key -subj /CN=eva $signature -out request
    muster ca sign $ca request --user eva >signed.pem
    both_say valid $ca signed.pem
done <<END
$P256,-sha512
ec -pkeyopt ec_paramgen_curve:P-384,-sha256
ec -pkeyopt ec_paramgen_curve:P-521,-sha512
ed25519,
rsa:2048,-sha1
rsa:2048,-sha384 -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest
END

new root "$P256"
new below "$P256 -CA root.pem -CAkey root.key -addext nameConstraints=critical,permitted;DNS:lab.example"
leaf inside below -addext subjectAltName=DNS:www.lab.example
leaf outside below -addext subjectAltName=DNS:www.other.example
list root
list below
cat below.pem root.pem >chain.pem
cat below.crl root.crl >lists.pem
echo 'of the key' >password
openssl ec -in below.key -aes256 -passout file:password -out encrypted.key
grep -q Proc-Type encrypted.key
says warning muster ca import below --cert below.pem --key encrypted.key --password-file password
muster ca import below --cert chain.pem --crl lists.pem
both_say valid below inside.pem
both_say invalid below outside.pem

sleep 1
list root below
muster ca import below --crl root.crl
both_say invalid below inside.pem
