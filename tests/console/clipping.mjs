// Finds text that a reader cannot read whole.

/** Runs in the page. A long name may wrap, or end in an ellipsis; a heading, a number or a short word may do neither. */
function findClipped() {
  const SHORT_WORD = /(?<=^|\s)(?:\d[\d,.]*|\p{L}{2,14})(?=$|\s)/gu;
  const found = new Set();
  const boxesOf = (node, start, end) => {
    const range = new Range();
    range.setStart(node, start);
    range.setEnd(node, end);
    return [...range.getClientRects()].filter(({ width }) => width > 0);
  };
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  for (let node = texts.nextNode(); node; node = texts.nextNode()) {
    const [text, parent] = [node.data.trim(), node.parentElement];
    if (!text || !parent.checkVisibility() || parent.closest("[aria-hidden], pre, textarea") || parent.offsetWidth === 1) continue;
    for (const { 0: word, index } of node.data.matchAll(SHORT_WORD)) {
      if (new Set(boxesOf(node, index, index + word.length).map(({ top }) => top)).size > 1) found.add(`broken across lines: ${word}`);
    }
    const boxes = boxesOf(node, 0, node.length);
    for (let holder = parent; holder; holder = holder.parentElement) {
      const style = getComputedStyle(holder);
      if (style.overflowX === "visible" && !holder.matches("td, th, dd, button, main")) continue;
      const { left, right } = holder.getBoundingClientRect();
      if (boxes.every((box) => box.left > left - 1 && box.right < right + 1)) continue;
      const isAbbreviated = style.textOverflow === "ellipsis" && right - left > 100 && !holder.closest("th, .number");
      if (!isAbbreviated || parent.closest(".badge")) found.add(`clipped by ${holder.localName}: ${text.slice(0, 60)}`);
      break;
    }
  }
  if (document.documentElement.scrollWidth > innerWidth) found.add("the page is wider than the window");
  return [...found];
}

export const clippedText = (page) => page.evaluate(findClipped);
