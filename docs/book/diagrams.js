// Draws the Mermaid diagrams, and redraws them when the reader switches between a light and a dark theme.
// mdbook-mermaid's own script does not find the theme menu of mdBook 0.5.
(() => {
  const page = document.documentElement;
  const diagrams = [...document.querySelectorAll("pre.mermaid")].map((node) => ({ node, source: node.textContent }));
  let drawnTheme;
  let count = 0;

  function draw() {
    const theme = page.matches(".ayu, .coal, .navy") ? "dark" : "neutral";
    if (theme === drawnTheme) return;
    drawnTheme = theme;
    mermaid.initialize({ startOnLoad: false, theme, sequence: { mirrorActors: false, width: 110, actorMargin: 30 } });
    for (const { node, source } of diagrams) {
      mermaid.render(`diagram-${count++}`, source).then(({ svg }) => (node.innerHTML = svg));
    }
  }

  draw();
  new MutationObserver(draw).observe(page, { attributeFilter: ["class"] });
})();
