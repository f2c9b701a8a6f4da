# One member of a Patroni 4 cluster whose commits wait for BtrLog. See integrations/postgres/README.md.
#
# For each member, change its name db1 and its address 10.0.0.11. Give Patroni's environment BTRLOG_NODES, and a PATH
# with btrlog in it. "make demo-pg-failover" runs this file.
scope: orders
name: db1
restapi:
  listen: 10.0.0.11:8008
  connect_address: 10.0.0.11:8008
etcd3:
  hosts: 10.0.0.5:2379

bootstrap:
  # To rebuild a lost cluster from its log, add this line and use a new scope.
  # method: from_log
  from_log:
    command: btrlog pg restore --no-start /var/lib/postgresql/orders
    no_params: true
    keep_existing_recovery_conf: true
  initdb: [data-checksums, {encoding: UTF8}]
  # For a running cluster, apply this section with "patronictl edit-config".
  dcs:
    ttl: 20
    loop_wait: 2
    retry_timeout: 5
    synchronous_mode: false  # it would overwrite synchronous_standby_names
    maximum_lag_on_failover: 1099511627776  # the hook brings a replica up to date
    ignore_slots:
      - {name: btrlog, type: physical}
    postgresql:
      use_pg_rewind: true
      parameters:
        synchronous_standby_names: btrlog
        max_slot_wal_keep_size: 50GB
      recovery_conf:
        # A replica outlasts an outage of the log. The hook checks that it has all WAL.
        restore_command: >-
          test -e standby.signal || trap "exit 255" EXIT;
          btrlog pg wal-get %f %p; [ $? = 1 -o -e %p ] && trap - EXIT; [ -e %p ]
      pg_hba:
        - host replication btrlog,replicator 10.0.0.0/24 scram-sha-256
        - host all all 10.0.0.0/24 scram-sha-256

postgresql:
  listen: 10.0.0.11:5432
  connect_address: 10.0.0.11:5432
  data_dir: /var/lib/postgresql/orders
  pgpass: /var/lib/postgresql/patroni.pgpass
  authentication:
    superuser: {username: postgres, password: change-me}
    replication: {username: replicator, password: change-me-too}
  # The DSN names this member. Patroni's lock admits one candidate, so a seal as old as the lock's ttl has no owner.
  pre_promote: >-
    btrlog pg promote /var/lib/postgresql/orders --replace-after 20s
    'host=10.0.0.11 port=5432 user=btrlog passfile=/var/lib/postgresql/btrlog.pgpass'
  create_replica_methods: [from_log, basebackup]
  from_log:
    command: btrlog pg restore --standby --no-start /var/lib/postgresql/orders
    no_params: true
    no_leader: true
