# Stores data in ClickHouse. Set CLICKHOUSE_PASSWORD to the password for the new server.
#   docker compose -f zerostate.yml -f zerostate-clickhouse.yml up -d
services:
  zerostate:
    # Compose merges `environment` across files, but replaces `command`.
    environment:
      ZEROSTATE_STORE: clickhouse://clickhouse:8123/default
      <<: &user
        CLICKHOUSE_USER: zerostate
        CLICKHOUSE_PASSWORD: ${CLICKHOUSE_PASSWORD:?choose one}
    depends_on:
      clickhouse:
        condition: service_healthy

  clickhouse:
    image: clickhouse/clickhouse-server:26.3.9
    container_name: zs-clickhouse
    environment: *user
    ports:
      - "127.0.0.1:8123:8123"
    volumes:
      - clickhouse-data:/var/lib/clickhouse
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:8123/ping"]
      interval: 5s
      retries: 24
    restart: unless-stopped

volumes:
  clickhouse-data:
