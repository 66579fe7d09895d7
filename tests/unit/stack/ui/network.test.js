// Run by test_page_modules.py under Node, next to a copy of the UI's static files.

import assert from "node:assert/strict";
import test from "node:test";

import { HEIGHT, WIDTH, ringLayout } from "./static/network/layout.js";

test("ringLayout gives distinct positions and keeps connected peers adjacent", () => {
  const peers = ["a", "b", "c", "d", "e"];
  const at = ringLayout(peers, [
    { peers: ["a", "d"] },
    { peers: ["d", "b"] },
    { peers: ["a", "gone"] },
  ]);
  assert.deepEqual([...at.keys()].slice(0, 3), ["a", "d", "b"]);
  assert.equal(new Set([...at.values()].map(({ x, y }) => `${x} ${y}`)).size, peers.length);
  for (const { x, y } of at.values()) assert.ok(x > 0 && x < WIDTH && y > 0 && y < HEIGHT);
  assert.equal(ringLayout([], []).size, 0);
  assert.equal(ringLayout(["alone"], []).get("alone").anchor, "middle");
});
