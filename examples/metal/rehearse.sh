#!/bin/sh
# Builds the cluster of cluster.yaml on two blank virtual servers, runs a job, and opens a shell beside them.
# When that shell ends, nothing stays but the images. Needs root. Arguments are for rack.py, such as --kvm.
set -eu
here=$(dirname "$(realpath "$0")")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export MUSTER_IMAGES="${MUSTER_IMAGES:-${XDG_STATE_HOME:-$HOME/.local/state}/muster/images}"
export XDG_STATE_HOME="$work/state" BMC_PASSWORD=rack-test

# The rack has no way out, so the packages are downloaded first.
muster image build --file "$here/cluster.yaml"
# shellcheck disable=SC2016 # the inner shell expands them
python3 "$here/rack.py" "$work/rack" --router --machine bios,memory=2048 --machine uefi,memory=2048 "$@" -- sh -c '
    muster up "$0" --yes --profile emulated && muster exec head-1 -- srun hostname
    result=$?
    if [ -t 0 ]; then
        echo "Try \`muster status\`, or \`$1 \$RACK --do cut-power\` and \`restore-power\`. \`exit\` ends the rehearsal."
        "${SHELL:-sh}"
    fi
    exit $result' "$here/cluster.yaml" "$here/rack.py"
