import { logger } from "../../lib/logger";

function getReport() {
  throw new Error("report store is unavailable");
}

export function GET() {
  try {
    return Response.json(getReport());
  } catch (error) {
    logger.error(error);
    return new Response(null, { status: 503 });
  }
}
