# Alerts that need an operator's attention. `gramme status` names the affected node and says what to do, and each rule
# repeats the essentials. Adjust the `severity` label to match your Alertmanager routes.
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
          summary: "{{ $value | humanizePercentage }} of requests to {{ $labels.job }} are failing"
          description: >-
            Run `gramme status`. Its first line says whether enough nodes are up for a quorum. Start the nodes that it
            reports as down, or check the network between them.

      - alert: GrammeOverloaded
        expr: max by (job, instance) (quantile_over_time(0.5, gramme_queueing_delay_seconds[5m])) > 0.1
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} is overloaded: requests queue for {{ $value | humanizeDuration }}"
          description: >-
            Run `gramme status`. It names the resource that the node lacks, and the bucket with the most requests. Send
            fewer requests, or add a node with `gramme cluster init --add`.

      - alert: GrammeNodeNotReady
        expr: gramme_ready == 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} is running but not ready for clients"
          description: >-
            Fetch /readyz?verbose from the node. The line marked with a minus sign gives the reason. If the node cannot
            reach enough members, start them or check the network between their peer addresses. If its store has failed,
            restart it.

      - alert: GrammeMemberDown
        expr: max by (job) (gramme_members - gramme_members_up) > 0
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} unreachable member(s)"
          description: >-
            Quorum requests still succeed with one node down, but with N=3 the cluster cannot tolerate another failure. Run
            `gramme status` and start the node that it reports as down. If its disk is lost, start it with an empty data
            directory, and it refills from the other replicas. If the machine is permanently gone, replace it with
            `gramme cluster replace`.

      - alert: GrammeNotSeen
        # Each job is a cluster. One that was removed on purpose alerts for a day.
        expr: |
          (count by (job) (max_over_time(gramme_ready[1d])) unless count by (job) (gramme_ready))
            or absent_over_time(gramme_ready[1d])
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "No node in the cluster is reporting metrics"
          description: >-
            Either all nodes are down, or Prometheus cannot scrape /metrics. Run `gramme status`. If the nodes are up, check
            the addresses, token and certificate of the Prometheus targets.

      - alert: GrammeDiskFills
        expr: |
          gramme_disk_free_bytes < 2 * gramme_disk_reserve_bytes
            or (gramme_disk_free_bytes < 0.2 * gramme_disk_bytes
              and predict_linear(gramme_disk_free_bytes[1h], 4 * 3600) < gramme_disk_reserve_bytes)
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk space left"
          description: >-
            When free space falls below storage.reserve_mb, the node accepts only deletes, and other nodes take its
            remaining writes. Delete data or enlarge the disk, and it accepts all writes again. To spread the data over more
            nodes, add one with `gramme cluster init --add`.

      - alert: GrammeMemoryLow
        expr: >-
          (gramme_memory_used_bytes - gramme_memory_evictable_bytes or gramme_memory_used_bytes)
          / gramme_memory_limit_bytes > 0.75 unless gramme_memory_full == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is using {{ $value | humanizePercentage }} of its memory limit"
          description: >-
            At 90 % the node rejects writes that need more memory. Keys that it may evict do not count. Delete keys,
            raise storage.memory_mb or the container's limit, or add a node with `gramme cluster init --add`.

      - alert: GrammeMemoryFull
        expr: max_over_time(gramme_memory_full[2m]) == 1
        for: 3m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has reached its memory limit"
          description: >-
            The node rejects writes that need more memory, but still serves reads and deletes. Delete keys or restart it
            with more memory, and it accepts all writes again. `gramme status` shows where the limit comes from.

      - alert: GrammeQuotaReached
        expr: max by (job, bucket) (max_over_time(gramme_quota_reached[2m])) == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The bucket {{ $labels.bucket }} has reached its quota"
          description: >-
            It refuses writes that add data, but still serves reads and deletes. Other buckets are not affected. Delete
            data, or raise bytes_max or keys_max with `gramme bucket set`. `gramme status` shows which is reached.

      - alert: GrammeHintsRefused
        expr: sum by (job, instance) (increase(gramme_events_total{event="hints_full"}[10m])) > 0
        labels: { severity: page }
        annotations:
          summary: "The hint store of {{ $labels.instance }} is full"
          description: >-
            The node cannot store more hints for unreachable nodes, so new writes are under-replicated. Bring back the nodes
            that `gramme status` reports as down, or raise storage.hints_mb.

      - alert: GrammeRowsDamaged
        expr: sum by (job, instance) (gramme_damaged_rows) > 0
        for: 1h
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} unreadable row(s)"
          description: >-
            Other replicas serve these keys, and the node repairs the rows from them as long as they are up. Rows that stay
            damaged suggest a failing disk: check the disk and `gramme repair status`. With N=1 there is no other copy, so
            you must write the keys again.

      - alert: GrammeCertificateEnds
        # Short-lived certificates, such as one-day ones, alert only in the last fifth of their lifetime.
        expr: |
          gramme_certificate_remaining_seconds < 7 * 24 * 3600
            unless gramme_certificate_remaining_seconds >= 0.2 * gramme_certificate_lifetime_seconds
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "A TLS certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: >-
            Once it expires, other nodes reject connections with this node, or clients do if the alert has the label
            of="clients". Replace the certificate and key files. The node reloads them without a restart.

      - alert: GrammeFeedLags
        expr: max by (job, bucket) (gramme_feed_lag_seconds) > 300
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "A consumer of the feed of {{ $labels.bucket }} in {{ $labels.job }} is {{ $value | humanizeDuration }} behind"
          description: >-
            `gramme status` names its node. If the cluster is healthy, the consumer is too slow. Once its lag exceeds the
            bucket's `feed` setting, it has to read all keys again.

      - alert: GrammeRestorePointLate
        expr: min by (job) (gramme_restore_point_age_seconds) > 3 * max by (job) (gramme_restore_point_interval_seconds)
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "The newest restore point of {{ $labels.job }} is {{ $value | humanizeDuration }} old"
          description: >-
            Read the log of `gramme backup follow`. It also takes no points while it makes a new backup. If you have stopped it
            for good, the nodes forget it after a day.

      - alert: GrammeStrictNoLeader
        expr: max by (job, bucket) (gramme_strict_leader) == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The strict bucket {{ $labels.bucket }} of {{ $labels.job }} has no leader"
          description: >-
            It serves no clients. Run `gramme status`, and start the homes that are down, or check the network between them.
            If most of them have lost their disks, run `gramme bucket recover`.

      - alert: GrammeStrictVoterMissing
        expr: max by (job, bucket) (gramme_strict_voters - gramme_strict_voters_up) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The strict bucket {{ $labels.bucket }} of {{ $labels.job }} lacks {{ $value }} voter(s)"
          description: >-
            With N=3, another failure makes it unavailable. `gramme status` names the node. Start it, or check its disk. A
            node with an empty directory gets a new replica by itself.

      - alert: GrammeStrictLags
        expr: |
          max by (job, bucket) (gramme_strict_lag_entries) > 1000
            unless max by (job, bucket) (gramme_strict_voters - gramme_strict_voters_up) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "A voter of the strict bucket {{ $labels.bucket }} of {{ $labels.job }} is {{ $value }} entries behind"
          description: >-
            If another voter fails, writes wait until this one has caught up. `gramme status` names the node. Check its disk,
            its load and its network.

      - alert: GrammeStrictDiverged
        expr: sum by (job, instance) (increase(gramme_events_total{event="strict_diverged"}[1h])) > 0
        labels: { severity: page }
        annotations:
          summary: "A strict replica at {{ $labels.instance }} has differed from the others"
          description: >-
            The replica is repaired or replaced by itself. But a node has forgotten what it had synced, so acknowledged
            writes may be lost. Find out which node ran on an old copy of its directory, or has a disk that ignores syncs.

      # If the targets have a label `region` of their own, Prometheus renames Gramme's to `exported_region`.
      - alert: GrammeRegionAway
        expr: max by (job, region, exported_region) (gramme_region_up) == 0
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }} exchanges no writes with region {{ or $labels.exported_region $labels.region }}"
          description: >-
            Each region goes on serving, but new writes exist only where they were made, and tombstones pile up. Run
            `gramme status`, and check that region's nodes and the network. It catches up by itself once it is back. If it
            will be away for days, park it with `gramme cluster region park`.

      - alert: GrammeRegionLags
        expr: |
          max by (job, region, exported_region) (gramme_region_lag_seconds) > 30
            and max by (job, region, exported_region) (gramme_region_up) == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: >-
            Writes of {{ $labels.job }} take {{ $value | humanizeDuration }} to reach region
            {{ or $labels.exported_region $labels.region }}
          description: >-
            If this region were lost, so would be the writes that have not arrived. Run `gramme status` in both regions, and
            check the bandwidth of the link. A region that is new or was away lags until it has caught up.
