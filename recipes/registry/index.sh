#!/bin/bash
# Saves, loads and verifies the index of the registry: its tags, and which manifests and layers each repository has.
# An image is listed only after its blobs are stored, so blobs that are copied after the index are complete.
#   save      writes it to $MUSTER_BACKUP_FOLDER, as lines of PATH:DIGEST
#   load      replaces the repositories by those of the index
#   verify    checks the blobs below $MUSTER_RESTORED against it
set -euo pipefail
export LC_ALL=C
store=/var/lib/docker-registry/docker/registry/v2
index=${MUSTER_BACKUP_FOLDER-}/index

fail() { echo "$*" >&2; exit 1; }

# links PATTERN: a file that is being written is empty, and one that is being deleted may vanish.
links() {
  local errors
  {
    errors=$(find . -name _uploads -prune -o -type f -path "$1" -exec grep --with-filename -xE '[a-z0-9]+:[0-9a-f]+' {} + 2>&1 >&3) || true
  } 3>&1
  if grep -vE '^$|No such file or directory$' <<<"$errors" >&2; then exit 1; fi
}

save() {
  # The cleanup deletes blobs.
  [ ! -e /run/registry-cleanup.env ] || fail "the cleanup of the registry is running; give it another time than the backup"
  : > "$index"
  [ -d $store/repositories ] || return 0
  cd $store/repositories
  # In the opposite order of a push. Tags are read twice, since a push empties the file of its tag for a moment.
  {
    links '*/_manifests/tags/*/link'
    links '*/_manifests/tags/*/current/link'
    links '*/_manifests/revisions/*/link'
    links '*/_layers/*/link'
  } | awk -F : '
    { digest[$1] = $2 ":" $3 }
    END {
      for (path in digest) {
        manifest = path
        sub(/\/_manifests\/tags\/.*/, "/_manifests/revisions/" digest[path] "/link", manifest)
        sub(/:/, "/", manifest)
        # The image of a tag may have been deleted meanwhile.
        if (manifest in digest) print path ":" digest[path]
      }
    }' | sort > "$index"
}

load() {
  [ -f "$index" ] || fail "the backup has no index"
  runuser -u docker-registry -- mkdir -p $store
  cd $store
  rm -rf repositories.new
  mkdir repositories.new
  sed 's,/link:.*,,' "$index" | (cd repositories.new && xargs -r -d '\n' mkdir -p)
  awk -F : '{ file = "repositories.new/" $1; printf "%s:%s", $2, $3 > file; close(file) }' "$index"
  chown -R docker-registry: repositories.new
  chmod -R u=rwX,go=rX repositories.new
  systemctl stop docker-registry
  rm -rf repositories
  mv repositories.new repositories
  sync -f repositories
  systemctl start docker-registry
}

blob_of() { echo "${1%%:*}/${1:7:2}/${1#*:}/data"; }

verify() {
  local path digest part repository
  local -A is_listed=()
  [ -f "$index" ] || fail "the backup has no index"
  [ -s "$index" ] || return 0
  cd "$MUSTER_RESTORED$store/blobs"
  # After a cleanup, there may be none.
  if [ -n "$(find sha256 -type f -name data -print -quit)" ]; then
    find sha256 -type f -name data | awk -F / '{ print $3 "  " $0 }' | sha256sum --check --quiet >&2 || fail "a blob does not match its digest"
  fi

  # The cleanup leaves the entries of layers that it has deleted, so only those of a manifest must exist.
  while IFS=: read -r path digest; do is_listed[${path%%/_layers/*} $digest]=yes; done < <(grep -F /_layers/ "$index")
  while IFS=: read -r path digest; do
    repository=${path%%/_manifests/*}
    [ -f "$(blob_of "$digest")" ] || fail "the manifest $digest of ${repository#./} is missing"
    while read -r part; do
      [ -z "${is_listed[$repository $part]-}" ] || [ -f "$(blob_of "$part")" ] || fail "the layer $part of ${repository#./} is missing"
    done < <(grep -oE 'sha256:[0-9a-f]{64}' "$(blob_of "$digest")")
  done < <(grep -F /_manifests/revisions/ "$index")
}

case ${1-} in
  save | load | verify) : "${MUSTER_BACKUP_FOLDER:?}"; "$1" ;;
  *) sed -n 's/^#   //p' "$0" >&2; exit 64 ;;
esac
