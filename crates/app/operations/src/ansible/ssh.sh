#!/bin/sh
# Stands in for ssh during a playbook. It starts rsync on nodes through their agents, and leaves all else to the real ssh.
PATH=${PATH#*"$MUSTER_PLAY/bin:"}

# Returns unless rsync wants to reach a node.
run_on_node() {
    user=root port=22
    while getopts :i:l:o:p:F:S:46CTq option; do
        case $option:${OPTARG-} in
            l:*) user=$OPTARG ;;
            p:* | o:Port=*) port=${OPTARG#Port=} ;;
            \?:*) return ;;
        esac
    done
    shift $((OPTIND - 1))
    case "$*" in *rsync*' --server '*) ;; *) return ;; esac

    while read -r address own_port node <&3; do
        [ "$address $own_port" = "$1 $port" ] || continue
        shift
        # The output is a socket that does not block.
        python3 -c 'import os; os.set_blocking(1, True)'
        # shellcheck disable=SC2093 # The search ends here.
        exec "$MUSTER_PLAY/muster" exec "$node" --user "$user" -- sh -c "cd 2>/dev/null; $*"
    done 3<"$MUSTER_PLAY/addresses"
}

run_on_node "$@"
exec ssh "$@"
