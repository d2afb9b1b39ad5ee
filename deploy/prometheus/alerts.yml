# Alerts that are worth waking a person for. `gramme status` names the node and says what to do; each rule repeats the
# part that matters. Change the label `severity` to what your Alertmanager routes by.
groups:
  - name: gramme
    rules:
      - alert: GrammeRequestsFail
        expr: |
          sum by (job) (rate(gramme_requests_total{outcome=~"not_applied|maybe_applied"}[5m]))
            / sum by (job) (rate(gramme_requests_total[5m])) > 0.01
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $value | humanizePercentage }} of all requests to {{ $labels.job }} fail"
          description: >-
            The cluster could not carry them out. Run `gramme status`: its first line says whether too few nodes are up
            for a quorum. Start the nodes that it calls down, or look at the network between them.

      - alert: GrammeNodeNotReady
        expr: gramme_ready == 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} runs, but clients should not use it"
          description: >-
            Ask it for /readyz?verbose: the line with a minus says why. If it does not reach enough members, start them,
            or look at the network between their peer addresses. If its store is broken, start the node again.

      - alert: GrammeMemberDown
        expr: max by (job) (gramme_members - gramme_members_up) > 0
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} of the members of {{ $labels.job }} cannot be reached"
          description: >-
            Requests at quorum go on, but with N=3 no further node may fail. Run `gramme status`, and start the node that
            it calls down. If its disk is lost, start it with an empty directory, and it is refilled. If the machine is
            gone for good, replace it with `gramme cluster replace`.

      - alert: GrammeNotSeen
        expr: absent(gramme_ready)
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "No node of the cluster gives metrics"
          description: >-
            All nodes are down, or Prometheus cannot read /metrics. Run `gramme status`. If it finds the nodes up, look at
            the targets in Prometheus: their addresses, the token and the certificate.

      - alert: GrammeDiskFills
        expr: |
          gramme_disk_free_bytes < 2 * gramme_disk_reserve_bytes
            or (gramme_disk_free_bytes < 0.2 * gramme_disk_bytes
              and predict_linear(gramme_disk_free_bytes[1h], 4 * 3600) < gramme_disk_reserve_bytes)
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanize1024 }}B left"
          description: >-
            Below storage.reserve_mb the node takes only deletes, and other nodes take the rest. Delete what you can spare
            or enlarge the disk, and it takes all writes again. To spread the data over more nodes, add one with `gramme cluster init --add`.

      - alert: GrammeMemoryLow
        expr: gramme_memory_used_bytes / gramme_memory_limit_bytes > 0.75 unless gramme_memory_full == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit"
          description: >-
            At 90 % the node refuses writes that need more memory. Nothing is evicted. Delete keys, raise storage.memory_mb
            or the container's limit, or add a node with `gramme cluster init --add`.

      - alert: GrammeMemoryFull
        expr: max_over_time(gramme_memory_full[2m]) == 1
        for: 3m
        labels: { severity: page }
        annotations:
          summary: "The memory of {{ $labels.instance }} is full"
          description: >-
            The node refuses writes that need more memory, and serves reads and deletes. Delete keys, or restart it with more
            memory, and it takes all writes again. `gramme status` says what sets its limit.

      - alert: GrammeHintsRefused
        expr: sum by (job, instance) (increase(gramme_events_total{event="hints_full"}[10m])) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} keeps nothing more for nodes that are away"
          description: >-
            New writes have fewer copies than they should. Bring back the nodes that `gramme status` calls down, or raise
            storage.hints_mb.

      - alert: GrammeRowsDamaged
        expr: sum by (job, instance) (gramme_damaged_rows) > 0
        for: 1h
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} rows of {{ $labels.instance }} cannot be read"
          description: >-
            Other nodes answer for them, and the node mends them from there while these are up. Rows that stay damaged
            point to a bad disk: look at it, and see `gramme repair status`. With N=1 there is no other copy: write the
            keys again.

      - alert: GrammeCertificateEnds
        # A fifth of its life, for those that live for a day.
        expr: |
          gramme_certificate_remaining_seconds < 7 * 24 * 3600
            unless gramme_certificate_remaining_seconds >= 0.2 * gramme_certificate_lifetime_seconds
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "A TLS certificate of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}"
          description: >-
            After that, other nodes refuse its connections, or with the label of="clients" its clients do. Put a new
            certificate and key in place of the old files: the node takes them over without a restart.
