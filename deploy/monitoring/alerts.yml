# Alerting rules for Prometheus 2.42 or later. docs/MONITORING.md explains them.
#
# Scrape the nodes of each cluster in a job of their own, with a name that begins with "btrlog".
# An alert with severity "page" needs a person now. One with severity "ticket" can wait for working hours.
groups:
  # Every node reports the findings of 'btrlog cluster status'. A node that is cut off takes the others for dead, so the
  # minimum counts. The nodes' own views stand in while no node has findings.
  - name: btrlog-protection
    rules:
      - alert: BtrlogDataAtRisk
        expr: |
          (min by (job) (btrlog_cluster_findings{kind="data_at_risk"})
            or max by (job) (btrlog_node_bytes_at_risk)) > 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "Logs in {{ $labels.job }} have committed records on less than a quorum of nodes."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/data-at-risk.md
      - alert: BtrlogQuorumLost
        expr: |
          (min by (job) (btrlog_cluster_findings{kind="log_down"})
            or max by (job) (btrlog_node_logs_without_quorum)) > 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "Logs in {{ $labels.job }} accept no appends."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/quorum-lost.md
      - alert: BtrlogZoneLossWouldBlock
        expr: |
          (min by (job) (btrlog_cluster_findings{kind="zone_loss_would_block"})
            or max by (job) (btrlog_node_logs_blocked_by_zone_loss)) > 0
        for: 30m
        labels:
          severity: ticket
        annotations:
          summary: "Logs in {{ $labels.job }} would stop with a zone."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/zone-lost.md
      - alert: BtrlogBelowProfile
        expr: |
          (min by (job) (btrlog_cluster_findings{kind="below_profile"})
            or max by (job) (btrlog_node_logs_below_profile)) > 0
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "Logs in {{ $labels.job }} are below their profile."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/below-profile.md
      - alert: BtrlogHoldStuck
        expr: min by (job) (btrlog_cluster_findings{kind="hold_stuck"}) > 0
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "A hold keeps a log in {{ $labels.job }} from being trimmed, and does not move."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/hold-stuck.md
      - alert: BtrlogHealerWaiting
        expr: max by (job) (btrlog_heal_waiting) == 1
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "The healer of {{ $labels.job }} replaces no node, because too many nodes are silent."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/healer-waiting.md
      - alert: BtrlogHealerBlocked
        expr: max by (job) (btrlog_heal_logs_blocked) > 0
        for: 30m
        labels:
          severity: ticket
        annotations:
          summary: "The healer of {{ $labels.job }} cannot move {{ $value }} logs."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/below-profile.md

  - name: btrlog-nodes
    rules:
      # The protection alerts need a node that reports. This alert covers the case that none does.
      # A cluster whose targets have vanished has no series, so the second line remembers it for two hours.
      - alert: BtrlogClusterDown
        expr: |
          max by (job) (up{job=~"btrlog.*"}) == 0
          or (max by (job) (last_over_time(up{job=~"btrlog.*"}[2h])) unless on (job) up)
          or absent_over_time(up{job=~"btrlog.*"}[1h])
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "Prometheus reaches no node of a BtrLog cluster. {{ $labels.job }}"
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/cluster-down.md
      # The peers' view also covers a node that service discovery has dropped, and a broken link between nodes.
      - alert: BtrlogNodeDown
        expr: count by (job, peer) (btrlog_node_peer_down == 1)
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.peer }} does not reply to the heartbeats of {{ $value }} nodes."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/node-lost.md
      # Each restart begins the other alerts' waiting times anew, so none of them fires for a node in a crash loop.
      - alert: BtrlogNodeRestarting
        expr: resets(btrlog_node_uptime_seconds[30m]) >= 3
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} has restarted at least {{ $value }} times in 30 minutes."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/node-lost.md
      - alert: BtrlogScrapeFailing
        expr: up{job=~"btrlog.*"} == 0
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}, so that node's other alerts cannot fire."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/cluster-down.md
      - alert: BtrlogClockSkew
        expr: abs(btrlog_node_clock_skew_seconds) > 30
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the others by {{ $value | humanizeDuration }}."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/clock-skew.md
      - alert: BtrlogVersionSkew
        expr: count by (job) (count by (job, version) (btrlog_node_info)) > 1
        for: 24h
        labels:
          severity: ticket
        annotations:
          summary: "The nodes of {{ $labels.job }} have run {{ $value }} different releases for a day."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/upgrade-stuck.md

  - name: btrlog-disks
    rules:
      # A node exits after a disk error. It reports the error once it runs again.
      - alert: BtrlogStoreLatched
        expr: btrlog_node_store_latched_age_seconds < 24 * 3600
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "A disk error stopped {{ $labels.instance }} {{ $value | humanizeDuration }} ago."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/disk-failing.md
      - alert: BtrlogDiskLost
        expr: btrlog_node_disk_lost == 1
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} runs without the disk of {{ $labels.dir }}."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/disk-failing.md
      - alert: BtrlogNodeUnhealthy
        expr: btrlog_node_healthy == 0 or max without (dir) (btrlog_node_disk_hung) == 1
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "A shard of {{ $labels.instance }} has stopped, or its disk hangs."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/disk-failing.md
      - alert: BtrlogDamageNotRepaired
        expr: btrlog_node_damaged_logs > 0
        for: 2h
        labels:
          severity: ticket
        annotations:
          summary: "{{ $value }} logs have unrepaired damage on the disk of {{ $labels.instance }}."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/disk-failing.md
      # Files come and go in steps, so the trend counts only once half of the free space has gone.
      - alert: BtrlogDiskFullIn4Hours
        expr: |
          predict_linear(btrlog_node_disk_available_bytes[30m], 4 * 3600) < 0
          and btrlog_node_disk_available_bytes < 0.5 * max_over_time(btrlog_node_disk_available_bytes[6h])
        for: 10m
        labels:
          severity: page
        annotations:
          summary: "At the current rate, {{ $labels.instance }} runs out of disk space within four hours."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/disk-full.md
      # A node that archives too slowly alternates between full and not full.
      - alert: BtrlogDiskFull
        expr: max_over_time(btrlog_node_disk_reserve_only[1m]) == 1
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance }} refuses appends for lack of disk space."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/disk-full.md

  - name: btrlog-archive
    rules:
      - alert: BtrlogObjectStoreDown
        expr: btrlog_object_store_failing_seconds{job=~"btrlog.*"} > 10
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "The object store has not answered {{ $labels.instance }} for {{ $value | humanizeDuration }}."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/object-store-down.md
      - alert: BtrlogBucketLost
        expr: btrlog_node_store_lost == 1
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "The bucket of {{ $labels.instance }} was emptied, or belongs to another cluster."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/bucket-lost.md
      # A failure is over too if the node has nothing left to retry, for example because the log was deleted.
      - alert: BtrlogArchiveStopped
        expr: |
          btrlog_node_archive_failing_seconds > 10
          and on (job, instance) increase(btrlog_node_flushes_total{outcome="failed"}[10m]) > 0
        for: 10m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance }} has failed to archive for {{ $value | humanizeDuration }}."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/archive-stopped.md
      # The age is three times the default flush age. Raise it if your logs have a longer flush age.
      - alert: BtrlogArchiveLag
        expr: |
          btrlog_node_flush_lag_seconds > 15 * 60
          or btrlog_node_unarchived_bytes > 0.25 * (btrlog_node_disk_used_bytes + btrlog_node_disk_available_bytes)
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "Unarchived records on {{ $labels.instance }} are old, or fill a quarter of its disk space."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/archive-stopped.md

  - name: btrlog-appends
    rules:
      # The floor is what this disk achieves on a good day: the fastest tenth of its writes in six hours.
      # The limit is ten times the floor, but at least 50 ms and at most 250 ms.
      - alert: BtrlogAppendSlow
        expr: |
          histogram_quantile(0.99, rate(btrlog_node_append_seconds_bucket{stage="write", durability="disk"}[5m]))
          > clamp(10 * histogram_quantile(0.1,
              rate(btrlog_node_append_seconds_bucket{stage="write", durability="disk"}[6h])), 0.05, 0.25)
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "One in 100 disk writes on {{ $labels.instance }} takes over {{ $value | humanizeDuration }}."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/slow-appends.md
      - alert: BtrlogOverloadRefusals
        expr: |
          sum by (job, instance) (rate(btrlog_node_overloaded_total[5m])) > 0
          or sum by (job, instance) (rate(btrlog_node_http_requests_total{outcome="refused"}[5m])) > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} refuses requests, because its queues are full."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/slow-appends.md
      # One failover of many logs leaves the window before the waiting time ends.
      # Nodes also count each move of a log as a fencing, so a long drain would look like a storm.
      - alert: BtrlogFenceStorm
        expr: |
          max by (job) (sum by (job, instance) (increase(btrlog_node_fencings_total[2m]))) > 12
          unless on (job) sum by (job) (increase(btrlog_heal_moves_total[2m])) > 6
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "Writers in {{ $labels.job }} keep taking logs from each other."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/writer-fenced.md
      - alert: BtrlogEpochConflict
        expr: |
          sum by (job, reason) (increase(btrlog_node_refusals_total{reason=~"conflict|not-on-record"}[15m])) > 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "A writer or the bucket of {{ $labels.job }} was cloned. Nodes refuse it as {{ $labels.reason }}."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/epoch-conflict.md
      - alert: BtrlogArchiveDamaged
        expr: min by (job) (btrlog_cluster_findings{kind="archive_damaged"}) > 0
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "An archived object of {{ $labels.job }} has failed its check."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/archive-damaged.md
      - alert: BtrlogRecordsReplaced
        expr: btrlog_node_contested_files{state="replaced"} > 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "A log has replaced committed records, and {{ $labels.instance }} has saved them in a file."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/records-replaced.md
      - alert: BtrlogDroppedPackets
        expr: |
          sum by (job, instance, reason) (
            label_replace(rate(btrlog_node_datagrams_total{event!~"received|sent"}[5m]), "reason", "$1", "event", "(.*)")
            or rate(btrlog_node_unauthenticated_packets_total[5m])
          ) > 1
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} drops {{ $value | humanize }} packets per second as {{ $labels.reason }}."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/dropped-packets.md
      # This alert needs the metrics of the programs that embed the client.
      - alert: BtrlogClientWindowFull
        expr: btrlog_client_window_in_use_records > 0.9 * btrlog_client_window_records
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "The nodes do not keep up with the writers of {{ $labels.instance }}."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/slow-appends.md

  - name: btrlog-security
    rules:
      - alert: BtrlogCertExpiresIn14Days
        expr: btrlog_node_credential_expiry_seconds < 14 * 24 * 3600
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "The {{ $labels.credential }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/certificate-expired.md
      - alert: BtrlogCertExpiresIn2Days
        expr: btrlog_node_credential_expiry_seconds < 2 * 24 * 3600
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "The {{ $labels.credential }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/certificate-expired.md
      - alert: BtrlogInsecureMode
        expr: btrlog_node_auth_mode{mode=~"insecure|transitional"} == 1
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} runs in {{ $labels.mode }} mode: whoever reaches it controls every log."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/insecure-mode.md
      # A node reads the list every 10 s, and admits no new clients once the list is ten minutes old.
      - alert: BtrlogDenyListStale
        expr: btrlog_node_policy_age_seconds > 30
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance }} has not read the revocations for {{ $value | humanizeDuration }}."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/deny-list-stale.md

  # These need the metrics of "btrlog kafka --metrics". Without gateways, they never fire.
  - name: btrlog-kafka
    rules:
      - alert: BtrlogKafkaGatewayDown
        expr: up == 0 and on (job, instance) max_over_time(btrlog_kafka_gateways[1h])
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "The Kafka gateway {{ $labels.instance }} does not answer."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/kafka-gateway.md
      - alert: BtrlogKafkaPartitionsWithoutLeader
        expr: max by (job, cause) (btrlog_kafka_partitions_without_leader) > 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "Partitions of {{ $labels.job }} take no requests, because of their {{ $labels.cause }}."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/kafka-gateway.md
      - alert: BtrlogKafkaConsumerFallsBehind
        expr: |
          sum by (job, group, topic) (btrlog_kafka_consumer_lag) > 1000
          and sum by (job, group, topic) (delta(btrlog_kafka_consumer_lag[10m])) > 0
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "The group {{ $labels.group }} is {{ $value }} records behind in {{ $labels.topic }}."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/kafka-gateway.md

  # The nodes of the second region pass on each mirror's last report, so these rules work while the mirror is dead. A
  # node that cannot read the object store has an old report, so the minimum counts.
  - name: btrlog-mirror
    rules:
      - alert: BtrlogWritableInBothRegions
        expr: min by (job, mirror) (btrlog_cluster_mirror_split_logs) > 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "Logs of mirror {{ $labels.mirror }} in {{ $labels.job }} are writable in both regions."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/region-lost.md
      - alert: BtrlogMirrorStopped
        expr: min by (job, mirror) (btrlog_cluster_mirror_stopped) > 0
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "Mirror {{ $labels.mirror }} in {{ $labels.job }} has stopped, so it protects no new record."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/mirror-behind.md
      # Such a copy is in no mirror's report, so no other rule would ever fire for it.
      - alert: BtrlogCopyUnfollowed
        expr: min by (job) (btrlog_cluster_findings{kind="copy_unfollowed"}) > 0
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.job }} has copies that no mirror follows."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/mirror-behind.md
      - alert: BtrlogRevocationNotCopied
        expr: min by (job) (btrlog_cluster_findings{kind="revocation_not_copied"}) > 0
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.job }} lets a revoked client read its copies."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/mirror-behind.md
      - alert: BtrlogMirrorMissesLog
        expr: min by (job) (btrlog_cluster_findings{kind="mirror_misses_log"}) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "A mirror into {{ $labels.job }} has a name in its list that matches no log."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/mirror-behind.md
      - alert: BtrlogMirrorBehind
        expr: min by (job, mirror) (btrlog_cluster_mirror_lag_seconds) > 60
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Mirror {{ $labels.mirror }} in {{ $labels.job }} is over a minute behind."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/mirror-behind.md
      - alert: BtrlogMirrorCopyBroken
        expr: min by (job, mirror) (btrlog_cluster_mirror_broken_copies) > 0
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "Mirror {{ $labels.mirror }} in {{ $labels.job }} has broken copies."
          runbook_url: https://github.com/btrlog/btrlog/blob/main/docs/runbooks/mirror-behind.md
