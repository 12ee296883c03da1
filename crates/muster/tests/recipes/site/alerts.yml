# For `promtool test rules`: each fault begins after ten minutes on `bad`, while `good` has only what is no fault.
rule_files: [/etc/prometheus/rules/cluster.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="node", instance="bad"}', values: 1x30 }
      - { series: 'up{job="node", instance="good"}', values: 1x30 }
      - { series: 'node_filesystem_readonly{instance="bad", mountpoint="/"}', values: 0x10 1x20 }
      - { series: 'node_filesystem_readonly{instance="good", mountpoint="/cdrom"}', values: 1x30 }
      - { series: 'node_filesystem_device_error{instance="bad", device="nas:/x", mountpoint="/home"}', values: 0x10 1x20 }
      - { series: 'node_filesystem_device_error{instance="good", device="tmpfs", mountpoint="/run/user/7"}', values: 1x30 }
      - { series: 'node_filesystem_device_error{instance="bad", device="/dev/sdb", mountpoint="/data"}', values: 0x10 stale }
      - { series: 'node_filesystem_device_error{instance="good", device="/dev/sdc", mountpoint="/media/usb"}', values: 0x10 stale }
      - { series: 'node_md_disks{instance="bad", device="md0", state="active"}', values: 2x10 1x20 }
      - { series: 'node_md_disks_required{instance="bad", device="md0"}', values: 2x30 }
      - { series: 'node_md_disks{instance="good", device="md0", state="active"}', values: 2x30 }
      - { series: 'node_md_disks{instance="good", device="md0", state="spare"}', values: 0x30 }
      - { series: 'node_md_disks_required{instance="good", device="md0"}', values: 2x30 }
      - { series: 'smartmon_device_smart_healthy{instance="bad", disk="/dev/sda"}', values: 1x10 0x20 }
      - { series: 'smartmon_device_smart_enabled{instance="bad", disk="/dev/sda"}', values: 1x30 }
      - { series: 'smartmon_device_smart_healthy{instance="good", disk="/dev/vda"}', values: 0x30 }
      - { series: 'smartmon_device_smart_enabled{instance="good", disk="/dev/vda"}', values: 0x30 }
      - { series: 'nvme_critical_warning_total{instance="bad", device="nvme0n1"}', values: 0x10 4x20 }
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS{instance=~"bad|good"}' }
      - eval_time: 25m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing", instance=~"bad|good"})
        exp_samples:
          - { labels: '{alertname="FileSystemReadOnly", instance="bad"}', value: 1 }
          - { labels: '{alertname="FileSystemFails", instance="bad"}', value: 1 }
          - { labels: '{alertname="MountMissing", instance="bad"}', value: 1 }
          - { labels: '{alertname="RaidDegraded", instance="bad"}', value: 1 }
          - { labels: '{alertname="DiskFailing", instance="bad"}', value: 2 }
