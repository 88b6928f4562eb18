# Alerts for Prometheus. docs/operate/operating.md says how Prometheus reads the metrics.
groups:
  - name: slipway
    rules:
      - alert: SlipwayMachineDown
        expr: up{job="slipway"} == 0
        # An upgrade may reboot a machine twice.
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: Check the machine's power and network, then its console. `slipway status` shows which other machines answer.

      - alert: SlipwayServiceFailing
        expr: (slipway_service_degrades_node == 1) * on (instance) group_left (machine) slipway_build_info
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.service }} fails on {{ $labels.machine }}"
          description: "`slipway explain {{ $labels.service }} --node {{ $labels.machine }}` gives the reason, and `slipway logs {{ $labels.service }} --node {{ $labels.machine }}` the details."

      - alert: SlipwayServiceAlarm
        expr: (slipway_service_alarm == 1 unless slipway_service_degrades_node == 1) * on (instance) group_left (machine) slipway_build_info
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} on {{ $labels.machine }} needs attention"
          description: "`slipway status --node {{ $labels.machine }}` shows the problem and the next step."

      - alert: SlipwayMirrorDegraded
        expr: (slipway_mirror_whole == 0) * on (instance) group_left (machine) slipway_build_info
        # A rebuild takes a while.
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Only one disk of {{ $labels.machine }} has all data"
          description: "`slipway status --node {{ $labels.machine }}` shows the progress of a rebuild, or the disk that is missing."

      - alert: SlipwayMirrorDiskFailing
        expr: (slipway_mirror_disk_failed == 1 or slipway_mirror_disk_read_errors > 0) * on (instance) group_left (machine) slipway_build_info
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.disk }} of {{ $labels.machine }} has failed, or has had unreadable sectors"
          description: "Replace the disk. `slipway disks --node {{ $labels.machine }}` has its serial number."

      - alert: SlipwayMirrorMismatch
        expr: (slipway_mirror_mismatched_bytes > 0) * on (instance) group_left (machine) slipway_build_info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A scrub has found differences between the disks of {{ $labels.machine }}"
          description: "Free blocks may differ on healthy disks. Look for media errors with `slipway disks --node {{ $labels.machine }}`."

      - alert: SlipwayMemoryLow
        expr: (slipway_memory_available_bytes / slipway_memory_size_bytes < 0.05) * on (instance) group_left (machine) slipway_build_info
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.machine }} has less than 5 % of its memory left"
          description: "The kernel will kill processes. `slipway services --node {{ $labels.machine }}` and `kubectl top pods` show what uses the memory: set limits, or add memory or machines."

      - alert: SlipwayCertificateExpires
        expr: (slipway_certificate_needs_operator == 1) * on (instance) group_left (machine) slipway_build_info
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.certificate }} on {{ $labels.machine }} expires within 30 days"
          description: The machine cannot renew this certificate. Run `slipway cluster renew DIR`.

      - alert: KubernetesApiErrors
        expr: sum(rate(apiserver_request_total{code=~"5.."}[5m])) / sum(rate(apiserver_request_total[5m])) > 0.05
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: More than 5 % of the requests to the Kubernetes API fail
          description: Check etcd with `slipway etcd status`, then `slipway explain kube-apiserver` and `slipway logs kube-apiserver`.
