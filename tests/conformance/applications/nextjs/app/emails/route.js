import { getChannel } from "../../lib/emails";

export async function POST(request) {
  const channel = await getChannel();
  channel.sendToQueue("emails", Buffer.from(request.nextUrl.searchParams.get("number")));
  return new Response(null, { status: 202 });
}
