# Fails if the machine is known to lack CAP_NET_ADMIN or nftables.
can_filter() {
    capabilities=$(sed -n 's/^CapEff:[[:space:]]*//p' /proc/self/status)
    [ $((0x$capabilities >> 12 & 1)) = 1 ] || return 1
    [ ! -d /sys/module/nf_tables ] || return 0
    set -- "/lib/modules/$(uname -r)"
    [ ! -e "$1/modules.dep" ] || grep -qs '/nf_tables\.ko' "$1/modules.dep" "$1/modules.builtin"
}
