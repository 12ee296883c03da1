name: jupyterhub
description: JupyterHub beside the recipe `slurm`. Notebooks run as jobs, and users sign in by a link that they get over SSH.

systems:
  debian-12:
  debian-13:
  ubuntu-22.04: { refused: JupyterLab needs Python 3.11 }
  ubuntu: { tested: false }
  redhat: { refused: it uses Debian's packages and paths }

let:
  # Hub and notebooks need the same version.
  jupyterhub: jupyterhub==6.1.1

roles:
  hub:
    description: the hub and its proxy, on a node with `slurm/head` or `slurm/login`
    vars:
      host:
        type: text
        default: ""
        pattern: "([A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?)?"
        help: the host name that browsers use; by default the node's address
      port: { type: number, default: 443, min: 1, max: 65535, help: the port for browsers }
      api_port: { type: number, default: 8081, min: 1, max: 65535, help: the port at which notebooks reach the hub }
      ca: { type: text, default: jupyterhub, help: the CA of `muster ca ls` that signs the certificate unless `certificate` is set }
      certificate: { type: text, default: "", pattern: "(/[A-Za-z0-9._-]+)*", help: "the file on the node with your own certificate and its chain, in PEM" }
      certificate_key: { type: text, default: "", pattern: "(/[A-Za-z0-9._-]+)*", help: the file with its key }
      session_hours: { type: number, default: 24, min: 1, max: 8760, help: how long users stay signed in }
      notebook_partitions:
        type: list
        default: []
        items: { type: text, pattern: "[A-Za-z][A-Za-z0-9_-]*" }
        help: the partitions from which users choose; by default notebooks run in Slurm's default one
      max_cpus: { type: number, default: 8, min: 1, help: the most processors that the form offers }
      max_gpus: { type: number, default: 1, min: 0, help: the most GPUs }
      max_hours: { type: number, default: 8, min: 1, help: the longest time }
      wait_minutes: { type: number, default: 30, min: 1, help: how long a notebook may wait for a node }
    let:
      certificate_file: "{{ vars.certificate or '/etc/jupyterhub/tls/cert.pem' }}"
      key_file: "{{ vars.certificate_key or '/etc/jupyterhub/tls/key.pem' }}"
    data:
      # It needs no backup: notebooks are in the homes, and users can sign in again.
      sessions:
        kind: disposable
        paths: /var/lib/jupyterhub
        find: "! systemctl is-active --quiet jupyterhub || echo a running JupyterHub"
    packages: [haproxy, curl]
    # The package's own service, which has no port.
    starts: [haproxy]
    pip:
      /opt/jupyterhub: ["{{ let.jupyterhub }}"]
    cloud_init:
      users: [{ name: jupyterhub-proxy, system: true, shell: /usr/sbin/nologin, homedir: /nonexistent, no_create_home: true }]
    ports: ["{{ vars.port }}"]
    internal_ports: ["{{ vars.api_port }}"]
    certificates: '{{ {} if vars.certificate else {"jupyterhub": {"ca": vars.ca, "path": "/etc/jupyterhub/tls",
      "names": [vars.host or node.address], "reload": "systemctl try-restart --no-block jupyterhub-proxy"} } }}'
    files:
      /etc/jupyterhub/settings.json: { template: conf/settings.json.j2 }
      /etc/jupyterhub/haproxy.cfg: { template: conf/haproxy.cfg.j2 }
      /etc/systemd/system/jupyterhub.service: { source: conf/hub.service }
      /etc/systemd/system/jupyterhub-proxy.service: { template: conf/proxy.service.j2 }
      /usr/local/bin/notebook-link: { source: bin/notebook-link.py, mode: "0755" }
      /usr/local/lib/jupyterhub: { source: hub }
      /usr/local/lib/jupyterhub/host.sh: { source: built-in/host.sh }
      /usr/local/lib/jupyterhub/job.sh: { source: bin/job.sh }
    check: { source: check-hub.sh }
    units:
      jupyterhub: { files: [/etc/jupyterhub/settings.json, /usr/local/lib/jupyterhub] }
      jupyterhub-proxy: { files: [/etc/jupyterhub/haproxy.cfg] }
    health:
      command: |
        curl --fail --silent --show-error --insecure --noproxy '*' --max-time 10 https://127.0.0.1:{{ vars.port }}/hub/health &&
          test -S /run/jupyterhub/links.sock
      timeout: 2m

  compute:
    description: JupyterLab for the jobs, on nodes with `slurm/compute`
    vars:
      libraries: { type: list, items: { type: text }, default: [], help: further packages from PyPI for notebooks }
    pip:
      /opt/jupyterlab: ["{{ let.jupyterhub }}", jupyterlab==4.7.0, "{{ vars.libraries | join('\n') }}"]
    files:
      /usr/local/lib/jupyterlab/launch.py: { source: bin/launch.py }
    check: { source: check-compute.sh }
    health: { command: test -x /opt/jupyterlab/bin/jupyterhub-singleuser }

