# Claims a host for a cluster, looks at the claim, and gives the host back.
home=/var/lib/muster-host
claim_file=$home/claim.json

# Prints the agent's state and the claim.
look() {
    ensure_init
    if agent_runs; then echo runs; elif [ -x "$program" ] && [ -e "$data/bootstrap.json" ]; then echo stands; else echo none; fi
    if [ -e "$claim_file" ]; then cat "$claim_file"; fi
}

# TOKEN: whether the claim has this token, which is given as JSON.
is_claimed_by() {
    grep -qsF "\"token\":$1" "$claim_file"
}

# Prints the packages and users of the host.
inventory() {
    awk '/^Package:/ { name = $2 } /^Status:.* installed$/ { print "package", name }' /var/lib/dpkg/status 2>/dev/null
    sed 's/:.*//; s/^/user /' /etc/passwd
}

# CLAIM TOKEN SPARE BOOTSTRAP REMOVAL: takes the host if it has neither a claim nor an agent, or if it is claimed with the token
# SPARE. A link is made or fails, whoever else tries at the same time. `cat` writes the files, because shells do not name the
# cause of a failure.
take() {
    lock_host
    if [ ! -e "$claim_file" ] && [ "$(look)" != none ]; then return 0; fi
    umask 077
    mkdir -p "$home" || return 1
    if ! printf '%s\n' "$1" | cat >"$claim_file.$$"; then rm -f "$claim_file.$$"; rmdir "$home" 2>/dev/null; return 1; fi
    if is_claimed_by "$3"; then mv -f "$claim_file.$$" "$claim_file"; else ln "$claim_file.$$" "$claim_file"; fi
    rm -f "$claim_file.$$"
    [ -e "$claim_file" ] || return 1
    is_claimed_by "$2" || return 0
    printf '%s\n' "$5" | cat >"$home/remove" || return 1
    [ -n "$4" ] || return 0
    [ -s "$home/inventory" ] || inventory >"$home/inventory" || return 1
    mkdir -p "$home/files" "$data" && printf '%s\n' "$4" | cat >"$data/bootstrap.json"
}

# FOLDER: copies the backups below it to their places. Minimal systems have no `find`.
restore_folder() {
    for backup in "$1"/* "$1"/.[!.]* "$1"/..?*; do
        file=${backup#"$home/files"}
        if [ -d "$backup" ]; then
            mkdir -p "$file" && restore_folder "$backup" || return 1
        elif [ -e "$backup" ]; then
            cp -p "$backup" "$file.muster-old" && mv -f "$file.muster-old" "$file" ||
                { rm -f "$file.muster-old"; cp -p "$backup" "$file"; } || return 1
            restorecon "$file" 2>/dev/null || :
        fi
    done
}

# Removes the files that the node's configuration has made, and brings back those that it has overwritten.
restore_files() {
    if [ -f "$home/made" ]; then
        while IFS= read -r file; do [ -d "$file" ] || rm -f "$file" || return 1; done <"$home/made"
    fi
    restore_folder "$home/files" || return 1
    if [ -d /run/systemd/system ]; then systemctl daemon-reload || :; fi
}

# Removes the claim, and prints the packages and users that were added since it was made.
release() {
    added=$([ -s "$home/inventory" ] && inventory | grep -vxFf "$home/inventory")
    rm -rf "$home/files" "$home/made" && rm -rf "$home" && echo "$added"
}

# TOKEN FILE TEXT [FILE TEXT]...: replaces files while the agent is stopped, if the claim has this token. All are written
# before the first is replaced, so that a full disk changes nothing.
hand_over() {
    lock_host
    is_claimed_by "$1" || { echo "its claim has changed meanwhile" >&2; return 1; }
    shift
    files=
    while [ $# -gt 0 ]; do
        (umask 077; mkdir -p "${1%/*}" && printf '%s' "$2" | cat >"$1.new") || return 1
        sync "$1.new" 2>/dev/null
        files="$files $1"
        shift 2
    done
    ensure_init
    if agent_runs; then stop_agent || return 1; fi
    for file in $files; do mv -f "$file.new" "$file" || return 1; done
    sync "$data" "$home" 2>/dev/null
    if [ -x "$program" ] && [ -e "$data/bootstrap.json" ]; then start_agent; fi
}
