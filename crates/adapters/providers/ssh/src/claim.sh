# Claims a host for a cluster, looks at the claim, and gives the host back.
home=/var/lib/muster-host
claim_file=$home/claim.json

# Prints the agent's state, the address of the cluster's controller, and the claim.
look() {
    ensure_init
    if agent_runs; then echo runs; elif [ -x "$program" ] && [ -e "$data/bootstrap.json" ]; then echo stands; else echo none; fi
    if [ -s "$home/controller" ]; then echo "controller $(head -n 1 "$home/controller")"; fi
    if [ -e "$claim_file" ]; then cat "$claim_file"; fi
}

# TOKEN: whether the claim has this token, which is given as JSON.
is_claimed_by() {
    grep -qsF "\"token\":$1" "$claim_file"
}

# Prints the packages and users of the host.
inventory() {
    awk '/^Package:/ { name = $2 } /^Status:.* installed$/ { print "package", name }' /var/lib/dpkg/status 2>/dev/null
    [ -e /var/lib/dpkg/status ] || rpm --query --all --queryformat 'package %{NAME}\n' 2>/dev/null
    sed 's/:.*//; s/^/user /' /etc/passwd
}

# CLAIM TOKEN SPARE BOOTSTRAP REMOVAL CONTROLLER: takes the host if it has neither a claim nor an agent, or if it is claimed with the token
# SPARE. A link is made or fails, whoever else tries at the same time. `cat` writes the files, because shells do not name the
# cause of a failure.
take() {
    lock_host
    if [ ! -e "$claim_file" ] && [ "$(look)" != none ]; then return 0; fi
    umask 077
    mkdir -p "$home" || return 1
    if ! printf '%s\n' "$1" | cat >"$claim_file.$$"; then rm -f "$claim_file.$$"; rmdir "$home" 2>/dev/null; return 1; fi
    flush "$claim_file.$$"
    if is_claimed_by "$3"; then mv -f "$claim_file.$$" "$claim_file"; else ln "$claim_file.$$" "$claim_file"; fi
    rm -f "$claim_file.$$"
    [ -e "$claim_file" ] || return 1
    is_claimed_by "$2" || return 0
    printf '%s\n' "$5" | cat >"$home/remove" || return 1
    [ -z "$6" ] || printf '%s\n' "$6" | cat >"$home/controller" || return 1
    flush "$home/remove" "$home"
    [ -n "$4" ] || return 0
    [ -s "$home/inventory" ] || inventory >"$home/inventory" || return 1
    mkdir -p "$data" && printf '%s\n' "$4" | cat >"$data/bootstrap.json" || return 1
    flush "$home/inventory" "$data/bootstrap.json"
}

# OUTPUT: takes over what the removal of this host's former node has printed. What that node added is still the cluster's.
inherit() {
    umask 077
    [ -s "$home/inventory" ] || return 0
    before=$(printf '%s\n' "$1" | awk 'NR == FNR { added[$0]; next } !($0 in added)' - "$home/inventory") || return 1
    printf '%s\n' "$before" | cat >"$home/inventory" || return 1
    records=$(printf '%s\n' "$1" | sed -n 's/^handover //p')
    [ -z "$records" ] || printf '%s\n' "$records" | cat >"$home/handover.json" || return 1
    flush "$home/inventory" "$home/handover.json"
}

# Whether a configuration has been applied, or an earlier one has left something.
# The migrations of `restore-host` read `made` and `files`.
has_changes() {
    [ -d "$home/changes" ] || [ -e "$home/made" ] || [ -n "$(ls -A "$home/files" 2>/dev/null)" ] ||
        [ -e "$data/certificates.json" ] || grep -qs '"effect":' "$data/apply/removed.json" ||
        grep -qsE 'runcmd|bootcmd|users|groups|passw|reload|upgrade' "$data/apply/journal"
}

# SHARED: undoes the changes of the node's configuration, and prints what remains. Returns 75 if the program is missing or too
# old for that, and 76 if there are shared files and SHARED is `undecided`.
undo_changes() {
    if [ -e "$home/restored" ]; then cat "$home/restored"; return; fi
    has_changes || return 0
    if ! "$program" restore-host --help >/dev/null 2>&1; then
        echo "restoring the host needs the program muster with that command as $program" >&2
        return 75
    fi
    # A file server that is gone blocks for ever.
    if command -v timeout >/dev/null 2>&1; then limit='timeout -s KILL 900'; else limit=; fi
    restored=$($limit "$program" restore-host "$1" 9<&- && of_recipes) || return
    printf '%s\n' "$restored" 2>/dev/null >"$home/restored"
    flush "$home/restored"
    printf '%s\n' "$restored"
}

keep_changes() {
    if has_changes; then echo 'remains the files, mounts and account settings of the cluster, as requested'; fi
}

# Prints the data of recipes that remains. The owner has stored a search for each entry as `data/RECIPE/NAME`.
of_data() {
    if command -v timeout >/dev/null 2>&1; then limit='timeout -s KILL 60'; else limit=; fi
    for search in "$home"/data/*/*; do
        [ -f "$search" ] || continue
        found=$(PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin $limit sh "$search" 2>/dev/null </dev/null 9<&- |
            awk 'NF && ++count <= 10 { printf "%s%s", (count > 1 ? ", " : ""), $0 } END { if (count > 10) printf ", and more" }')
        [ -z "$found" ] || printf 'remains the data \140%s\140: %s\n' "${search#"$home"/data/}" "$found"
    done
}

# Removes the claim, and prints what else was added since it was made.
release() {
    added=$(cat "$home/remains" 2>/dev/null; firewall_undo; of_data; [ -s "$home/inventory" ] && inventory | grep -vxFf "$home/inventory")
    rm -rf "$home/files" "$home/made" "$home/changes" && rm -f "$home/restored" && rm -rf "$home" && echo "$added"
}

# ADDRESS MOVED REMOVAL: gives the agent its address, and updates the removal script. After a move, the owner sends the settings
# of the gossip again, which contain the address.
assign_address() {
    lock_host
    umask 077
    rm -f "$home/restored"
    printf '%s\n' "$3" | cat >"$home/remove.new" && flush "$home/remove.new" && mv -f "$home/remove.new" "$home/remove" || return 1
    if [ "$2" = false ] && [ "$(cat "$data/address" 2>/dev/null)" = "$1" ]; then return; fi
    ensure_init
    if agent_runs; then stop_agent; fi
    if [ "$2" = true ]; then rm -f "$data/gossip.json"; fi
    mkdir -p "$data" && printf '%s\n' "$1" | cat >"$data/address" && flush "$data/address"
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
        flush "$1.new"
        files="$files $1"
        shift 2
    done
    ensure_init
    if agent_runs; then stop_agent || return 1; fi
    for file in $files; do mv -f "$file.new" "$file" || return 1; done
    rm -f "$home/controller"
    flush "$data" "$home"
    if [ -x "$program" ] && [ -e "$data/bootstrap.json" ]; then start_agent; fi
}
