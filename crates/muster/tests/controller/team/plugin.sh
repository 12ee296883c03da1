#!/bin/sh
# A plug-in without machines, which needs the password from the file beside it.
cd "${0%/*}" || exit
request=$(cat)
case "${STRICT_PASSWORD:+set} $request" in set*of-the-operator*) touch leaked ;; esac
if [ "$1" = describe ]; then
    echo "{\"protocol\": 1, \"visible_within_s\": 0, \"works_from_any_machine\": $(cat portable 2>/dev/null || echo false)}"
elif echo "$request ${STRICT_PASSWORD:-}" | grep -qFf password; then
    echo '{"account": "test", "machines": []}'
else
    echo '{"error": {"message": "wrong password", "unchanged": true}}'
fi
