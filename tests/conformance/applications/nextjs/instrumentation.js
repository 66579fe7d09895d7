import { registerOTel } from "@vercel/otel";

export async function register() {
  if (process.env.NEXT_RUNTIME === "nodejs") {
    const remedies = process.env.WITH_REMEDIES ? await import("./lib/remedies") : {};
    registerOTel({ serviceName: "shop", ...remedies.options });

    const { startConsumer } = await import("./lib/emails");
    await startConsumer();
  }
}
