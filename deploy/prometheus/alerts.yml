# Alerts on the metrics of `zmsctl serve` and of services. Adjust the thresholds to your traffic.
groups:
  - name: zmsctl
    rules:
      - alert: ZmsNoController
        expr: absent(zmsctl_controller_leader == 1)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No failover controller is the leader, so no topic can fail over."
      - alert: ZmsRegistryDown
        expr: max(zmsctl_registry_connected) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No controller reaches ZooKeeper."
      - alert: ZmsClusterDown
        expr: max by (cluster) (zmsctl_cluster_up) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Cluster {{ $labels.cluster }} does not accept writes."
      - alert: ZmsClusterNearlyFull
        expr: max by (pool, cluster) (zmsctl_cluster_load_ratio) >= 0.8
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Cluster {{ $labels.cluster }} of pool {{ $labels.pool }} is nearly full."
      - alert: ZmsFailoverStuck
        expr: max by (topic) (zmsctl_topic_failover{state=~"waiting|failingOver"})
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Topic {{ $labels.topic }} has not left a cluster that is down."
      - alert: ZmsTopicUnprotected
        expr: max by (topic) (zmsctl_topic_failover{state!="protected"})
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Topic {{ $labels.topic }} is not protected; `zmsctl topic show` says why."
      - alert: ZmsPlainGroupLeftBehind
        expr: max by (topic, group) (zmsctl_plain_group{state!="moved"})
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.group }} has not followed {{ $labels.topic }}; see `zmsctl migrate status`."
      - alert: ZmsPlainGroupMissesRecords
        expr: >-
          max by (topic, group) (zmsctl_plain_group{state="missed"})
          or min by (topic, group) (zmsctl_plain_group_time_left_seconds) < 6 * 3600
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Group {{ $labels.group }} has missed records of {{ $labels.topic }}, or soon will."
      # Retries wait in their topic until they are due. Also exclude any group that uses `Subscriber::delay`.
      - alert: ZmsGroupLagging
        expr: >-
          max by (group) (zmsctl_group_lag{group!~"retry[.].*"}) > 1000
          and max by (group) (zmsctl_group_lag) > 300 * max by (group) (zmsctl_group_messages_per_second)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.group }} needs more than five minutes for its backlog."
      - alert: ZmsGroupRateUnknown
        expr: >-
          max by (group) (zmsctl_group_lag) > 1000
          unless max by (group) (zmsctl_group_messages_per_second)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.group }} has a backlog, and its rate is unknown."
      - alert: ZmsRetriesOverdue
        expr: >-
          max by (group) (zmsctl_group_retry_overdue_seconds) > 600
          unless max by (group) (zmsctl_group_retries_suspended) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Retries of group {{ $labels.group }} are due, and no member has run them."
      - alert: ZmsRetriesUnknown
        expr: >-
          min by (group) (zmsctl_group_retries_unknown) == 1
          unless max by (group) (zmsctl_group_retries_suspended) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Retries of group {{ $labels.group }} cannot be read; `zmsctl group lag` says why."
      - alert: ZmsMigrationStuck
        expr: max by (topic, phase) (zmsctl_migration_running)
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The migration of {{ $labels.topic }} stays in the phase {{ $labels.phase }}."
      - alert: ZmsMigrationUnattended
        expr: max by (topic) (zmsctl_migration_coordinators) == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "No coordinator is running the migration of {{ $labels.topic }}, so it does not advance."
      - alert: ZmsDataStale
        expr: min by (source) (zmsctl_source_stale) == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "No controller has current {{ $labels.source }}, so other alerts cannot fire."
      - alert: ZmsDoctorErrors
        expr: max(zmsctl_findings{severity="error"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "`zmsctl doctor` reports errors."
  - name: zms-services
    rules:
      - alert: ZmsSendsFail
        expr: >-
          sum by (messaging_destination_name) (
            rate(messaging_client_sent_messages_total{error_type!=""}[2m])) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Sends to {{ $labels.messaging_destination_name }} fail."
      - alert: ZmsSendsHeld
        expr: max by (job) (zms_producer_held) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Sends of {{ $labels.job }} wait for a route or a cutover."
      - alert: ZmsConsumerBlocked
        expr: max by (messaging_consumer_group_name) (zms_consumer_blocked) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "A message blocks group {{ $labels.messaging_consumer_group_name }}."
      # A counter's first sample can already be above 0, which `increase` does not see. The next two rules
      # therefore match a new series too.
      - alert: ZmsMessagesGivenUp
        expr: >-
          sum by (messaging_consumer_group_name) (
            (zms_consumer_given_up_total unless zms_consumer_given_up_total offset 10m)
            or increase(zms_consumer_given_up_total[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.messaging_consumer_group_name }} skips or dead-letters messages."
      - alert: ZmsRecordsPassedOver
        expr: >-
          sum by (messaging_consumer_group_name) (
            (zms_consumer_passed_over_total{zms_reason=~"retention|truncated|abandoned"}
              unless zms_consumer_passed_over_total offset 10m)
            or increase(zms_consumer_passed_over_total{zms_reason=~"retention|truncated|abandoned"}[10m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "Group {{ $labels.messaging_consumer_group_name }} has missed messages."
  # These need Prometheus's JMX exporter on the brokers, with kafka-jmx.yml.
  - name: kafka-brokers
    rules:
      - alert: ZmsBrokerNetworkThreadsBusy
        expr: avg by (instance, listener) (kafka_network_thread_idle_ratio) < 0.2
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The network threads for {{ $labels.listener }} on {{ $labels.instance }} are nearly never idle."
      - alert: ZmsBrokerRequestThreadsBusy
        expr: irate(kafka_request_threads_idle_seconds_total[5m]) < 0.2
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The request threads of broker {{ $labels.instance }} are nearly never idle."
