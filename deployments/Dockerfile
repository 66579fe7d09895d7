# ZeroState with all extras. Build: docker build -f deployments/Dockerfile -t zerostate .
FROM python:3.11-slim-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev libgmp-dev make
RUN python -m venv /opt/zerostate
COPY requirements-runtime.lock /source/
RUN /opt/zerostate/bin/pip install --no-cache-dir --require-hashes -r /source/requirements-runtime.lock
COPY . /source
RUN /opt/zerostate/bin/pip install --no-cache-dir --no-deps /source

FROM python:3.11-slim-bookworm
RUN apt-get update && apt-get install -y --no-install-recommends libgmp10 \
    && rm -rf /var/lib/apt/lists/* && install -d -o 10001 -g 10001 -m 700 /data
COPY --from=build /opt/zerostate /opt/zerostate
# /data may be the only writable directory, also for commands run with `kubectl exec`.
ENV PATH=/opt/zerostate/bin:$PATH XDG_DATA_HOME=/data TMPDIR=/data ZEROSTATE_JSON_LOGS=1
USER 10001:10001
VOLUME /data
ENTRYPOINT ["zerostate"]
CMD ["up"]
