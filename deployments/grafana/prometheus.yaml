# Scrapes the span metrics of `zerostate up` on the same host.
scrape_configs:
  - job_name: zerostate
    scrape_interval: 15s
    # If the stack runs with --host, add a read token:
    # authorization: { credentials: TOKEN }
    static_configs:
      - targets: ["127.0.0.1:16686"]
