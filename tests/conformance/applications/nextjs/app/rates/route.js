export async function GET() {
  try {
    const response = await fetch(process.env.RATES_URL, { signal: AbortSignal.timeout(1000) });
    return Response.json(await response.json());
  } catch (error) {
    if (error.name !== "TimeoutError") throw error;
    return new Response(null, { status: 504 });
  }
}
