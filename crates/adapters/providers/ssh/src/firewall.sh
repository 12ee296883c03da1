# Adds and removes the cluster's rules in firewalld or ufw. A rule is `SOURCE PROTOCOL PORT`. Each one that is added is first
# recorded as `KIND ZONE RULE`, and only those are ever removed. KIND is `ufw`, or `runtime` or `permanent` for firewalld.
# The port 0 stands for all.
firewall_record=/var/lib/muster-host/firewall

in_sbin() { PATH=$PATH:/usr/sbin:/sbin LC_ALL=C "$@" 9<&-; }

# Asked only once, since each call of firewall-cmd takes up to a second.
firewalld_ask() { firewalld_runs=$(in_sbin firewall-cmd --state >/dev/null 2>&1 && echo yes) || true; }

# ADDRESS: prints `KIND ZONE` for each list of the active firewall that can decide on traffic to this address. In firewalld, a
# zone with sources comes before that of the interface.
firewall_lists() {
    if [ -n "$firewalld_runs" ]; then
        device=$(in_sbin ip -o address show to "$1" | awk '{ print $2; exit }')
        zone=$(in_sbin firewall-cmd --get-zone-of-interface="$device" 2>/dev/null) ||
            zone=$(in_sbin firewall-cmd --get-default-zone) || return
        active=$(in_sbin firewall-cmd --get-active-zones) || return
        printf '%s\n' "$active" | awk -v own="$zone" '
            function lists(zone) { print "runtime", zone; print "permanent", zone }
            BEGIN { lists(own) }
            /^[^ ]/ { zone = $1 }
            $1 == "sources:" && zone != own { lists(zone) }'
    elif in_sbin ufw status 2>/dev/null | grep -qx 'Status: active'; then
        echo 'ufw -'
    fi
}

# KIND ARGUMENT...: the permanent settings can also be changed while firewalld does not run.
firewalld_call() {
    if [ "$1" = runtime ]; then
        shift; in_sbin firewall-cmd "$@"
    elif [ -n "$firewalld_runs" ]; then
        shift; in_sbin firewall-cmd --permanent "$@"
    else
        shift; in_sbin firewall-offline-cmd "$@"
    fi
}

# KIND ZONE [ACTION COMMENT]: prints the rules that have the form of ours. ufw has only one rule for the same traffic, which a new
# one would replace: its action and comment must match these patterns, by default those of all rules that admit it.
firewall_list() {
    if [ "$1" = ufw ]; then
        listed=$(in_sbin ufw show added) || return
        traffic='from ([^ ]*) to any port ([0-9]*) proto ([a-z]*)'
        printf '%s\n' "$listed" | sed -En "s/ port 1:65535 / port 0 /; s/^ufw (${3:-allow|limit})( log| log-all)? $traffic${4:-( comment .*)?}\$/\\3 \\5 \\4/p"
    elif [ "$1" = permanent ] || [ -n "$firewalld_runs" ]; then
        listed=$(firewalld_call "$1" --zone="$2" --list-rich-rules) || return
        printf '%s\n' "$listed" |
            sed -n 's/port="1-65535"/port="0"/; s/^rule family="[^"]*" source address="\([^"]*\)" port port="\([0-9]*\)" protocol="\([a-z]*\)" accept$/\1 \3 \2/p'
    fi
}

# add|remove KIND ZONE, with rules as input. firewalld is not reloaded, which would drop the runtime rules of others.
firewall_edit() (
    verb=$1 kind=$2 zone=$3
    set --
    while read -r from protocol port; do
        [ -n "$port" ] || continue
        case $from in *:*) family=ipv6 ;; *) family=ipv4 ;; esac
        case $kind,$port in ufw,0) port=1:65535 ;; *,0) port=1-65535 ;; esac
        case $kind-$verb in
        ufw-add) in_sbin ufw allow from "$from" to any port "$port" proto "$protocol" comment muster </dev/null || exit ;;
        ufw-remove) in_sbin ufw delete allow from "$from" to any port "$port" proto "$protocol" </dev/null || exit ;;
        *) set -- "$@" "--$verb-rich-rule=rule family=\"$family\" source address=\"$from\" port port=\"$port\" protocol=\"$protocol\" accept" ;;
        esac
    done
    [ $# = 0 ] || firewalld_call "$kind" --zone="$zone" "$@"
) >/dev/null

