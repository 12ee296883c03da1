name: spark
description: Apache Spark in standalone mode, and JupyterLab with notebooks that use it.

systems:
  debian-12: { values: { java: openjdk-17-jre-headless } }
  debian-13: { values: { java: openjdk-21-jre-headless } }
  redhat: { refused: it uses Debian's packages and paths }

vars:
  version: { type: text, default: 4.0.1, pattern: "[0-9][0-9a-z.]*", help: version of pyspark }

secrets:
  key: { bytes: 32, help: "authenticates master, workers and drivers" }
  token: { bytes: 24, help: the login of JupyterLab }

data:
  installation: { kind: disposable, paths: [/opt/spark/jars, /opt/spark/conf] }
packages: ["{{ system.java }}"]
# Any node can run a driver, which takes the first of these ports that is free.
without_login: [{ port: "{{ range(4040, 4057) | list }}", what: "the page of an application, while it runs" }]
pip:
  /opt/spark: ["pyspark=={{ vars.version }}"]
cloud_init:
  users: [{ name: spark, system: true, homedir: /var/lib/spark, no_create_home: true }]
files:
  /etc/spark/environment: { template: environment.j2 }
  /etc/spark/spark-defaults.conf: { template: defaults.conf.j2, mode: "0640", owner: "root:spark", needed_by_data: false }
  /usr/local/bin/spark-submit: { source: spark-submit.sh, mode: "0755" }

# Master, workers and drivers need the same version and key.
together: [version, /etc/spark/spark-defaults.conf]
check: { source: check.sh }

roles:
  master:
    description: assigns the workers to applications
    internal_ports: [7077, 8080]
    without_login: [{ port: 8080, what: "the page of the master, which can end applications" }]
    files:
      /etc/systemd/system/spark-master.service: { template: master.service.j2 }
    units:
      spark-master: { files: [/etc/spark/environment, /etc/spark/spark-defaults.conf] }
    health: { urls: ["http://{{ node.url_host }}:8080/json/"], timeout: 5m }
    cluster_health:
      command: |
        alive=$(curl -fsS {{ node.url_host }}:8080/json/ | sed -n 's/.*"aliveworkers" : \([0-9]*\).*/\1/p')
        echo "$alive of {{ role_nodes('worker') | length }} Spark workers"
        test "$alive" = {{ role_nodes('worker') | length }}
      timeout: 3m

  worker:
    description: runs executors on all processors of its node
    needs: [master]
    internal_ports: [8081]
    without_login: [{ port: 8081, what: "the page of the worker, with the logs of executors" }]
    files:
      /etc/systemd/system/spark-worker.service: { template: worker.service.j2 }
    units:
      spark-worker: { files: [/etc/spark/environment, /etc/spark/spark-defaults.conf] }
    hooks:
      # The master notices at once, and applications repeat the lost tasks on other workers.
      leave: { command: systemctl stop spark-worker }
    health: { urls: ["http://{{ node.url_host }}:8081/json/"], timeout: 5m }

  jupyter:
    description: JupyterLab, with its notebooks in /var/lib/jupyter
    data:
      notebooks: { paths: /var/lib/jupyter }
    needs: [master]
    ports: [8888]
    without_tls: [{ port: 8888, what: JupyterLab }]
    vars:
      libraries: { type: list, items: { type: text }, default: [], help: further packages from PyPI for notebooks }
      prefix: { type: text, default: "", pattern: "(/[A-Za-z0-9_-]+)*", help: the path of its route in a proxy }
    pip:
      /opt/jupyter: ["jupyterlab>=4,<5", "{{ vars.libraries | join('\n') }}"]
    files:
      /etc/jupyter/token: { template: token.j2, mode: "0640", owner: "root:spark", needed_by_data: false }
      /etc/systemd/system/jupyter.service: { template: jupyter.service.j2 }
    units:
      jupyter:
        files: [/etc/spark/environment, /etc/jupyter/token]
        # Lets notebooks import pyspark.
        before: for folder in /opt/jupyter/lib/*/site-packages; do echo /opt/spark/lib/*/site-packages > $folder/spark.pth; done
    health: { urls: ["http://{{ node.url_host }}:8888{{ vars.prefix }}/api"], timeout: 5m }

test:
  cluster:
    groups:
      master: { recipe: spark/master, image: debian-12 }
      worker: { recipe: spark/worker, image: debian-12, count: 1..2, size: { memory: 2G, cpus: 1 } }
      lab: { recipe: spark/jupyter, image: debian-12 }
  verify:
    - on: lab-1
      timeout: 10m
      command: |
        echo "Authorization: token $(cat /etc/jupyter/token)" | curl -fsS -H @- 'lab-1:8888{/,/books/}api/kernelspecs' | grep -q python3
        cd "$(mktemp -d)"
        cat > sum.ipynb <<'END'
        { "nbformat": 4, "nbformat_minor": 4, "metadata": {}, "cells": [{ "cell_type": "code", "metadata": {}, "outputs": [], "execution_count": null,
          "source": "import pyspark, socket\nfound = pyspark.SparkContext().parallelize(range(100), 4).map(lambda n: (socket.gethostname()[:6], n)).collect()\nassert sum(n for host, n in found if host == 'worker') == 4950" }] }
        END
        set -a; . /etc/spark/environment; /opt/jupyter/bin/jupyter execute sum.ipynb
  edits:
    - vars: { prefix: /books }
      verify: { on: lab-1, command: curl -fsS lab-1:8888/books/api }
  removed: { on: lab-1, command: test -d /var/lib/jupyter }
  foreign_write: { on: lab-1, command: "install -D /etc/os-release /var/lib/jupyter/results.ipynb" }
  foreign_verify: { on: lab-1, command: "cmp /etc/os-release /var/lib/jupyter/results.ipynb" }
