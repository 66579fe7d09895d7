import { Pool } from "pg";
import { logger } from "./logger";

export const pool = new Pool({ connectionTimeoutMillis: 2000 });
pool.on("error", (error) => logger.warn(error.message));

export async function getItem(id) {
  const { rows } = await pool.query("SELECT name FROM items WHERE id = $1", [id]);
  return rows[0];
}
