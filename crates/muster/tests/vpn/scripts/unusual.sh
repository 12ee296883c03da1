#!/bin/bash
# Comments of keys that mislead, a name with a capital, and restores at bad moments.
# shellcheck disable=SC2016,SC2154 # A hash has dollar signs, and the test sets `sites`.

usual_sshd hub1
ssh-keygen -qt ed25519 -N '' -C root@laptop -f bob
new_keys dave
muster ca create lab
describe 'groups:' '  gate:' '    hosts: [hub1]' '    files: { /etc/web/htpasswd: "erin:$apr1$salt$hash\n" }' \
    "    cloud_init: { users: [{ name: bob, ssh_authorized_keys: ['$(cat bob.pub)', '$(cat dave.pub)'] }, { name: dave }] }"

# `ssh` tries such a key without saying which it is.
rm "$sites/key"
ssh-keygen -qt rsa -m PEM -N '' -C alice@laptop -f "$sites/key"
own=$(ssh-keygen -lf "$sites/key.pub" | cut -d ' ' -f 2)
cat "$sites/key.pub" bob.pub dave.pub | at hub1 'cat >/etc/ssh/authorized'
rm "$sites/key.pub"
muster up --yes
refused 'Muster logs in' muster access end alice --yes
muster access end alice --except "$own" --yes
log_in "$sites/key" root hub1

expiry_of() { at hub1 "grep ^$1: /etc/shadow | cut -d : -f 8"; }
expect 'dave@laptop names somebody else' muster access end Bob --yes --json
expect '^3$' expiry_of bob
log_in bob root hub1
muster access end bob --key "$(ssh-keygen -lf bob.pub | cut -d ' ' -f 2)" --yes
refused denied log_in bob root hub1
log_in dave root hub1
at hub1 'cat >>/etc/ssh/authorized' <bob.pub
muster access end bob --except "$(ssh-keygen -lf bob.pub | cut -d ' ' -f 2)" --yes
log_in bob root hub1
muster access end erin --except account --yes
at hub1 'test ! -s /etc/web/htpasswd'

muster state backup monday
muster access allow bob
muster access end dave --yes
new_computer
ip link set hub1-eth0 down
muster state restore monday
ip link set hub1-eth0 up
eventually admitted log_in bob root hub1
muster up --yes 2>messages
expect 'dave gets no access' cat messages
expect 'bob was allowed again' cat messages
expect '^3$' expiry_of bob
expect 'rotate lab --replace' muster access show carol --json
muster access allow dave
expect '^$' expiry_of dave
muster down --yes
