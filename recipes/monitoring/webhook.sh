#!/bin/bash
# Passes one HTTP request for the path /N on to the Nth webhook, and answers with its status.
# Alertmanager before 0.26 would show the URL in its API and its log.
set -u
shopt -s nocasematch

read -r _ path _
length=0
while read -r header && [ "${header%$'\r'}" ]; do
    if [[ $header =~ ^content-length:\ *([0-9]+) ]]; then length=${BASH_REMATCH[1]}; fi
done

status=404
if [[ $path =~ ^/[0-9]+$ ]]; then
    status=$(head --bytes="$length" | curl --config <(sed -n "${path#/}p" /etc/prometheus/webhooks) \
        --silent --show-error --globoff --location --max-time 60 --header 'Content-Type: application/json' --header Expect: \
        --user-agent Alertmanager --data-binary @- --output /dev/null --write-out '%{http_code}') || status=502
fi
printf 'HTTP/1.1 %s Relayed\r\nContent-Length: 0\r\nConnection: close\r\n\r\n' "$status"
