#!/bin/bash
# The host has a CA and revoked keys of its own, before, while and after Muster's CA is trusted.

new_keys company bob lost later alice
ssh-keygen -qs company -I bob -n root bob.pub
at hub1 'cat >/etc/ssh/company.pub' <company.pub
at hub1 'cat >/etc/ssh/revoked' <lost.pub
cat lost.pub later.pub | at hub1 'cat >>/etc/ssh/authorized'
usual_sshd hub1 'TrustedUserCAKeys /etc/ssh/company.pub' 'RevokedKeys /etc/ssh/revoked'
muster ca create lab
muster ca sign lab alice.pub --user alice --account root >alice-cert.pub

describe 'groups:' "  gate: { hosts: [hub1], $SSH_CERTIFICATES }"
muster up --yes
for key in alice bob later; do log_in $key root hub1; done
refused denied log_in lost root hub1

# The other format of that file.
at hub1 'cd /etc/ssh; cat revoked - >keys; ssh-keygen -qkf list keys; mv list revoked' <later.pub
eventually denied log_in later root hub1
refused denied log_in lost root hub1
log_in alice root hub1
muster plan --detailed-exitcode

describe 'groups: { gate: { hosts: [hub1] } }'
muster up --yes
eventually admitted log_in bob root hub1
for key in alice lost later; do refused denied log_in $key root hub1; done
muster down --yes
