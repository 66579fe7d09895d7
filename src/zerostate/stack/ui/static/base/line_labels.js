// @ts-check
// The placement of labels beside the vertical lines of a chart. Pure.

/**
 * Put each label to the right of its line, or to the left if it does not fit and has more space there.
 *
 * @param {number[]} leftsPx The positions of the lines, ascending.
 * @param {number[]} widthsPx The full widths of their labels.
 * @param {number} chartPx
 * @returns {{isFlipped: boolean, maxWidthPx: number}[]}
 */
export function placeLabels(leftsPx, widthsPx, chartPx) {
  let usedPx = 0;
  return leftsPx.map((leftPx, at) => {
    let afterPx = (leftsPx[at + 1] ?? chartPx) - leftPx;
    // The last label has no other place if its line is near the edge.
    if (at === leftsPx.length - 2 && chartPx - leftsPx[at + 1] < widthsPx[at + 1])
      afterPx = Math.max(afterPx / 2, afterPx - widthsPx[at + 1]);
    const beforePx = leftPx - usedPx;
    const isFlipped = afterPx < widthsPx[at] && beforePx > afterPx;
    usedPx = isFlipped ? leftPx : leftPx + Math.min(afterPx, widthsPx[at]);
    return { isFlipped, maxWidthPx: isFlipped ? beforePx : afterPx };
  });
}