test:
  cluster:
    vars: { users: [{ name: anna, uid: 2001 }, { name: ben, uid: 2002 }] }
    groups:
      head:
        recipe: [slurm/head, jupyterhub/hub]
        image: debian-12
        certificates:
          own: { ca: jupyterhub, path: /etc/ssl/own, names: [own.test] }
        files:
          # Functions that act as the browser of a user.
          /root/browser.sh: |
            set -e
            get() { curl --fail --silent --show-error --insecure --cookie "/root/$user" --cookie-jar "/root/$user" "$@"; }
            token() { get "$1" | sed -n 's/.*xsrf_token: "\([^"]*\)".*/\1/p'; }
            sign_in() {
              user=$1
              link=$(runuser -u "$user" -- notebook-link)
              hub=${link%/hub/*}
              get --data "_xsrf=$(token "$link")&code=${link#*=}" "$hub/hub/sign-in"
            }
            stop() {
              get --request DELETE "$hub/hub/api/users/$user/server?_xsrf=$(token "$hub/hub/home")"
              while squeue --noheader --user="$user" | grep -q .; do sleep 1; done
            }
            start() {
              get --data "_xsrf=$(token "$hub/hub/home")&$1" "$hub/hub/spawn"
              get "$hub/hub/api/users/$user/server/progress" | grep '"ready": true'
            }
            is_open() { get --location --header 'Sec-Fetch-Mode: navigate' "$hub/user/$user/lab" | grep -c jupyter-config-data; }
      compute: { recipe: [slurm/compute, jupyterhub/compute], image: debian-12, count: 1..2 }
  verify: { on: head-1, timeout: 5m, command: ". /root/browser.sh; sign_in anna; stop; start cpus=1; is_open; stop" }
  work_start: { on: head-1, timeout: 5m, command: ". /root/browser.sh; sign_in ben; stop; start cpus=1" }
  work_verify: { on: head-1, timeout: 2m, command: ". /root/browser.sh; sign_in ben; is_open" }
  edits:
    - name: form and address
      vars:
        { host: head-1, port: 8443, session_hours: 1, notebook_partitions: [debug], max_cpus: 2, max_gpus: 0, max_hours: 3, wait_minutes: 5 }
      verify:
        on: head-1
        command: |
          . /root/browser.sh; sign_in anna
          curl --fail --silent --cacert /etc/jupyterhub/tls/ca.pem https://head-1:8443/hub/health
          get https://head-1:8443/hub/spawn | grep -Eo 'name="(cpus|gpus|hours)" min="." max="."|<option>debug' | tr -d '"\n' |
            grep -x 'name=cpus min=1 max=2name=hours min=1 max=3<option>debug'
      undone: { on: head-1, command: '. /root/browser.sh; sign_in anna; get "$hub/hub/spawn" | grep ''name="gpus"''' }
    - vars: { certificate: /etc/ssl/own/cert.pem, certificate_key: /etc/ssl/own/key.pem, api_port: 8082 }
      interrupts: true
      verify: { on: head-1, command: "curl -fsS --cacert /etc/ssl/own/ca.pem --connect-to ::127.0.0.1 https://own.test/hub/health" }
      undone: { on: head-1, command: "curl -fsS --cacert /etc/jupyterhub/tls/ca.pem https://$(hostname -I | cut -d ' ' -f 1)/hub/health" }
    - { vars: { port: 22 }, refused: another program listens }
  removed: { on: head-1, command: "! command -v notebook-link && cd / && srun true" }
  # The package starts its own service, which the hub does not need, only when it is installed.
  ignore: [haproxy.service]
  loses_data: [head]
  foreign_write: { on: head-1, command: "install -D /etc/os-release /var/lib/jupyterhub/jupyterhub.sqlite" }
  foreign_verify: { on: head-1, command: "cmp /etc/os-release /var/lib/jupyterhub/jupyterhub.sqlite" }
