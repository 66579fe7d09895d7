export function POST(request) {
  throw new Error(`card declined for order ${request.nextUrl.searchParams.get("order")}`);
}
