#!/bin/bash
# Installs, upgrades and uninstalls the releases of /etc/kubernetes/charts with Helm, if that list has changed.
set -euo pipefail
cd /etc/kubernetes
[ -e charts.pending ] || exit 0
exec 9< charts.pending
flock 9
folder=$(sed -n 's/^folder=//p' settings) helm_version='' warning=/run/muster/warnings/kubernetes-charts
export KUBECONFIG=/etc/kubernetes/admin.conf HOME=/root

fail() {
  mkdir -p "${warning%/*}"
  printf '%s\n' "$1" "correct \`charts\`, and run \`muster up\` again" > $warning
  echo "$1"
  exit 1
}

download_helm() (
  archive=helm-v$helm_version-linux-$(dpkg --print-architecture).tar.gz
  work=$(mktemp -d) && cd "$work" && trap 'rm -rf "$work"' EXIT &&
    curl -fsSL --retry 3 --remote-name-all "https://get.helm.sh/$archive" "https://get.helm.sh/$archive.sha256sum" &&
    sha256sum --check --quiet "$archive.sha256sum" && tar --strip-components 1 --no-same-owner -xf "$archive" && mv helm "$1"
)

# $1: the name of the release, for messages.
run_helm() {
  local program=$folder/helm output
  if [ -z "$folder" ]; then
    program=/usr/local/lib/kubernetes/helm-$helm_version
    [ -x "$program" ] || download_helm "$program" || fail "cannot download Helm $helm_version"
  fi
  [ -x "$program" ] || fail "$program is missing"
  output=$("$program" "${@:2}" --wait --timeout 4m 2>&1) || fail "chart $1: $(tail -n 2 <<<"$output" | paste -sd ' ')"
}

# Sets secret, status and digest to those of the last revision of the release $1 in the namespace $2. Only releases that were
# installed here have a digest.
find_release() {
  local list
  list=$(kubectl --namespace "$2" get secrets --selector "owner=helm,name=$1" \
    --output 'jsonpath={range .items[*]}{.metadata.labels.version} {.metadata.name} {.metadata.labels.status} {.metadata.labels.muster}{"\n"}{end}')
  read -r _ secret status digest <<<"$(sort -n <<<"$list" | tail -n 1)"
  [ -z "$secret" ] || [ -n "$digest" ] || fail "the release $1 in the namespace $2 was not installed from the cluster file"
}

# NAME NAMESPACE CHART REPOSITORY VERSION VALUES
install() {
  local wanted
  wanted=$(printf '%s\n' "$@" | sha256sum | cut -c-32)
  find_release "$1" "$2"
  [ "$status $digest" != "deployed $wanted" ] || return 0
  # Helm refuses to continue after a run that was interrupted.
  [[ $status != pending-* ]] || kubectl --namespace "$2" delete secret "$secret" >/dev/null
  run_helm "$1" upgrade "$1" "$3" --install --namespace "$2" --create-namespace --repo "$4" --version "$5" \
    --labels "muster=$wanted" --reset-values --values - <<<"$6"
}

uninstall() {
  find_release "$1" "$2"
  [ -z "$secret" ] || run_helm "$1" uninstall "$1" --namespace "$2"
}

# shellcheck source=/dev/null
. ./charts
rm -f charts.pending $warning
