name: kubernetes
description: Kubernetes, set up by kubeadm, with one or several control nodes and any number of workers.

systems:
  debian-12:
  debian-13:
  redhat: { refused: it uses Debian's packages and paths }

vars:
  repository:
    type: text
    default: ""
    pattern: "(https?://[A-Za-z0-9._:/-]+)?"
    help: address of the apt repository of one minor version, from the instructions for installing kubeadm
    irreversible: Kubernetes and etcd may not read what a later version has stored
  folder:
    type: text
    default: ""
    pattern: "(/[A-Za-z0-9._-]+)*"
    help: a folder on the nodes with the programs of Kubernetes, etcd and CoreDNS, used in place of packages and public images
    irreversible: Kubernetes and etcd may not read what a later version has stored
  replicated:
    type: bool
    default: false
    help: "allows several control nodes; set it for all groups, when the cluster is created"
    irreversible: it changes how etcd runs

secrets:
  token: { bytes: 16, as: hex, help: lets workers join }
  etcd_ca: { as: ca, help: "with `folder` or `replicated`, authenticates etcd and the API server to each other" }

data:
  # `kubeadm reset` deletes these, and containerd gets a new configuration.
  membership:
    kind: disposable
    paths: [/etc/kubernetes/pki, /etc/kubernetes/kubelet.conf, /var/lib/kubelet/pods, /var/lib/rancher]
    find: sed -n 's|^root *= *"\(.*\)"|the folder of containerd, \1|p' /etc/containerd/config.toml 2>/dev/null | grep -v ' /var/lib/containerd$' || true
packages: [containerd, containernetworking-plugins, iptables, conntrack, kmod, busybox, catatonit]
internal_ports: [8472, 10250]
without_login:
  - { port: 8472, what: "the network of the pods, by VXLAN", forgeable: true }
  - { port: 10256, what: the health of kube-proxy }
disks: [/var/lib/containerd, /var/lib/kubelet]
files:
  /etc/kubernetes/settings: { template: settings.j2 }
  /etc/kubernetes/peers: { template: peers.j2 }
  /usr/local/lib/kubernetes/host.sh: { source: built-in/host.sh }
  /usr/local/lib/kubernetes/install: { source: install.sh, mode: "0755" }
  /usr/local/lib/kubernetes/images: { source: images.sh, mode: "0755" }
  /usr/local/lib/kubernetes/network: { source: network.sh, mode: "0755" }
  /usr/local/lib/kubernetes/stop: { source: stop.sh, mode: "0755" }
  /usr/local/lib/kubernetes/kubelet: { source: kubelet.sh, mode: "0755" }
  /etc/systemd/system/kubernetes-network.service: { source: network.service }
  /etc/systemd/system/kubelet.service: { source: kubelet.service }
  /etc/systemd/system/kubelet.service.d/10-kubeadm.conf: { source: kubeadm.conf }
features:
  api_proxy:
    when: replicated
    packages: [haproxy]
    files:
      /etc/kubernetes/api-proxy.cfg: { template: api-proxy.cfg.j2 }
      /etc/systemd/system/kubernetes-api-proxy.service: { source: api-proxy.service }
starts: "{{ (['haproxy'] if vars.replicated else []) + ['kubelet'] }}"
units:
  containerd:
  kubernetes-network: { files: [/etc/kubernetes/peers, /usr/local/lib/kubernetes/network] }
reload:
  - { name: kubernetes-install, files: [/etc/kubernetes/settings], command: /usr/local/lib/kubernetes/install }
  - name: kubernetes-api-proxy
    files: [/etc/kubernetes/api-proxy.cfg, /etc/systemd/system/kubernetes-api-proxy.service]
    command: systemctl daemon-reload && systemctl enable --quiet kubernetes-api-proxy && systemctl reload-or-restart kubernetes-api-proxy

roles:
  control:
    description: runs etcd, the API server, the scheduler and the controllers
    vars:
      backups: { type: number, default: 0, min: 0, help: how many daily backups of etcd each control node keeps }
      helm_version: { type: text, default: 3.19.0, pattern: "[0-9]+[.][0-9]+[.][0-9]+", help: "without `folder`, the version that is downloaded for `charts`" }
      charts:
        type: list
        default: []
        help: releases that Helm installs
        irreversible: a chart may migrate or delete its data
        items:
          type: mapping
          keys:
            name: { type: text, pattern: "[a-z0-9]([a-z0-9-]{0,51}[a-z0-9])?" }
            chart: { type: text, default: "", pattern: "([^-].*)?", help: "its name in `repository`, a URL, or a path on the control nodes" }
            repository: { type: text, default: "" }
            version: { type: text, default: "" }
            namespace: { type: text, default: default, pattern: "[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?" }
            values: { type: mapping, default: {} }
            state: { type: text, default: present, choices: [present, absent] }
    data:
      objects:
        kind: replicated
        paths: /var/lib/etcd
        save: /usr/local/sbin/kubernetes-backup save-folder
        load: /usr/local/sbin/kubernetes-backup load-folder
        verify: /usr/local/sbin/kubernetes-backup verify-folder
        identity: /usr/local/sbin/kubernetes-backup identity
    one_at_a_time: true
    packages: [openssl]
    check: { source: check.sh }
    starts: "{{ ['kubernetes-member'] if vars.replicated else ['kubernetes-etcd'] if vars.folder else [] }}"
    ports: [6443]
    internal_ports: [2379, 2380]
    files:
      /etc/kubernetes/init.yaml: { template: init.yaml.j2, mode: "0600" }
      /usr/local/lib/kubernetes/init: { source: init.sh, mode: "0755" }
      /etc/kubernetes/backup-settings: { template: backup-settings.j2 }
      /etc/systemd/system/kubernetes-restored.service: { source: restored.service }
      /usr/local/lib/kubernetes/backup-etcd: { source: etcd-tool.sh, mode: "0755" }
      /usr/local/sbin/kubernetes-backup: { source: backup.sh, mode: "0755" }
      /usr/local/sbin/kubernetes-renew: { source: renew.sh, mode: "0755" }
      /etc/systemd/system/kubernetes-renew.service: { source: renew.service }
      /etc/systemd/system/kubernetes-renew.timer: { source: renew.timer }
    units:
      kubernetes-renew.timer:
    features:
      own_programs:
        when: folder
        files:
          # The pod that kubeadm defines for etcd needs one version of it. A service runs the version of the folder.
          /etc/systemd/system/kubernetes-etcd.service: { template: etcd.service.j2 }
          /etc/kubernetes/etcd/ca.crt: { template: etcd-ca.crt.j2 }
          /etc/kubernetes/etcd/node.crt: { template: etcd.crt.j2 }
          /etc/kubernetes/etcd/node.key: { template: etcd.key.j2, mode: "0600" }
          /etc/kubernetes/Corefile: { source: Corefile }
      member:
        when: replicated
        files:
          /etc/kubernetes/member/settings: { template: member-settings.j2 }
          /etc/kubernetes/member/etcd.env: { template: member.env.j2 }
          /etc/kubernetes/member/ca.crt: { template: etcd-ca.crt.j2 }
          /etc/kubernetes/member/node.crt: { template: member.crt.j2 }
          /etc/kubernetes/member/node.key: { template: member.key.j2, mode: "0600" }
          /etc/systemd/system/kubernetes-member.service: { source: member.service }
          /usr/local/lib/kubernetes/member-etcd: { source: etcd-tool.sh, mode: "0755" }
          /usr/local/sbin/kubernetes-member: { source: member.sh, mode: "0755" }
      backups:
        when: backups
        files:
          /etc/systemd/system/kubernetes-backup.service: { source: backup.service }
          /etc/systemd/system/kubernetes-backup.timer: { source: backup.timer }
        units:
          kubernetes-backup.timer: { before: systemctl enable --quiet kubernetes-restored }
      charts:
        when: charts
        files:
          /etc/kubernetes/charts: { template: charts.j2, mode: "0600" }
          /usr/local/lib/kubernetes/charts: { source: charts.sh, mode: "0755" }
    reload:
      - name: kubernetes-init
        files: [/etc/kubernetes/init.yaml]
        command: "{{ '/usr/local/sbin/kubernetes-member start' if vars.replicated else '/usr/local/lib/kubernetes/init' }}"
      # Charts need workers, so `cluster_health` installs them.
      - { name: kubernetes-charts, files: [/etc/kubernetes/charts], command: touch /etc/kubernetes/charts.pending }
    hooks:
      leave: { on: control, command: "{% if vars.replicated %}/usr/local/sbin/kubernetes-member remove {{ node.name }}{% endif %}" }
      left:
        on: control
        command: |
          {% if vars.replicated %}
          /usr/local/sbin/kubernetes-member remove {{ node.name }} || exit
          until kubectl --kubeconfig /etc/kubernetes/admin.conf delete node --ignore-not-found {{ node.name }}; do sleep 2; done
          {% endif %}
        timeout: 5m
    publish:
      ca_hash:
        command: openssl x509 -pubkey -noout -in /etc/kubernetes/pki/ca.crt | openssl pkey -pubin -outform der | sha256sum | cut -c-64
    health:
      # With `replicated`, it asks this node's own API server.
      command: >-
        kubectl --kubeconfig /etc/kubernetes/admin.conf wait --for=condition=Ready --timeout=5s node/{{ node.name }}{{
        " --server https://" ~ node.address ~ ":6443" if vars.replicated else "" }}
      timeout: 5m
    cluster_health:
      command: |
        export KUBECONFIG=/etc/kubernetes/admin.conf
        [ ! -e /etc/kubernetes/restored ] || { echo "the restore is not finished; it needs a stop and a start of the cluster"; exit 1; }
        kubectl --namespace kube-system rollout status --timeout=5s deployment/coredns || exit
        ready=$(kubectl get nodes | grep -cw Ready) all={{ (role_nodes("control") + role_nodes("worker")) | length }}
        {% if vars.charts %}
        [ "$ready" != $all ] || /usr/local/lib/kubernetes/charts || exit
        {% endif %}
        echo "$ready of $all Kubernetes nodes"
        test "$ready" = $all
      timeout: 10m

  worker:
    description: runs pods
    needs: [control]
    files:
      /etc/kubernetes/join.yaml: { template: join.yaml.j2, mode: "0600" }
      /usr/local/lib/kubernetes/join: { source: join.sh, mode: "0755" }
    reload:
      - { name: kubernetes-join, files: [/etc/kubernetes/join.yaml], command: /usr/local/lib/kubernetes/join }
    hooks:
      drain:
        on: control
        # Pods of a node that does not answer never report their end.
        command: |
          [ "$MUSTER_REASON" != shutdown ] || exit 0
          export KUBECONFIG=/etc/kubernetes/admin.conf
          found=$(kubectl get node --ignore-not-found {{ node.name }}) || exit
          [ -z "$found" ] ||
            kubectl drain --ignore-daemonsets --delete-emptydir-data --force --skip-wait-for-delete-timeout=60 {{ node.name }}
      resume:
        on: control
        # After a start of the whole cluster, the API server may not answer yet.
        command: until kubectl --kubeconfig /etc/kubernetes/admin.conf uncordon {{ node.name }}; do sleep 2; done
        timeout: 3m
      left: { on: control, command: "kubectl --kubeconfig /etc/kubernetes/admin.conf delete node --ignore-not-found {{ node.name }}" }
    health:
      command: |
        curl -fsS localhost:10248/healthz &&
          kubectl --kubeconfig /etc/kubernetes/kubelet.conf wait --for=condition=Ready --timeout=5s node/{{ node.name }}
      timeout: 5m

test:
  # Needs the folder of programs from docs/guides/kubernetes.md as recipes/kubernetes-programs.
  cluster:
    vars:
      folder: /opt/kubernetes
      replicated: true
      backups: 2
      charts: [{ name: greeting, chart: /opt/charts/greeting, values: { text: hello } }]
    groups:
      control:
        recipe: kubernetes/control
        image: debian-12
        count: 3
        mounts: { /opt/kubernetes: ./recipes/kubernetes-programs }
        files:
          /opt/charts/greeting/Chart.yaml: "{ apiVersion: v2, name: greeting, version: 1.0.0 }"
          /opt/charts/greeting/templates/text.yaml: |
            apiVersion: v1
            kind: ConfigMap
            metadata: { name: greeting }
            data: { text: "{% raw %}{{ .Values.text }}{% endraw %}" }
      worker: { recipe: kubernetes/worker, image: debian-12, count: 1..2, mounts: { /opt/kubernetes: ./recipes/kubernetes-programs } }
  write:
    on: control-1
    command: |
      kubectl apply -f - <<'END'
      apiVersion: apps/v1
      kind: DaemonSet
      metadata: { name: web }
      spec:
        selector: { matchLabels: { app: web } }
        template:
          metadata: { labels: { app: web } }
          spec:
            terminationGracePeriodSeconds: 1
            containers: [{ name: web, image: "local.invalid/busybox:1", command: [httpd, -f, -h, /etc] }]
      ---
      apiVersion: v1
      kind: Service
      metadata: { name: web }
      spec: { selector: { app: web }, ports: [{ port: 80 }] }
      END
  verify:
    - { on: control-1, command: "test $(kubectl get nodes -o name | wc -l) = $(echo $MUSTER_NODES | wc -w)" }
    - { on: "@control", command: "kubectl get configmap greeting --output yaml | grep 'text: hello'" }
    - { on: control-1, command: "test $(/usr/local/lib/kubernetes/member-etcd etcdctl member list | grep -c ', started, .*, false$') = 3" }
    # The pod of each worker answers the control node, and reaches the service by its name.
    - on: control-1
      timeout: 4m
      command: |
        for node in $(printf '%s\n' $MUSTER_NODES | grep worker); do
          set -- $(kubectl get pods -l app=web --field-selector spec.nodeName=$node -o jsonpath='{.items[0].metadata.name} {.items[0].status.podIP}')
          curl -fsS -m 5 $2/hostname | grep -x $1
          kubectl exec $1 -- timeout 5 wget -qO- web.default.svc.cluster.local/hostname | grep web-
        done
  load:
    on: control-1
    command: curl -fsS -m 5 $(kubectl get pods -l app=web --field-selector spec.nodeName=worker-1 -o jsonpath='{.items[0].status.podIP}')/hostname
  edits:
    - vars: { backups: 0 }
      verify: { on: "@control", command: "! systemctl is-active kubernetes-backup.timer" }
    - { vars: { backups: 1 }, refused: all but the newest 1 }
    - vars: { charts: [{ name: greeting, chart: /opt/charts/greeting, namespace: other }] }
      refused: would stay in the namespace default
  # The package's own unit has no work, and the kept data needs the files.
  ignore: [haproxy.service, /etc/kubernetes/charts, /etc/kubernetes/init.yaml, /etc/kubernetes/*/node.key]
  removed: { on: "@control", command: test -d /var/lib/etcd/member }
  foreign_write:
    - { on: control-1, command: "systemd-run /opt/kubernetes/etcd --data-dir /var/lib/etcd" }
    - { on: control-1, command: "/opt/kubernetes/etcdctl put visits 7" }
    - on: worker-1
      command: |
        cat > /tmp/init.yaml <<END
        apiVersion: kubeadm.k8s.io/v1beta4
        kind: InitConfiguration
        localAPIEndpoint: { advertiseAddress: 192.0.2.1 }
        ---
        apiVersion: kubeadm.k8s.io/v1beta4
        kind: ClusterConfiguration
        kubernetesVersion: $(/opt/kubernetes/kubeadm version -o short)
        END
        /opt/kubernetes/kubeadm init phase certs ca --config /tmp/init.yaml
  foreign_verify:
    - { on: control-1, command: "/opt/kubernetes/etcdctl get visits | grep -x 7" }
    - { on: worker-1, command: "test -s /etc/kubernetes/pki/ca.key" }
