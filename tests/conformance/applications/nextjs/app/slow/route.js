import { setTimeout as sleep } from "node:timers/promises";

export async function GET() {
  return new Response(await sleep(1000, "done"));
}
