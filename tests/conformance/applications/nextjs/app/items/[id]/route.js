import { getItem } from "../../../lib/database";

export async function GET(request, { params }) {
  const { id } = await params;
  return Response.json(await getItem(id));
}
