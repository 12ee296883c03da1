# Prints what a new port filter would mean for the machine. It follows the functions for hosts, and `can_filter`.
set +e
can_filter || echo cannot_filter
sshd_ports | sed 's/^/sshd /'
for table in tcp tcp6 udp udp6; do
    [ -e /proc/net/$table ] || continue
    # The states of a listening and of an unconnected socket, without those on loopback.
    grep -E '^ *[0-9]+: [0-9A-F:]+ [0:]+ (0A|07) ' /proc/net/$table | while read -r _ address _; do
        case $address in ??????7F:* | 0000000000000000FFFF0000??????7F:* | 00000000000000000000000001000000:*) continue ;; esac
        echo "listens $((0x${address#*:}))"
    done
done
exit 0
