# ZooKeeper and the Kafka clusters `a` and `b`, one broker each, published on loopback only.
#   docker compose up --detach --wait
#   export ZMS_ZK=127.0.0.1:2181 ZMS_KAFKA_A=127.0.0.1:9092 ZMS_KAFKA_B=127.0.0.1:9192
#   docker compose down --volumes
# Without docker: ./dev services up
#
# With the RocketMQ cluster `r`:
#   docker compose --profile rocketmq up --detach --wait
#   export ZMS_ROCKETMQ=127.0.0.1:9876
#
# With metrics: Prometheus, which asks the example `prometheus` on this machine, and Grafana with a dashboard, without login.
# Both share this machine's network, and listen on loopback only.
#   docker compose --profile metrics up --detach --wait
#   cargo run --bin prometheus
#   http://127.0.0.1:3000/d/zms
name: zms

x-kafka: &kafka
  image: apache/kafka:4.4.0
  healthcheck:
    test: ["CMD", "/opt/kafka/bin/kafka-broker-api-versions.sh", "--bootstrap-server", "localhost:19092"]
    interval: 5s
    timeout: 15s
    retries: 24

x-settings: &settings
  KAFKA_NODE_ID: "1"
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:19093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CLIENT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "1"
  KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: "1"
  KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: "1"
  KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR: "1"
  KAFKA_SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR: "1"
  KAFKA_HEAP_OPTS: -Xms128m -Xmx512m

services:
  zookeeper:
    image: zookeeper:3.9.6
    ports: ["127.0.0.1:2181:2181"]
    environment:
      ZOO_4LW_COMMANDS_WHITELIST: srvr
      ZOO_ADMINSERVER_ENABLED: "false"
      JVMFLAGS: -Xmx256m
    healthcheck:
      test: ["CMD", "zkServer.sh", "status"]
      interval: 2s
      timeout: 10s
      retries: 30

  kafka-a:
    <<: *kafka
    ports: ["127.0.0.1:9092:9092"]
    environment:
      <<: *settings
      CLUSTER_ID: emtzLWNsdXN0ZXItYS0wMQ
      KAFKA_LISTENERS: CLIENT://:9092,INTERNAL://:19092,CONTROLLER://:19093
      KAFKA_ADVERTISED_LISTENERS: CLIENT://127.0.0.1:9092,INTERNAL://localhost:19092

  kafka-b:
    <<: *kafka
    ports: ["127.0.0.1:9192:9192"]
    environment:
      <<: *settings
      CLUSTER_ID: emtzLWNsdXN0ZXItYi0wMQ
      KAFKA_LISTENERS: CLIENT://:9192,INTERNAL://:19092,CONTROLLER://:19093
      KAFKA_ADVERTISED_LISTENERS: CLIENT://127.0.0.1:9192,INTERNAL://localhost:19092

  rocketmq-namesrv:
    image: apache/rocketmq:5.5.1
    profiles: [rocketmq]
    command: [sh, mqnamesrv]
    # The broker shares this container's network, so that the address it registers works on both sides.
    ports: ["127.0.0.1:9876:9876", "127.0.0.1:10911:10911"]
    environment:
      JAVA_OPT_EXT: -Xms128m -Xmx128m -Xmn64m
    healthcheck:
      test: ["CMD", "bash", "-c", "</dev/tcp/127.0.0.1/9876"]
      interval: 2s
      timeout: 10s
      retries: 30

  rocketmq-broker:
    image: apache/rocketmq:5.5.1
    profiles: [rocketmq]
    network_mode: service:rocketmq-namesrv
    depends_on:
      rocketmq-namesrv:
        condition: service_healthy
    command: [sh, mqbroker, -n, "127.0.0.1:9876", -c, /etc/rocketmq-broker.conf]
    configs:
      - source: rocketmq-broker
        target: /etc/rocketmq-broker.conf
    environment:
      JAVA_OPT_EXT: -Xms256m -Xmx768m -Xmn128m
    healthcheck:
      test: ["CMD", "sh", "-c", "sh mqadmin clusterList -n 127.0.0.1:9876 | grep -q broker-a"]
      interval: 5s
      timeout: 30s
      retries: 24

  prometheus:
    image: prom/prometheus:v3.5.0
    profiles: [metrics]
    network_mode: host
    command: [--config.file=/etc/prometheus/prometheus.yml, "--web.listen-address=127.0.0.1:9090"]
    volumes: ["./examples/grafana/prometheus.yml:/etc/prometheus/prometheus.yml:ro"]

  grafana:
    image: grafana/grafana:12.1.0
    profiles: [metrics]
    network_mode: host
    environment:
      GF_SERVER_HTTP_ADDR: 127.0.0.1
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_ANALYTICS_REPORTING_ENABLED: "false"
    volumes:
      - ./examples/grafana/datasources.yml:/etc/grafana/provisioning/datasources/zms.yml:ro
      - ./examples/grafana/dashboards.yml:/etc/grafana/provisioning/dashboards/zms.yml:ro
      - ./examples/grafana/dashboard.json:/var/lib/grafana/dashboards/zms.json:ro

configs:
  rocketmq-broker:
    content: |
      brokerName=broker-a
      brokerIP1=127.0.0.1
      autoCreateTopicEnable=false
      autoCreateSubscriptionGroup=false
      maxMessageSize=1048588
      fileReservedTime=168
