// A bundled package cannot be instrumented. Next.js already excludes pg and pino.
module.exports = { serverExternalPackages: ["amqplib"] };
