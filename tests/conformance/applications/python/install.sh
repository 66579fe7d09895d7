# Create the environment of a setup: install.sh opentelemetry|zerostate FRAMEWORK SERVER
set -euo pipefail
launcher=$1 framework=$2 server=$3
venv=venvs/$framework-$launcher

install() {
    "$PYTHON" -m uv pip install --quiet --python "$venv" --constraints constraints.txt "$@"
}

"$PYTHON" -m uv venv --quiet --allow-existing --python "$PYTHON" "$venv"
install "$framework" "$server" "psycopg[binary]" pika requests
if [ "$launcher" = opentelemetry ]; then
    install opentelemetry-distro opentelemetry-exporter-otlp
    "$venv/bin/opentelemetry-bootstrap" --action requirements | install --requirements -
else
    # The compiled modules take minutes to build, and send the same telemetry.
    CC=no-compiler install --reinstall-package zerostate "$REPOSITORY[instrumentations]"
fi
