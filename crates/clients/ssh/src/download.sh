# Prints http://$server/$sha, with any client that the host has. A minimal Debian has only bash.
content() (
    # Limits the file to about `size`, in blocks of 512 bytes.
    ulimit -c 0; ulimit -f $((size / 512 + 1))
    unset http_proxy HTTP_PROXY all_proxy ALL_PROXY
    if command -v curl >/dev/null 2>&1; then
        curl -q -fsSg --connect-timeout 3 --speed-time 15 --speed-limit 50000 "http://$server/$sha"
    elif command -v wget >/dev/null 2>&1; then
        wget -q -Y off -t 1 -T 5 -O - "http://$server/$sha"
    else
        timeout 30 bash -c 'exec <>"/dev/tcp/$0/$1" && printf "GET /%s HTTP/1.0\r\n\r\n" "$2" >&0 &&
            while read -r line && [ ${#line} -gt 1 ]; do :; done && exec cat' "$ip" "$port" "$sha"
    fi
)
