#!/bin/bash
# Certificates from before and after a backup are revoked, and later the CA's key is replaced.

usual_sshd hub1
new_keys early late kept unknown
sign() { muster ca sign lab "$1.pub" --user "$1" --account root >"$1-cert.pub"; }
verify() { at hub1 'cd /etc/trust; openssl verify -crl_check -CRLfile crl.pem -CAfile ca.pem' <"$1/cert.pem"; }
muster ca create lab
sign early
sign kept
muster ca issue lab --user early --out issued
describe 'groups:' "  gate: { hosts: [hub1], ${SSH_CERTIFICATES% \}}, trust: { ca: lab, type: trust, path: /etc/trust } } }"
muster up --yes
muster operator add staff --role operate
muster state backup monday
sign late
sign unknown
log_in late root hub1
muster ca revoke lab early late

new_computer
refused 'removed since the backup: staff' muster state restore monday
muster state restore monday --yes
muster up --yes
expect 'early .*revoked' muster ca show lab
refused revoked verify issued
refused denied log_in early root hub1
refused denied log_in late root hub1
log_in kept root hub1

log_in unknown root hub1
refused 'rotate lab --replace' muster access end unknown --yes --json
refused denied log_in unknown root hub1
new_computer
muster state restore monday --yes
muster up --yes
refused denied log_in unknown root hub1
refused 'access allow' sign unknown
muster access allow unknown
sign unknown
log_in unknown root hub1

muster ca rotate lab --overlap 0s
muster ca rotate lab --replace --yes
refused denied log_in kept root hub1
new_computer
expect 'rotate lab --replace' muster state restore monday --yes
muster up --yes || :
refused denied log_in kept root hub1
muster ca rotate lab --replace --yes
muster up --yes
sign kept
log_in kept root hub1
muster down --yes
