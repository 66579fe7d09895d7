// @ts-check
// Service colours, and theme colours resolved for canvas drawing.

/** Number of service colours in base.css. */
const PALETTE_SIZE = 12;

/**
 * Assign a colour to each service. The assignment is stable for a given set of services.
 *
 * @param {Iterable<string>} services
 * @returns {(service: string) => string} The CSS class that sets `--service`.
 */
export function serviceColours(services) {
  const order = [...new Set(services)].sort();
  const classes = new Map(order.map((name, index) => [name, `svc-${index % PALETTE_SIZE}`]));
  // A name qualified as `namespace/name` falls back to the colour of the plain name.
  return (service) =>
    classes.get(service) ?? classes.get(service.slice(service.indexOf("/") + 1)) ?? "svc-none";
}

/**
 * Resolve a CSS custom property to a colour in the current theme.
 *
 * @param {string} property A custom property of base.css: "--accent".
 * @param {string} [className] The class that defines the property, if it is not global: "svc-3".
 */
export function canvasColour(property, className = "") {
  const probe = document.createElement("i");
  probe.className = className;
  probe.style.color = `var(${property})`;
  document.body.append(probe);
  const { color } = getComputedStyle(probe);
  probe.remove();
  return color;
}
