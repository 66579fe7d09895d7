# Runs the build of a profile. The RabbitMQ connector takes the parts of a URL separately.
[[ $AMQP_URL =~ ^amqp://(.+):(.+)@(.+):([0-9]+)/(.+)$ ]] || exit 1
exec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC \
    -Drabbitmq-username="${BASH_REMATCH[1]}" \
    -Drabbitmq-password="${BASH_REMATCH[2]}" \
    -Drabbitmq-host="${BASH_REMATCH[3]}" \
    -Drabbitmq-port="${BASH_REMATCH[4]}" \
    -Drabbitmq-virtual-host="${BASH_REMATCH[5]}" \
    -jar "target/$1/quarkus-app/quarkus-run.jar"
