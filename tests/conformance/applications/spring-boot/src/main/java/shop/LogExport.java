package shop;

import ch.qos.logback.classic.Logger;
import io.opentelemetry.api.OpenTelemetry;
import io.opentelemetry.instrumentation.logback.appender.v1_0.OpenTelemetryAppender;
import org.slf4j.LoggerFactory;
import org.springframework.stereotype.Component;

/** The export of log records. Only the remedied setup compiles this class. */
@Component
class LogExport {
    LogExport(OpenTelemetry telemetry) {
        var root = (Logger) LoggerFactory.getLogger(Logger.ROOT_LOGGER_NAME);
        var appender = new OpenTelemetryAppender();
        appender.setContext(root.getLoggerContext());
        appender.start();
        root.addAppender(appender);
        OpenTelemetryAppender.install(telemetry);
    }
}
