"""HTTP query APIs: Jaeger, Tempo, Prometheus and the native ``/api/zs``."""