# has|lacks LINES: passes on the lines of the input that are among these, or that are not.
firewall_filter() {
    LINES_WANTED=$2 awk -v has="$([ "$1" = has ] && echo 1)" '
        BEGIN { count = split(ENVIRON["LINES_WANTED"], lines, "\n"); for (i = 1; i <= count; i++) known[lines[i]] }
        NF && ($0 in known) == (has == 1)'
}

# ADDRESS: prints `own RULE` for our rules. For an active firewall also `program NAME`, `present RULE` for each rule that is in force
# and permanent, and `denied RULE` for those that would replace a rule with the opposite effect.
firewall_show() {
    if [ -e $firewall_record ]; then cut -d ' ' -f 3- $firewall_record | sed 's/^/own /'; fi
    firewalld_ask
    lists=$(firewall_lists "$1") || return
    # shellcheck disable=SC2086
    set -- $lists
    case ${1:-} in
    '') return 0 ;;
    ufw) echo 'program ufw'; firewall_list ufw - 'deny|reject' | sed 's/^/denied /' ;;
    *) echo 'program firewalld' ;;
    esac
    present=$(firewall_list "$1" "$2") || return
    while shift 2; [ $# != 0 ]; do
        next=$(firewall_list "$1" "$2") || return
        present=$(printf '%s\n' "$present" | firewall_filter has "$next")
    done
    printf '%s\n' "$present" | sed 's/^/present /'
}

# ADDRESS RULES
firewall_add() {
    firewalld_ask
    lists=$(firewall_lists "$1") || return
    printf '%s\n' "$lists" | while read -r kind zone; do
        [ -n "$kind" ] || continue
        present=$(firewall_list "$kind" "$zone" '[a-z]+' </dev/null) || exit
        new=$(printf '%s\n' "$2" | firewall_filter lacks "$present")
        [ -n "$new" ] || continue
        printf '%s\n' "$new" | sed "s/^/$kind $zone /" | cat >>$firewall_record || exit
        flush $firewall_record
        printf '%s\n' "$new" | firewall_edit add "$kind" "$zone" || exit
    done
}

# RULES: removes those of them that are recorded.
firewall_remove() {
    [ -s $firewall_record ] || return 0
    firewalld_ask
    cut -d ' ' -f 1,2 $firewall_record | sort -u | while read -r kind zone; do
        case $kind in ufw) tool=ufw ;; *) tool=firewall-cmd ;; esac
        ours=$(sed -n "s/^$kind $zone //p" $firewall_record | sort -u | firewall_filter has "$1")
        # The rules have gone with a program that was removed.
        if [ -n "$ours" ] && in_sbin sh -c "command -v $tool" >/dev/null; then
            present=$(firewall_list "$kind" "$zone" allow " comment 'muster'" </dev/null) || exit
            printf '%s\n' "$ours" | firewall_filter has "$present" | firewall_edit remove "$kind" "$zone" || exit
        fi
        firewall_filter lacks "$(printf '%s\n' "$ours" | sed "s/^/$kind $zone /")" <$firewall_record >$firewall_record.new &&
            flush $firewall_record.new && mv $firewall_record.new $firewall_record || exit
    done
}

# Removes all our rules, and names those that remain.
firewall_undo() {
    [ -s $firewall_record ] || return 0
    firewall_remove "$(cut -d ' ' -f 3- $firewall_record)" 2>/dev/null ||
        awk '{ print "remains the firewall rule for " $4 " port " $5 " from " $3 }' $firewall_record | sort -u
}
