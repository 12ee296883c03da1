#!/bin/bash
# Functions for the scripts that test certificates.

# fails CODE PATTERN COMMAND...: requires that exit code, and the pattern in the output.
fails() {
  local code=0 printed
  printed=$("${@:3}" 2>&1) || code=$?
  [[ $code == "$1" && $printed == *$2* ]] || { echo "${*:3}: expected $1 and '$2', got $code: $printed" >&2; return 1; }
}
says() { fails 0 "$@"; }
strictly() { openssl verify -x509_strict -crl_check "$@"; }
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
