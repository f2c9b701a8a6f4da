# Tests of the alerts' waiting times. Run them with: promtool test rules alerts_test.yml
#
# Each series has one value per minute. The first ten values are healthy, and the fault begins at minute 10. The alert
# must be inactive before the fault, pending until its waiting time is over, and firing from then on.
rule_files:
  - alerts.yml
evaluation_interval: 1m
tests:
  - name: BtrlogDataAtRisk
    interval: 1m
    input_series:
      - series: 'btrlog_node_bytes_at_risk{job="btrlog",instance="n1"}'
        values: 0x9 1x2
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDataAtRisk"})',
         exp_samples: []}
      - {eval_time: 10m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDataAtRisk"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 11m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDataAtRisk"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogQuorumLost
    interval: 1m
    input_series:
      - series: 'btrlog_node_logs_without_quorum{job="btrlog",instance="n1"}'
        values: 0x9 1x2
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogQuorumLost"})',
         exp_samples: []}
      - {eval_time: 10m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogQuorumLost"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 11m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogQuorumLost"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  # n1 is cut off, and n3 has no findings, but a log that has moved away. Only n2's findings are true.
  - name: BtrlogQuorumLost follows the assessment
    interval: 1m
    input_series:
      - series: 'btrlog_cluster_findings{job="btrlog",instance="n1",kind="log_down"}'
        values: 1x12
      - series: 'btrlog_cluster_findings{job="btrlog",instance="n2",kind="log_down"}'
        values: 0x9 1x2
      - series: 'btrlog_node_logs_without_quorum{job="btrlog",instance="n3"}'
        values: 1x12
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogQuorumLost"})',
         exp_samples: []}
      - {eval_time: 11m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogQuorumLost"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogZoneLossWouldBlock
    interval: 1m
    input_series:
      - series: 'btrlog_node_logs_blocked_by_zone_loss{job="btrlog",instance="n1"}'
        values: 0x9 1x31
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogZoneLossWouldBlock"})',
         exp_samples: []}
      - {eval_time: 39m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogZoneLossWouldBlock"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 40m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogZoneLossWouldBlock"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogBelowProfile
    interval: 1m
    input_series:
      - series: 'btrlog_node_logs_below_profile{job="btrlog",instance="n1"}'
        values: 0x9 1x61
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogBelowProfile"})',
         exp_samples: []}
      - {eval_time: 69m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogBelowProfile"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 70m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogBelowProfile"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogHoldStuck
    interval: 1m
    input_series:
      - series: 'btrlog_cluster_findings{kind="hold_stuck",job="btrlog",instance="n1"}'
        values: 0x9 1x61
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogHoldStuck"})',
         exp_samples: []}
      - {eval_time: 69m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogHoldStuck"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 70m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogHoldStuck"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogHealerWaiting
    interval: 1m
    input_series:
      - series: 'btrlog_heal_waiting{job="btrlog",instance="n1"}'
        values: 0x9 1x6
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogHealerWaiting"})',
         exp_samples: []}
      - {eval_time: 14m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogHealerWaiting"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 15m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogHealerWaiting"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogHealerBlocked
    interval: 1m
    input_series:
      - series: 'btrlog_heal_logs_blocked{job="btrlog",instance="n1"}'
        values: 0x9 1x31
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogHealerBlocked"})',
         exp_samples: []}
      - {eval_time: 39m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogHealerBlocked"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 40m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogHealerBlocked"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogClusterDown, the last node goes down
    interval: 1m
    input_series:
      - series: 'up{job="btrlog",instance="n1"}'
        values: 1x9 0x3
      - series: 'up{job="btrlog",instance="n2"}'
        values: 0x9 0x3
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogClusterDown"})',
         exp_samples: []}
      - {eval_time: 11m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogClusterDown"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 12m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogClusterDown"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogClusterDown, the targets disappear
    interval: 1m
    input_series:
      - series: 'up{job="btrlog",instance="n1"}'
        values: 1x9 stale
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogClusterDown"})',
         exp_samples: []}
      - {eval_time: 11m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogClusterDown"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 12m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogClusterDown"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogClusterDown, the targets of one of two clusters disappear
    interval: 1m
    input_series:
      - series: 'up{job="btrlog-a",instance="n1"}'
        values: 1x9 stale
      - series: 'up{job="btrlog-b",instance="n2"}'
        values: 1x20
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogClusterDown"})',
         exp_samples: []}
      - {eval_time: 11m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogClusterDown"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 12m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogClusterDown"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogClusterDown, there never was a target
    interval: 1m
    input_series:
      - series: 'up{job="other",instance="x"}'
        values: 1x9
    promql_expr_test:
      - {eval_time: 1m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogClusterDown"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 2m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogClusterDown"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogNodeRestarting
    interval: 1m
    input_series:
      - series: 'btrlog_node_uptime_seconds{job="btrlog",instance="n1"}'
        values: 1000+60x5 50 110 50 110 50+60x10
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogNodeRestarting"})',
         exp_samples: []}
      - {eval_time: 14m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogNodeRestarting"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 15m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogNodeRestarting"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogNodeDown
    interval: 1m
    input_series:
      - series: 'btrlog_node_peer_down{job="btrlog",instance="n1",peer="n2"}'
        values: _x10 1x6
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogNodeDown"})',
         exp_samples: []}
      - {eval_time: 14m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogNodeDown"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 15m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogNodeDown"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogScrapeFailing
    interval: 1m
    input_series:
      - series: 'up{job="btrlog",instance="n1"}'
        values: 1x9 0x16
      - series: 'up{job="other",instance="x"}'
        values: 0x9 0x16
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogScrapeFailing"})',
         exp_samples: []}
      - {eval_time: 24m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogScrapeFailing"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 25m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogScrapeFailing"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogClockSkew
    interval: 1m
    input_series:
      - series: 'btrlog_node_clock_skew_seconds{job="btrlog",instance="n1"}'
        values: 30x9 -31x11
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogClockSkew"})',
         exp_samples: []}
      - {eval_time: 19m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogClockSkew"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 20m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogClockSkew"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogVersionSkew
    interval: 1m
    input_series:
      - series: 'btrlog_node_info{job="btrlog",instance="n1",version="0.2.0"}'
        values: 1x9 1x1441
      - series: 'btrlog_node_info{job="btrlog",instance="n2"}'
        values: _x10 1x1441
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogVersionSkew"})',
         exp_samples: []}
      - {eval_time: 1449m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogVersionSkew"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 1450m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogVersionSkew"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogStoreLatched
    interval: 1m
    input_series:
      - series: 'btrlog_node_store_latched_age_seconds{job="btrlog",instance="n1"}'
        values: 86400x9 5x2
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogStoreLatched"})',
         exp_samples: []}
      - {eval_time: 10m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogStoreLatched"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 11m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogStoreLatched"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogDiskLost
    interval: 1m
    input_series:
      - series: 'btrlog_node_disk_lost{job="btrlog",instance="n1",dir="/mnt/b"}'
        values: 0x9 1x2
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDiskLost"})',
         exp_samples: []}
      - {eval_time: 10m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDiskLost"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 11m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDiskLost"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogNodeUnhealthy
    interval: 1m
    input_series:
      - series: 'btrlog_node_healthy{job="btrlog",instance="n1"}'
        values: 1x9 0x3
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogNodeUnhealthy"})',
         exp_samples: []}
      - {eval_time: 11m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogNodeUnhealthy"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 12m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogNodeUnhealthy"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogNodeUnhealthy for one disk of two
    interval: 1m
    input_series:
      - series: 'btrlog_node_healthy{job="btrlog",instance="n1"}'
        values: 1x13
      - series: 'btrlog_node_disk_hung{job="btrlog",instance="n1",dir="/mnt/a"}'
        values: 0x13
      - series: 'btrlog_node_disk_hung{job="btrlog",instance="n1",dir="/mnt/b"}'
        values: 0x9 1x3
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogNodeUnhealthy"})',
         exp_samples: []}
      - {eval_time: 12m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogNodeUnhealthy"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogDamageNotRepaired
    interval: 1m
    input_series:
      - series: 'btrlog_node_damaged_logs{job="btrlog",instance="n1",shard="0"}'
        values: 0x9 1x121
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDamageNotRepaired"})',
         exp_samples: []}
      - {eval_time: 129m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDamageNotRepaired"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 130m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDamageNotRepaired"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogDiskFullIn4Hours
    interval: 1m
    input_series:
      - series: 'btrlog_node_disk_available_bytes{job="btrlog",instance="n1",shard="0"}'
        values: 1000x9 490-10x30
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDiskFullIn4Hours"})',
         exp_samples: []}
      - {eval_time: 19m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDiskFullIn4Hours"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 20m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDiskFullIn4Hours"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogDiskFull
    interval: 1m
    input_series:
      - series: 'btrlog_node_disk_reserve_only{job="btrlog",instance="n1",shard="0"}'
        values: 0x9 1x3
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDiskFull"})',
         exp_samples: []}
      - {eval_time: 11m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDiskFull"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 12m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDiskFull"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogObjectStoreDown
    interval: 1m
    input_series:
      - series: 'btrlog_object_store_failing_seconds{job="btrlog",instance="n1"}'
        values: 10x9 11x6
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogObjectStoreDown"})',
         exp_samples: []}
      - {eval_time: 14m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogObjectStoreDown"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 15m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogObjectStoreDown"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogBucketLost
    interval: 1m
    input_series:
      - series: 'btrlog_node_store_lost{job="btrlog",instance="n1"}'
        values: 0x9 1x2
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogBucketLost"})',
         exp_samples: []}
      - {eval_time: 10m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogBucketLost"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 11m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogBucketLost"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogArchiveStopped
    interval: 1m
    input_series:
      - series: 'btrlog_node_archive_failing_seconds{job="btrlog",instance="n1"}'
        values: 10x9 11x11
      - series: 'btrlog_node_flushes_total{job="btrlog",instance="n1",outcome="failed"}'
        values: 0+2x9 20+2x11
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogArchiveStopped"})',
         exp_samples: []}
      - {eval_time: 19m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogArchiveStopped"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 20m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogArchiveStopped"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogArchiveLag, by age
    interval: 1m
    input_series:
      - series: 'btrlog_node_flush_lag_seconds{job="btrlog",instance="n1",shard="0"}'
        values: 900x9 901x16
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogArchiveLag"})',
         exp_samples: []}
      - {eval_time: 24m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogArchiveLag"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 25m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogArchiveLag"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogArchiveLag, by bytes
    interval: 1m
    input_series:
      - series: 'btrlog_node_unarchived_bytes{job="btrlog",instance="n1",shard="0"}'
        values: 250x9 251x16
      - series: 'btrlog_node_disk_used_bytes{job="btrlog",instance="n1",shard="0"}'
        values: 400x9 400x16
      - series: 'btrlog_node_disk_available_bytes{job="btrlog",instance="n1",shard="0"}'
        values: 600x9 600x16
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogArchiveLag"})',
         exp_samples: []}
      - {eval_time: 24m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogArchiveLag"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 25m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogArchiveLag"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogAppendSlow
    interval: 1m
    input_series:
      - series: 'btrlog_node_append_seconds_bucket{job="btrlog",instance="n1",stage="write",durability="disk",le="0.001"}'
        values: 0+1000x9 9900+900x11
      - series: 'btrlog_node_append_seconds_bucket{job="btrlog",instance="n1",stage="write",durability="disk",le="0.06"}'
        values: 0+1000x9 9900+900x11
      - series: 'btrlog_node_append_seconds_bucket{job="btrlog",instance="n1",stage="write",durability="disk",le="0.1"}'
        values: 0+1000x9 10000+1000x11
      - series: 'btrlog_node_append_seconds_bucket{job="btrlog",instance="n1",stage="write",durability="disk",le="+Inf"}'
        values: 0+1000x9 10000+1000x11
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogAppendSlow"})',
         exp_samples: []}
      - {eval_time: 19m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogAppendSlow"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 20m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogAppendSlow"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogOverloadRefusals, in a shard
    interval: 1m
    input_series:
      - series: 'btrlog_node_overloaded_total{job="btrlog",instance="n1",shard="0"}'
        values: 0+0x9 1+1x11
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogOverloadRefusals"})',
         exp_samples: []}
      - {eval_time: 19m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogOverloadRefusals"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 20m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogOverloadRefusals"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogOverloadRefusals, in the HTTP server
    interval: 1m
    input_series:
      - series: 'btrlog_node_http_requests_total{job="btrlog",instance="n1",outcome="refused"}'
        values: 0+0x9 1+1x11
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogOverloadRefusals"})',
         exp_samples: []}
      - {eval_time: 19m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogOverloadRefusals"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 20m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogOverloadRefusals"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogFenceStorm
    interval: 1m
    input_series:
      - series: 'btrlog_node_fencings_total{job="btrlog",instance="n1",shard="0"}'
        values: 0+5x9 65+20x11
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogFenceStorm"})',
         exp_samples: []}
      - {eval_time: 19m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogFenceStorm"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 20m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogFenceStorm"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogEpochConflict
    interval: 1m
    input_series:
      - series: 'btrlog_node_refusals_total{job="btrlog",instance="n1",reason="conflict"}'
        values: 0+0x9 1+1x2
      - series: 'btrlog_node_refusals_total{job="btrlog",instance="n1",reason="fenced"}'
        values: 0+9x9 90+9x2
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogEpochConflict"})',
         exp_samples: []}
      - {eval_time: 10m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogEpochConflict"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 11m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogEpochConflict"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogArchiveDamaged
    interval: 1m
    input_series:
      - series: 'btrlog_cluster_findings{kind="archive_damaged",job="btrlog",instance="n1"}'
        values: 0x9 1x2
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogArchiveDamaged"})',
         exp_samples: []}
      - {eval_time: 10m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogArchiveDamaged"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 11m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogArchiveDamaged"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogRecordsReplaced
    interval: 1m
    input_series:
      - series: 'btrlog_node_contested_files{job="btrlog",instance="n1",state="replaced"}'
        values: 0+0x9 1+0x2
      - series: 'btrlog_node_contested_files{job="btrlog",instance="n1",state="unchecked"}'
        values: 1+0x12
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogRecordsReplaced"})',
         exp_samples: []}
      - {eval_time: 10m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogRecordsReplaced"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 11m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogRecordsReplaced"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogDroppedPackets, malformed
    interval: 1m
    input_series:
      - series: 'btrlog_node_datagrams_total{job="btrlog",instance="n1",event="bad"}'
        values: 0+30x9 870+600x16
      - series: 'btrlog_node_datagrams_total{job="btrlog",instance="n1",event="received"}'
        values: 0+9000x9 90000+9000x16
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDroppedPackets"})',
         exp_samples: []}
      - {eval_time: 24m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDroppedPackets"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 25m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDroppedPackets"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogDroppedPackets, forged
    interval: 1m
    input_series:
      - series: 'btrlog_node_unauthenticated_packets_total{job="btrlog",instance="n1",reason="forged"}'
        values: 0+0x9 600+600x16
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDroppedPackets"})',
         exp_samples: []}
      - {eval_time: 24m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDroppedPackets"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 25m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDroppedPackets"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogClientWindowFull
    interval: 1m
    input_series:
      - series: 'btrlog_client_window_in_use_records{job="btrlog",instance="n1"}'
        values: 900x9 1024x6
      - series: 'btrlog_client_window_records{job="btrlog",instance="n1"}'
        values: 1024x9 1024x6
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogClientWindowFull"})',
         exp_samples: []}
      - {eval_time: 14m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogClientWindowFull"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 15m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogClientWindowFull"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogCertExpiresIn14Days
    interval: 1m
    input_series:
      - series: 'btrlog_node_credential_expiry_seconds{job="btrlog",instance="n1",credential="ca"}'
        values: 1209600x9 1209599x61
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogCertExpiresIn14Days"})',
         exp_samples: []}
      - {eval_time: 69m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogCertExpiresIn14Days"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 70m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogCertExpiresIn14Days"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogCertExpiresIn2Days
    interval: 1m
    input_series:
      - series: 'btrlog_node_credential_expiry_seconds{job="btrlog",instance="n1",credential="certificate"}'
        values: 172800x9 172799x6
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogCertExpiresIn2Days"})',
         exp_samples: []}
      - {eval_time: 14m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogCertExpiresIn2Days"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 15m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogCertExpiresIn2Days"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogInsecureMode
    interval: 1m
    input_series:
      - series: 'btrlog_node_auth_mode{job="btrlog",instance="n1",mode="required"}'
        values: 1x9 stale
      - series: 'btrlog_node_auth_mode{job="btrlog",instance="n1",mode="insecure"}'
        values: _x10 1x61
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogInsecureMode"})',
         exp_samples: []}
      - {eval_time: 69m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogInsecureMode"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 70m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogInsecureMode"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogDenyListStale
    interval: 1m
    input_series:
      - series: 'btrlog_node_policy_age_seconds{job="btrlog",instance="n1"}'
        values: 30x9 31x6
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDenyListStale"})',
         exp_samples: []}
      - {eval_time: 14m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDenyListStale"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 15m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDenyListStale"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: one failover of many logs is no storm
    interval: 1m
    input_series:
      - series: 'btrlog_node_fencings_total{job="btrlog",instance="n1"}'
        values: 0x9 10000x20
    promql_expr_test:
      - {eval_time: 10m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogFenceStorm"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 13m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogFenceStorm"})',
         exp_samples: []}

  - name: a trend on an almost empty disk is no danger
    interval: 1m
    input_series:
      - series: 'btrlog_node_disk_available_bytes{job="btrlog",instance="n1"}'
        values: 1000x9 800-10x30
    promql_expr_test:
      - {eval_time: 20m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogDiskFullIn4Hours"})',
         exp_samples: []}

  - name: a long drain is no storm
    interval: 1m
    input_series:
      - series: 'btrlog_node_fencings_total{job="btrlog",instance="n1"}'
        values: 0+1000x20
      - series: 'btrlog_heal_moves_total{job="btrlog",instance="n2"}'
        values: 0+1000x20
    promql_expr_test:
      - {eval_time: 15m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogFenceStorm"})',
         exp_samples: []}

  - name: BtrlogKafkaGatewayDown
    interval: 1m
    input_series:
      - series: 'up{job="gateways",instance="k1"}'
        values: 1x9 0x3
      - series: 'btrlog_kafka_gateways{job="gateways",instance="k1"}'
        values: 2x9
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogKafkaGatewayDown"})',
         exp_samples: []}
      - {eval_time: 11m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogKafkaGatewayDown"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 12m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogKafkaGatewayDown"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogKafkaPartitionsWithoutLeader
    interval: 1m
    input_series:
      - series: 'btrlog_kafka_partitions_without_leader{job="gateways",instance="k1",cause="log"}'
        values: 0x9 1x2
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogKafkaPartitionsWithoutLeader"})',
         exp_samples: []}
      - {eval_time: 10m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogKafkaPartitionsWithoutLeader"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 11m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogKafkaPartitionsWithoutLeader"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogKafkaConsumerFallsBehind
    interval: 1m
    input_series:
      - series: 'btrlog_kafka_consumer_lag{job="gateways",instance="k1",group="g",topic="t"}'
        values: 5000x9 5001+1x16
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogKafkaConsumerFallsBehind"})',
         exp_samples: []}
      - {eval_time: 24m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogKafkaConsumerFallsBehind"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 25m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogKafkaConsumerFallsBehind"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogWritableInBothRegions
    interval: 1m
    input_series:
      - series: 'btrlog_cluster_mirror_split_logs{mirror="dr",job="btrlog",instance="n1"}'
        values: 0x9 1x2
      - series: 'btrlog_cluster_mirror_split_logs{mirror="dr",job="btrlog",instance="cut-off"}'
        values: 1x12
      - series: 'btrlog_cluster_mirror_split_logs{mirror="healthy",job="btrlog",instance="n1"}'
        values: 0x12
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogWritableInBothRegions"})',
         exp_samples: []}
      - {eval_time: 10m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogWritableInBothRegions"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 11m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogWritableInBothRegions"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogMirrorStopped
    interval: 1m
    input_series:
      - series: 'btrlog_cluster_mirror_stopped{mirror="dr",job="btrlog",instance="n1"}'
        values: 0x9 1x3
      - series: 'btrlog_cluster_mirror_stopped{mirror="dr",job="btrlog",instance="cut-off"}'
        values: 1x13
      - series: 'btrlog_cluster_mirror_stopped{mirror="healthy",job="btrlog",instance="n1"}'
        values: 0x13
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogMirrorStopped"})',
         exp_samples: []}
      - {eval_time: 11m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogMirrorStopped"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 12m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogMirrorStopped"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogCopyUnfollowed
    interval: 1m
    input_series:
      - series: 'btrlog_cluster_findings{kind="copy_unfollowed",job="btrlog",instance="n1"}'
        values: 0x9 1x6
      - series: 'btrlog_cluster_findings{kind="copy_unfollowed",job="btrlog",instance="cut-off"}'
        values: 1x16
      - series: 'btrlog_cluster_findings{kind="mirror_behind",job="btrlog",instance="n1"}'
        values: 1x16
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogCopyUnfollowed"})',
         exp_samples: []}
      - {eval_time: 14m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogCopyUnfollowed"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 15m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogCopyUnfollowed"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogRevocationNotCopied
    interval: 1m
    input_series:
      - series: 'btrlog_cluster_findings{kind="revocation_not_copied",job="btrlog",instance="n1"}'
        values: 0x9 1x6
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogRevocationNotCopied"})',
         exp_samples: []}
      - {eval_time: 14m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogRevocationNotCopied"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 15m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogRevocationNotCopied"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogMirrorMissesLog
    interval: 1m
    input_series:
      - series: 'btrlog_cluster_findings{kind="mirror_misses_log",job="btrlog",instance="n1"}'
        values: 0x9 1x6
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogMirrorMissesLog"})',
         exp_samples: []}
      - {eval_time: 14m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogMirrorMissesLog"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 15m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogMirrorMissesLog"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogMirrorBehind
    interval: 1m
    input_series:
      - series: 'btrlog_cluster_mirror_lag_seconds{mirror="dr",job="btrlog",instance="n1"}'
        values: 60x9 61x6
      - series: 'btrlog_cluster_mirror_lag_seconds{mirror="dr",job="btrlog",instance="cut-off"}'
        values: 61x16
      - series: 'btrlog_cluster_mirror_lag_seconds{mirror="healthy",job="btrlog",instance="n1"}'
        values: 0x16
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogMirrorBehind"})',
         exp_samples: []}
      - {eval_time: 14m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogMirrorBehind"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 15m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogMirrorBehind"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}

  - name: BtrlogMirrorCopyBroken
    interval: 1m
    input_series:
      - series: 'btrlog_cluster_mirror_broken_copies{mirror="dr",job="btrlog",instance="n1"}'
        values: 0x9 1x16
      - series: 'btrlog_cluster_mirror_broken_copies{mirror="dr",job="btrlog",instance="cut-off"}'
        values: 1x26
      - series: 'btrlog_cluster_mirror_broken_copies{mirror="healthy",job="btrlog",instance="n1"}'
        values: 0x26
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogMirrorCopyBroken"})',
         exp_samples: []}
      - {eval_time: 24m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogMirrorCopyBroken"})',
         exp_samples: [{labels: '{alertstate="pending"}', value: 1}]}
      - {eval_time: 25m, expr: 'count by (alertstate) (ALERTS{alertname="BtrlogMirrorCopyBroken"})',
         exp_samples: [{labels: '{alertstate="firing"}', value: 1}]}
