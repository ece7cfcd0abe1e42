# Configures Prometheus's JMX exporter for the alerts on brokers. Start each broker with
# KAFKA_OPTS=-javaagent:jmx_prometheus_javaagent.jar=9404:kafka-jmx.yml
includeObjectNames:
  - kafka.server:type=socket-server-metrics,*
  - kafka.server:type=KafkaRequestHandlerPool,name=RequestHandlerAvgIdlePercent
rules:
  # NetworkProcessorAvgIdlePercent covers all listeners, so an idle one would hide a busy one.
  - pattern: kafka.server<type=socket-server-metrics, listener=(.+), networkProcessor=(.+)><>io-wait-ratio
    name: kafka_network_thread_idle_ratio
    labels: { listener: $1, thread: $2 }
    help: The share of the time in which a network thread is idle.
    type: GAUGE
  - pattern: kafka.server<type=KafkaRequestHandlerPool, name=RequestHandlerAvgIdlePercent><>Count
    name: kafka_request_threads_idle_seconds_total
    help: The time for which the average request thread has been idle.
    type: COUNTER
    valueFactor: 0.000000001
