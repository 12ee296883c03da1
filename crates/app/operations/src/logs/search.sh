# Prints the newest entries of a journal as JSON, the newest first.
#
#   search.sh own LINES SINCE FILTER...      the node's own journal
#   search.sh follow LINES SINCE FILTER...   the same, then `end`, then each new entry
#   search.sh NAMES LINES SINCE FILTER...    copies of the recipe `logs`, as in `,web-1,web-2`; each after `node NAME`
set -eu
source=$1 lines=$2 since=$3
shift 3
set -- --quiet --no-pager --all --output=json \
    --output-fields=MESSAGE,PRIORITY,SYSLOG_IDENTIFIER,_COMM,_PID,_SYSTEMD_UNIT,UNIT "$@"

search() {
    # Only with `--reverse` does `--lines` count the matches of `--grep`. No match is an error for journalctl.
    { errors=$(journalctl "$@" --reverse --lines="$lines" ${since:+"--since=$since"} 2>&1 >&3) && return; } 3>&1
    case $errors in
        '' | *'No data available'*) ;;
        *) echo "$errors" >&2; exit 1 ;;
    esac
}

case $source in
    ,*)
        for name in $(echo "$source" | tr , ' '); do
            echo "node $name"
            search "$@" --directory="/var/log/muster-logs/$name"
        done
        exit ;;
esac

if [ ! -d /run/systemd/journal ]; then
    echo 'it has no journal, since it does not run systemd' >&2
    exit 1
fi
cursor=$(journalctl --quiet --lines=1 --output=export --output-fields=PRIORITY | sed -n 's/^__CURSOR=//p')
search "$@"
if [ "$source" = follow ]; then
    echo end
    exec journalctl "$@" --follow --no-tail ${cursor:+"--cursor=$cursor"}
fi
