# For each alert, one case in which it fires and a similar one in which it does not.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'zmsctl_controller_leader'
        values: 0x40
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsNoController
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations: { summary: "No failover controller is the leader, so no topic can fail over." }
  - interval: 1m
    input_series:
      - series: 'zmsctl_controller_leader{instance="x"}'
        values: 0x40
      - series: 'zmsctl_controller_leader{instance="y"}'
        values: 1x40
    alert_rule_test: [{ eval_time: 35m, alertname: ZmsNoController }]

  - interval: 1m
    input_series:
      - series: 'zmsctl_registry_connected'
        values: 0x40
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsRegistryDown
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations: { summary: "No controller reaches ZooKeeper." }
  - interval: 1m
    input_series:
      - series: 'zmsctl_registry_connected{instance="x"}'
        values: 0x40
      - series: 'zmsctl_registry_connected{instance="y"}'
        values: 1x40
    alert_rule_test: [{ eval_time: 35m, alertname: ZmsRegistryDown }]

  - interval: 1m
    input_series:
      - series: 'zmsctl_cluster_up{cluster="a"}'
        values: 0x40
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsClusterDown
        exp_alerts:
          - exp_labels: { severity: critical, cluster: a }
            exp_annotations: { summary: "Cluster a does not accept writes." }
  - interval: 1m
    input_series:
      - series: 'zmsctl_cluster_up{cluster="a",instance="x"}'
        values: 0x40
      - series: 'zmsctl_cluster_up{cluster="a",instance="y"}'
        values: 1x40
    alert_rule_test: [{ eval_time: 35m, alertname: ZmsClusterDown }]

  - interval: 1m
    input_series:
      - series: 'zmsctl_topic_failover{topic="orders",state="waiting"}'
        values: 1x40
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsFailoverStuck
        exp_alerts:
          - exp_labels: { severity: critical, topic: orders }
            exp_annotations: { summary: "Topic orders has not left a cluster that is down." }
  - interval: 1m
    input_series:
      - series: 'zmsctl_topic_failover{topic="orders",state="draining"}'
        values: 1x40
    alert_rule_test: [{ eval_time: 35m, alertname: ZmsFailoverStuck }]

  - interval: 1m
    input_series:
      - series: 'zmsctl_topic_failover{topic="orders",state="unprotected"}'
        values: 1x40
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsTopicUnprotected
        exp_alerts:
          - exp_labels: { severity: warning, topic: orders }
            exp_annotations: { summary: "Topic orders is not protected; `zmsctl topic show` says why." }
  - interval: 1m
    input_series:
      - series: 'zmsctl_topic_failover{topic="orders",state="protected"}'
        values: 1x40
    alert_rule_test: [{ eval_time: 35m, alertname: ZmsTopicUnprotected }]

  - interval: 1m
    input_series:
      - series: 'zmsctl_group_lag{group="billing"}'
        values: 5000x40
      - series: 'zmsctl_group_messages_per_second{group="billing"}'
        values: 0x40
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsGroupLagging
        exp_alerts:
          - exp_labels: { severity: warning, group: billing }
            exp_annotations: { summary: "Group billing needs more than five minutes for its backlog." }
  - interval: 1m
    input_series:
      - series: 'zmsctl_group_lag{group="billing"}'
        values: 5000x40
      - series: 'zmsctl_group_messages_per_second{group="billing"}'
        values: 900x40
    alert_rule_test: [{ eval_time: 35m, alertname: ZmsGroupLagging }]

  - interval: 1m
    input_series:
      - series: 'zmsctl_group_lag{group="billing"}'
        values: 5000x40
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsGroupRateUnknown
        exp_alerts:
          - exp_labels: { severity: warning, group: billing }
            exp_annotations: { summary: "Group billing has a backlog, and its rate is unknown." }
  - interval: 1m
    input_series:
      - series: 'zmsctl_group_lag{group="billing"}'
        values: 5000x40
      - series: 'zmsctl_group_messages_per_second{group="billing"}'
        values: 900x40
    alert_rule_test: [{ eval_time: 35m, alertname: ZmsGroupRateUnknown }]

  # Only billing is overdue for long without being suspended.
  - interval: 1m
    input_series:
      - series: 'zmsctl_group_retry_overdue_seconds{group="billing",cluster="a"}'
        values: 0+60x40
      - series: 'zmsctl_group_retries_suspended{group="billing",cluster="a"}'
        values: 0x40
      - series: 'zmsctl_group_retry_overdue_seconds{group="suspended",cluster="a"}'
        values: 0+60x40
      - series: 'zmsctl_group_retries_suspended{group="suspended",cluster="a"}'
        values: 1x40
      - series: 'zmsctl_group_retry_overdue_seconds{group="punctual",cluster="a"}'
        values: 5x40
      - series: 'zmsctl_group_retries_suspended{group="punctual",cluster="a"}'
        values: 0x40
      - series: 'zmsctl_group_retry_overdue_seconds{group="resumed",cluster="a"}'
        values: 0x32 9000 9000 0x6
      - series: 'zmsctl_group_retries_suspended{group="resumed",cluster="a"}'
        values: 0x40
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsRetriesOverdue
        exp_alerts:
          - exp_labels: { severity: warning, group: billing }
            exp_annotations: { summary: "Retries of group billing are due, and no member has run them." }
      - { eval_time: 34m, alertname: ZmsRetriesUnknown }

  # One of two controllers can read the retries of audit.
  - interval: 1m
    input_series:
      - series: 'zmsctl_group_retries_unknown{group="billing",cluster="a"}'
        values: 1x40
      - series: 'zmsctl_group_retries_suspended{group="billing",cluster="a"}'
        values: 0x40
      - series: 'zmsctl_group_retries_unknown{group="suspended",cluster="a"}'
        values: 1x40
      - series: 'zmsctl_group_retries_suspended{group="suspended",cluster="a"}'
        values: 1x40
      - series: 'zmsctl_group_retries_unknown{group="audit",cluster="a",instance="x"}'
        values: 1x40
      - series: 'zmsctl_group_retries_unknown{group="audit",cluster="a",instance="y"}'
        values: 0x40
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsRetriesUnknown
        exp_alerts:
          - exp_labels: { severity: warning, group: billing }
            exp_annotations: { summary: "Retries of group billing cannot be read; `zmsctl group lag` says why." }
      - { eval_time: 35m, alertname: ZmsRetriesOverdue }

  - interval: 1m
    input_series:
      - series: 'zmsctl_migration_running{topic="orders",phase="drain"}'
        values: 1x40
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsMigrationStuck
        exp_alerts:
          - exp_labels: { severity: warning, topic: orders, phase: drain }
            exp_annotations: { summary: "The migration of orders stays in the phase drain." }
  - interval: 1m
    input_series:
      - series: 'zmsctl_migration_running{topic="orders",phase="drain"}'
        values: 1x20 stale
    alert_rule_test: [{ eval_time: 35m, alertname: ZmsMigrationStuck }]

  - interval: 1m
    input_series:
      - series: 'zmsctl_migration_coordinators{topic="orders"}'
        values: 1 1 0x5
    alert_rule_test:
      - { eval_time: 3m, alertname: ZmsMigrationUnattended }
      - eval_time: 5m
        alertname: ZmsMigrationUnattended
        exp_alerts:
          - exp_labels: { severity: warning, topic: orders }
            exp_annotations:
              summary: "No coordinator is running the migration of orders, so it does not advance."

  - interval: 1m
    input_series:
      - series: 'zmsctl_source_stale{source="traffic"}'
        values: 1x40
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsDataStale
        exp_alerts:
          - exp_labels: { severity: warning, source: traffic }
            exp_annotations: { summary: "No controller has current traffic, so other alerts cannot fire." }
  - interval: 1m
    input_series:
      - series: 'zmsctl_source_stale{source="traffic"}'
        values: 0x40
    alert_rule_test: [{ eval_time: 35m, alertname: ZmsDataStale }]

  - interval: 1m
    input_series:
      - series: 'zmsctl_findings{severity="error"}'
        values: 2x40
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsDoctorErrors
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations: { summary: "`zmsctl doctor` reports errors." }
  - interval: 1m
    input_series:
      - series: 'zmsctl_findings{severity="error"}'
        values: 0x40
      - series: 'zmsctl_findings{severity="warning"}'
        values: 2x40
    alert_rule_test: [{ eval_time: 35m, alertname: ZmsDoctorErrors }]

  - interval: 1m
    input_series:
      - series: 'messaging_client_sent_messages_total{messaging_destination_name="orders",error_type="x"}'
        values: 0+5x40
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsSendsFail
        exp_alerts:
          - exp_labels: { severity: critical, messaging_destination_name: orders }
            exp_annotations: { summary: "Sends to orders fail." }
  - interval: 1m
    input_series:
      - series: 'messaging_client_sent_messages_total{messaging_destination_name="orders"}'
        values: 0+5x40
    alert_rule_test: [{ eval_time: 35m, alertname: ZmsSendsFail }]

  - interval: 1m
    input_series:
      - series: 'zms_producer_held{job="shop"}'
        values: 9x40
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsSendsHeld
        exp_alerts:
          - exp_labels: { severity: critical, job: shop }
            exp_annotations: { summary: "Sends of shop wait for a route or a cutover." }
  - interval: 1m
    input_series:
      - series: 'zms_producer_held{job="shop"}'
        values: 0x34 9 0x4
    alert_rule_test: [{ eval_time: 35m, alertname: ZmsSendsHeld }]

  - interval: 1m
    input_series:
      - series: 'zms_consumer_blocked{messaging_consumer_group_name="billing"}'
        values: 1x40
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsConsumerBlocked
        exp_alerts:
          - exp_labels: { severity: critical, messaging_consumer_group_name: billing }
            exp_annotations: { summary: "A message blocks group billing." }
  - interval: 1m
    input_series:
      - series: 'zms_consumer_blocked{messaging_consumer_group_name="billing"}'
        values: 0x40
    alert_rule_test: [{ eval_time: 35m, alertname: ZmsConsumerBlocked }]

  - interval: 1m
    input_series:
      - series: 'zms_consumer_given_up_total{messaging_consumer_group_name="billing"}'
        values: 0x30 1x9
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsMessagesGivenUp
        exp_alerts:
          - exp_labels: { severity: warning, messaging_consumer_group_name: billing }
            exp_annotations: { summary: "Group billing skips or dead-letters messages." }
  - interval: 1m
    input_series:
      - series: 'zms_consumer_given_up_total{messaging_consumer_group_name="billing"}'
        values: 4x40
    alert_rule_test: [{ eval_time: 35m, alertname: ZmsMessagesGivenUp }]

  - interval: 1m
    input_series:
      - series: 'zms_consumer_passed_over_total{messaging_consumer_group_name="billing",zms_reason="retention"}'
        values: 0x30 7x9
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsRecordsPassedOver
        exp_alerts:
          - exp_labels: { severity: critical, messaging_consumer_group_name: billing }
            exp_annotations: { summary: "Group billing has missed messages." }
  - interval: 1m
    input_series:
      - series: 'zms_consumer_passed_over_total{messaging_consumer_group_name="billing",zms_reason="retention"}'
        values: _x30 500x20
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsRecordsPassedOver
        exp_alerts:
          - exp_labels: { severity: critical, messaging_consumer_group_name: billing }
            exp_annotations: { summary: "Group billing has missed messages." }
      - { eval_time: 45m, alertname: ZmsRecordsPassedOver }
  - interval: 1m
    input_series:
      - series: 'zms_consumer_passed_over_total{messaging_consumer_group_name="billing",zms_reason="seek"}'
        values: 0x30 7x9
    alert_rule_test: [{ eval_time: 35m, alertname: ZmsRecordsPassedOver }]

  - interval: 1m
    input_series:
      - series: 'zmsctl_cluster_load_ratio{pool="main",cluster="a"}'
        values: 0.8x40
      - series: 'zmsctl_cluster_load_ratio{pool="main",cluster="b"}'
        values: 0.7x40
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsClusterNearlyFull
        exp_alerts:
          - exp_labels: { severity: warning, pool: main, cluster: a }
            exp_annotations: { summary: "Cluster a of pool main is nearly full." }

  - interval: 1m
    input_series:
      - series: 'kafka_network_thread_idle_ratio{instance="busy",listener="CLIENT"}'
        values: 0.1x40
      - series: 'kafka_network_thread_idle_ratio{instance="busy",listener="REPLICATION"}'
        values: 0.3x40
      - series: 'kafka_request_threads_idle_seconds_total{instance="busy"}'
        values: 0+6x40
      - series: 'kafka_request_threads_idle_seconds_total{instance="idle"}'
        values: 0+18x40
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsBrokerNetworkThreadsBusy
        exp_alerts:
          - exp_labels: { severity: critical, instance: busy, listener: CLIENT }
            exp_annotations: { summary: "The network threads for CLIENT on busy are nearly never idle." }
      - eval_time: 35m
        alertname: ZmsBrokerRequestThreadsBusy
        exp_alerts:
          - exp_labels: { severity: critical, instance: busy }
            exp_annotations: { summary: "The request threads of broker busy are nearly never idle." }

  - interval: 1m
    input_series:
      - series: 'zmsctl_plain_group{topic="orders",group="lake",state="moved"}'
        values: 1x40
      - series: 'zmsctl_plain_group{topic="orders",group="nightly",state="ready"}'
        values: 1x40
      - series: 'zmsctl_plain_group_time_left_seconds{topic="orders",group="nightly"}'
        values: 22800-60x40
      - series: 'zmsctl_plain_group{topic="orders",group="audit",state="missed"}'
        values: 1x10
    alert_rule_test:
      - eval_time: 35m
        alertname: ZmsPlainGroupLeftBehind
        exp_alerts:
          - exp_labels: { severity: warning, topic: orders, group: nightly }
            exp_annotations: { summary: "Group nightly has not followed orders; see `zmsctl migrate status`." }
      - eval_time: 5m
        alertname: ZmsPlainGroupMissesRecords
        exp_alerts:
          - exp_labels: { severity: critical, topic: orders, group: audit }
            exp_annotations: { summary: "Group audit has missed records of orders, or soon will." }
      - eval_time: 35m
        alertname: ZmsPlainGroupMissesRecords
        exp_alerts:
          - exp_labels: { severity: critical, topic: orders, group: nightly }
            exp_annotations: { summary: "Group nightly has missed records of orders, or soon will." }
