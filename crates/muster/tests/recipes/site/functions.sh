#!/bin/bash
# Functions for the other scripts of this folder, which run with `bash -euo pipefail`.

on() { muster exec "$1" --no-stdin -- bash -euo pipefail -c "$2"; }

# expect PATTERN COMMAND...: the command's output must match; its exit code does not matter.
expect() {
    local output
    output=$("${@:2}" 2>&1) || true
    grep -Eq -- "$1" <<<"$output" || { echo "expected '$1' from ${*:2}, but got: $output" >&2; return 1; }
}

# Like `expect`, for up to five minutes, or $PATIENCE seconds.
eventually() {
    local end=$((SECONDS + ${PATIENCE:-300}))
    until expect "$@" 2>/dev/null; do
        [ $SECONDS -lt $end ] || { expect "$@"; return; }
        sleep 2
    done
}

# expect_closed FROM NODE PORT
expect_closed() { expect 'Connection refused' on "$1" "true </dev/tcp/$2/$3"; }

# refused PATTERN COMMAND...: the command must fail with matching output.
refused() {
    local output
    if output=$("${@:2}" 2>&1); then echo "expected a failure of ${*:2}, but got: $output" >&2; return 1; fi
    expect "$1" echo "$output"
}
