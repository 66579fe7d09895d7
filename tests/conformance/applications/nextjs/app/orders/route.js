import { getItem, pool } from "../../lib/database";

export async function GET() {
  const { rows } = await pool.query("SELECT id, item_id FROM orders");
  for (const order of rows) {
    order.item = await getItem(order.item_id);
  }
  return Response.json(rows);
}
