# An alternative to `zerostate up`, with the same ports and query API. The OpenTelemetry
# Collector receives OTLP, Jaeger v2 stores traces, Loki stores logs, Prometheus evaluates
# metrics and alerts, and Grafana serves dashboards. See README.md in this directory.
name: zerostate

services:
  otel-collector:
    image: otel/opentelemetry-collector-contrib:0.165.0
    container_name: zs-otel-collector
    command: ["--config=/etc/otelcol-contrib/config.yaml"]
    # No Docker health check: the image has no shell or HTTP client.
    # From the host, use http://127.0.0.1:13133/
    depends_on:
      jaeger:
        condition: service_healthy
    ports:
      - "127.0.0.1:4317:4317" # OTLP/gRPC
      - "127.0.0.1:4318:4318" # OTLP/HTTP
      - "127.0.0.1:13133:13133" # health
    volumes:
      - ./otel-collector-config.yaml:/etc/otelcol-contrib/config.yaml:ro
    restart: unless-stopped
    mem_limit: 512m

  jaeger:
    image: jaegertracing/jaeger:2.20.0
    container_name: zs-jaeger
    command: ["--config=/etc/jaeger/config.yaml"]
    depends_on:
      jaeger-data:
        condition: service_completed_successfully
    ports:
      - "127.0.0.1:16686:16686" # UI and query API; other ports stay internal
    volumes:
      - ./jaeger-config.yaml:/etc/jaeger/config.yaml:ro
      - jaeger-data:/badger
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:13133/status"]
      interval: 5s
      timeout: 3s
      retries: 12
      start_period: 5s
    restart: unless-stopped
    mem_limit: 1g

  loki:
    image: grafana/loki:3.7.4
    container_name: zs-loki
    command: ["-config.file=/etc/loki/local-config.yaml"]
    ports:
      - "127.0.0.1:3100:3100"
    volumes:
      - loki-data:/loki
    restart: unless-stopped

  prometheus:
    image: prom/prometheus:v3.17.0
    container_name: zs-prometheus
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      # Exemplars link latency charts to traces.
      - --enable-feature=exemplar-storage
    ports:
      - "127.0.0.1:9090:9090"
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./rules.yml:/etc/prometheus/rules.yml:ro
      - prometheus-data:/prometheus
    restart: unless-stopped

  alertmanager:
    image: prom/alertmanager:v0.34.1
    container_name: zs-alertmanager
    command: ["--config.file=/etc/alertmanager/alertmanager.yml"]
    ports:
      - "127.0.0.1:9093:9093"
    volumes:
      - ./alertmanager.yml:/etc/alertmanager/alertmanager.yml:ro
    restart: unless-stopped

  grafana:
    image: grafana/grafana:13.1.1
    container_name: zs-grafana
    # Lets the same data sources work here and with `zerostate up`.
    network_mode: host
    environment:
      GF_SERVER_HTTP_ADDR: 127.0.0.1
      GF_SERVER_HTTP_PORT: 3000
    volumes:
      - ./grafana:/etc/grafana/provisioning:ro
      - grafana-data:/var/lib/grafana
    restart: unless-stopped

  # Jaeger runs as user 10001, but Docker creates volumes owned by root. This init
  # container changes the owner and exits.
  jaeger-data:
    image: jaegertracing/jaeger:2.20.0
    container_name: zs-jaeger-data
    user: root
    network_mode: none
    entrypoint: ["/bin/sh", "-c"]
    command: ["mkdir -p /badger/keys /badger/values && chown -R 10001:10001 /badger"]
    volumes:
      - jaeger-data:/badger

volumes:
  jaeger-data:
  loki-data:
  prometheus-data:
  grafana-data:
