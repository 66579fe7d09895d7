// Run by test_page_modules.py under Node.

import assert from "node:assert/strict";
import test from "node:test";

import { untrustedName, untrustedText } from "./static/base/dom.js";

test("only names are rewritten, and their tooltip is the recorded form", (context) => {
  const element = {
    setAttribute(name, value) {
      this[name] = value;
    },
    append(text) {
      this.text = text;
    },
  };
  globalThis.document = { createElement: () => Object.create(element) };
  context.after(() => delete globalThis.document);
  const route = "^books/(?P<pk>[0-9]+)/$";

  assert.equal(untrustedText(route).text, route);
  assert.deepEqual(
    { ...untrustedName(route, "main") },
    { class: "main", title: route, text: "/books/{pk}/" },
  );
});
