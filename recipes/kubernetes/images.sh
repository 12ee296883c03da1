#!/bin/bash
# Builds the named images, and local.invalid/busybox:1, from the folder of programs and from this node's files.
set -euo pipefail
. /etc/kubernetes/settings
work=$(mktemp -d -p /var/lib/containerd)
trap 'rm -rf "$work"' EXIT
cd "$work"

# Copies files with their shared libraries into the image, under the same paths. `ldd` omits the loader for programs that need
# only that, but names it for /bin/true.
add() {
  { printf '%s\n' "$@"; ldd /bin/true "$@" 2>/dev/null | grep -oP '\s\K/\S+' || true; } | sort -u | xargs cp --parents --dereference -t root
}

# Adds a program of the folder.
add_program() {
  add "$folder/$1"
  ln -s "$folder/$1" root/bin/
}

# Imports the folder `root` as the image $1, with the entry point $2 in JSON.
import() {
  tar -C root -cf layer.tar .
  cat > config.json <<END
{ "architecture": "$(dpkg --print-architecture)", "os": "linux",
  "config": { "Entrypoint": $2, "Env": ["PATH=/usr/sbin:/usr/bin:/bin"] },
  "rootfs": { "type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -c-64)"] } }
END
  echo "[{ \"Config\": \"config.json\", \"RepoTags\": [\"$1\"], \"Layers\": [\"layer.tar\"] }]" > manifest.json
  tar -c manifest.json config.json layer.tar | ctr --namespace k8s.io images import -
}

for image in "$@" local.invalid/busybox:1; do
  name=${image##*/} name=${name%%:*}
  rm -rf root
  mkdir -p root/bin root/tmp
  case $name in
    etcd) ;;
    pause)
      add /usr/bin/catatonit
      import "$image" '["catatonit", "-P"]' ;;
    busybox)
      add /bin/busybox
      for tool in $(busybox --list | grep -vx busybox); do ln -s busybox "root/bin/$tool"; done
      import "$image" '[]' ;;
    kube-proxy)
      add_program kube-proxy
      add /usr/sbin/xtables-nft-multi /usr/lib/*/xtables/*.so
      for tool in ip{,6}tables{,-save,-restore}; do ln -s xtables-nft-multi "root/usr/sbin/$tool"; done
      mkdir -p root/usr/local && ln -s /bin root/usr/local/bin
      import "$image" '[]' ;;
    coredns)
      add_program coredns
      import "$image" '["coredns"]' ;;
    *)
      $is_control || continue
      add_program "$name"
      import "$image" '[]' ;;
  esac
done
