#!/bin/sh
# Installs kubeadm, kubelet and kubectl, and configures containerd. The programs of an existing node are not upgraded.
set -eu
cd /etc/kubernetes
. ./settings
[ ! -e installed ] || exit 0

if [ -n "$folder" ]; then
  for program in kubeadm kubelet kubectl; do
    [ -x "$folder/$program" ] || { echo "$folder/$program is missing" >&2; exit 1; }
    ln -sf "$folder/$program" /usr/local/bin/
  done
  registry=--image-repository=local.invalid
else
  curl -fsSL --retry 3 --create-dirs --output /etc/apt/keyrings/kubernetes.asc "${repository%/}/Release.key"
  echo "deb [signed-by=/etc/apt/keyrings/kubernetes.asc] $repository /" > /etc/apt/sources.list.d/kubernetes.list
  # shellcheck source=/dev/null
  . /usr/local/lib/kubernetes/host.sh
  packages_refresh || true
  packages_install kubeadm kubelet kubectl
  apt-mark hold kubeadm kubelet kubectl
  registry=
fi
images=$(kubeadm config images list --kubernetes-version "$(kubeadm version --output short)" $registry)

# A node that shares a kernel may have no cgroup controllers. Its pods then run without limits.
if [ -e /sys/fs/cgroup/cgroup.controllers ] && ! grep -qw memory /sys/fs/cgroup/cgroup.controllers; then
  has_limits=false
  echo --cgroup-driver=cgroupfs --cgroups-per-qos=false --enforce-node-allocatable= > kubelet-options
  echo NumCPU,Swap,SystemVerification > ignored-checks
else
  has_limits=true
  echo --cgroup-driver=systemd > kubelet-options
  echo NumCPU,Swap > ignored-checks
fi
cat > /etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "$(echo "$images" | grep /pause:)"
  restrict_oom_score_adj = $(systemd-detect-virt --quiet --container && echo true || echo false)
  disable_cgroup = $($has_limits && echo false || echo true)
  cni.bin_dir = "/usr/lib/cni"
  registry.config_path = "/etc/docker/certs.d"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
  runtime_type = "io.containerd.runc.v2"
  options.SystemdCgroup = $has_limits
END
systemctl restart containerd
[ -z "$folder" ] || /usr/local/lib/kubernetes/images $images
systemctl daemon-reload
systemctl enable --quiet kubelet
touch installed
