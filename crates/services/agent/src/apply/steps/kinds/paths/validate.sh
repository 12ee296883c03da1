# Runs $MUSTER_VALIDATOR while the file $0 appears at $MUSTER_FILE, which only that command sees.
set -eu
copy=$0
exec >&2 </dev/null
# shellcheck disable=SC2016
set -- timeout -s KILL 60 sh -ec 'eval "$MUSTER_VALIDATOR"'

if unshare -m --propagation slave mount -n --bind "$copy" "${MUSTER_FILE:?}" 2>/dev/null; then
    # shellcheck disable=SC2016
    unshare -m --propagation slave sh -ec 'chown --reference="$MUSTER_FILE" "$0"; mount -n --bind "$0" "$MUSTER_FILE"; exec "$@"' "$copy" "$@"
    exit
fi
case ${MUSTER_VALIDATOR:?} in
*MUSTER_FILE*) MUSTER_FILE=$copy "$@" ;;
*) echo "the node cannot mount the new file at its path, so the command has to read \$MUSTER_FILE"; exit 1 ;;
esac
