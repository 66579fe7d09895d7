# ZeroState with all extras, or with `--target stack` only the tracing stack.
#   docker build -f deployments/Dockerfile -t zerostate .
FROM python:3.11-slim-bookworm AS base

FROM base AS tools
RUN apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev libgmp-dev make
RUN python -m venv /opt/zerostate

FROM tools AS wheel
COPY . /source
RUN /opt/zerostate/bin/pip wheel --no-cache-dir --no-deps --wheel-dir /wheel /source

FROM tools AS build-stack
COPY requirements/stack.lock /source/requirements/
RUN /opt/zerostate/bin/pip install --no-cache-dir --require-hashes -r /source/requirements/stack.lock
COPY --from=wheel /wheel /wheel
# Then remove what the stack never loads: installers, test suites, C headers, Arrow Flight,
# the binding of zstandard for PyPy, and the debug symbols of the packages that have many.
RUN /opt/zerostate/bin/pip install --no-cache-dir --no-deps /wheel/*.whl \
    && /opt/zerostate/bin/pip uninstall --yes pip setuptools \
    && cd /opt/zerostate/lib/python3.11/site-packages \
    && find numpy pyarrow -name tests -type d -prune -exec rm -r {} + \
    && rm -r pyarrow/include pyarrow/*flight* zstandard/_cffi* \
    && find clickhouse_connect lz4 nacl uvloop yaml zstandard -name '*.so' -exec strip --strip-debug {} +

FROM tools AS build
COPY requirements/runtime.lock /source/requirements/
RUN /opt/zerostate/bin/pip install --no-cache-dir --require-hashes -r /source/requirements/runtime.lock
COPY --from=wheel /wheel /wheel
RUN /opt/zerostate/bin/pip install --no-cache-dir --no-deps /wheel/*.whl

FROM base AS runtime
RUN install -d -o 10001 -g 10001 -m 700 /data
COPY deployments/healthcheck.py /opt/healthcheck.py
# The checkout's umask may have hidden the file from other users.
RUN chmod 644 /opt/healthcheck.py
# /data may be the only writable directory, also for commands run with `kubectl exec`.
# With `auto`, the stack stays on loopback if the container uses the host's network.
ENV PATH=/opt/zerostate/bin:$PATH XDG_DATA_HOME=/data TMPDIR=/data ZEROSTATE_JSON_LOGS=1 ZEROSTATE_HOST=auto ZEROSTATE_HEALTH_SOCKET=1
EXPOSE 4317 4318 16686
# The first start after an upgrade may migrate the data, which can take minutes.
HEALTHCHECK --interval=10s --timeout=10s --start-period=5m CMD ["python", "-I", "-S", "/opt/healthcheck.py"]
VOLUME /data
ENTRYPOINT ["zerostate"]
CMD ["up"]

FROM runtime AS stack
COPY --from=build-stack /opt/zerostate /opt/zerostate
USER 10001:10001

# The last stage is the default target.
FROM runtime AS full
RUN apt-get update && apt-get install -y --no-install-recommends libgmp10 \
    && rm -rf /var/lib/apt/lists/*
COPY --from=build /opt/zerostate /opt/zerostate
USER 10001:10001
