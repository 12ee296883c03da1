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
    openssl verify -crl_check_all -no-CAfile -no-CAstore -CApath trust -untrusted "$3" "$3" || theirs=invalid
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
    openssl x509 -in good.pem -outform der | LC_ALL=C sed s/good/evil/ | openssl x509 -inform der -out edited.pem
    both_say invalid $ca edited.pem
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
rsa:2048,-sha256 -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max
rsa:2049,-sha512 -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:0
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
muster ca import below --cert below.pem --key encrypted.key --password-file password --yes
muster ca import below --cert chain.pem --crl lists.pem
both_say valid below inside.pem
both_say invalid below outside.pem
leaf dotted.name below
both_say invalid below dotted.name.pem
fails 64 'name constraints' muster ca issue below --host web-1 --out refused
leaf www.lab.example below -addext extendedKeyUsage=clientAuth
fails 1 'for servers' muster ca verify below www.lab.example.pem --host www.lab.example

printf '%s\n' '[limited]' basicConstraints=CA:TRUE 'nameConstraints=critical,permitted;dirName:lab' '[lab]' O=Lab >limited.cnf
new limited "$P256 -config limited.cnf -extensions limited"
list limited
muster ca import limited --cert limited.pem --key limited.key --crl limited.crl
for verdict in valid/O=Lab valid/O=LAB invalid/O=Laboratory invalid/C=DE/O=Lab; do
    leaf member limited -subj "/${verdict#*/}/CN=eva"
    both_say "${verdict%%/*}" limited member.pem
done

# An older certificate does not replace the current one.
openssl req -new -key below.key -subj /CN=below -addext basicConstraints=CA:TRUE |
    openssl x509 -req -copy_extensions copy -CA root.pem -CAkey root.key -days -1 -out expired.pem
fails 64 'does not renew' muster ca import below --cert expired.pem
cat chain.pem expired.pem >both.pem
muster ca import below --cert both.pem
both_say valid below inside.pem

sleep 1
list root below
muster ca import below --crl root.crl
both_say invalid below inside.pem

# The folder's own list counts beside that of the root, and its index only for its own key.
new top "$P256"
new middle "$P256 -CA top.pem -CAkey top.key"
leaf eve middle
leaf kept middle
list top
list middle eve
mkdir folder
cat middle.pem top.pem >folder/ca.crt
cp middle.crl folder/crl.pem
muster ca import middle folder --key middle.key --crl top.crl
both_say invalid middle eve.pem
cp middle.pem demoCA/cacert.pem
fails 65 'belongs to another CA' muster ca import top demoCA --cert top.pem --key top.key

# An export leaves a newer list of the root, which reaches the intermediate CA when Muster has both.
leaf direct top
list top direct
muster ca import top --cert top.pem --key top.key --crl top.crl
cat middle.pem >>kept.pem
both_say valid top kept.pem
muster ca export middle --out trust
fails 2 revoked strictly -CApath trust direct.pem
muster ca revoke top middle.pem
both_say invalid top kept.pem
both_say invalid middle kept.pem

new twin "$P256 -CA top.pem -CAkey top.key -subj /CN=top"
list top twin
cat top.pem >>twin.pem
says 'has revoked a CA' muster ca import twin --cert twin.pem --key twin.key --crl top.crl --yes
