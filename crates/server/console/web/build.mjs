// Builds the pages into dist/. The same sources give the same bytes, so that anybody can check the committed files.
//   node build.mjs           writes dist/
//   node build.mjs --test    runs the unit tests
import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";

const root = dirname(fileURLToPath(import.meta.url));

const hash = (text, encoding) => createHash("sha256").update(text).digest(encoding);

async function bundle(source, options) {
  const built = await build({
    absWorkingDir: root,
    entryPoints: [source],
    outdir: "dist",
    bundle: true,
    minify: true,
    target: "es2022",
    jsx: "automatic",
    jsxImportSource: "preact",
    legalComments: "none",
    metafile: true,
    write: false,
    ...options,
  });
  const output = (kind) => built.outputFiles.find(({ path }) => path.endsWith(kind))?.text;
  return { script: output(".js"), styles: output(".css"), inputs: Object.keys(built.metafile.inputs) };
}

/** The elements and classes of the view that the node writes (first_view.rs), and of index.html. */
const IN_FIRST_VIEW = new Set(
  `a body button code div h1 header li main nav p span svg table tbody td th thead tr ul
  .actions .app .arrow .bad .badge .bar .box .brand .check .drawing .empty .extra .filter .heading .hidden .klamm .many .name
  .newest .number .primary .problem .rows .side .small .sort .tick .title .topic .total .warning`.split(/\s+/),
);

/** Of minified styles, the rules that can apply to the first view. The browser would parse all others first, too. */
function forFirstView(styles) {
  const names = (selector) => selector.match(/(?<=^|[ >+~])[a-z][\w-]*|\.[\w-]+/g) ?? [];
  const canApply = (selector) => names(selector).every((name) => IN_FIRST_VIEW.has(name));
  const selectors = (list) => list.replace(/\([^)]*\)|\[[^\]]*\]/g, "").split(",");
  const keep = (rule, list) => (selectors(list).some(canApply) ? rule : "");
  return styles
    .replace(/@keyframes[^{]*\{.*?\}\}/g, "")
    .replace(/([^{}]+)\{[^{}]*\}/g, keep)
    .replace(/@media[^{]*\{\}/g, "");
}

/**
 * Bundles the pages in memory: the document with the styles of the first view, the script with all styles, and the
 * Content-Security-Policy that allows these.
 */
export async function pages() {
  const { styles: all } = await bundle("src/style/main.css");
  const { script, inputs } = await bundle("src/main.tsx", { format: "esm", define: { STYLES: JSON.stringify(all) } });
  const styles = forFirstView(all);
  const version = hash(script, "hex").slice(0, 16);
  const define = { SCRIPT_ADDRESS: JSON.stringify(`console.js?${version}`) };
  const { script: start } = await bundle("src/start.ts", { format: "iife", define });
  const icon = `data:image/svg+xml;base64,${readFileSync(join(root, "src/icon.svg")).toString("base64")}`;
  const parts = { start, styles, icon };
  const page = readFileSync(join(root, "src/index.html"), "utf8").replace(/\{([a-z]+)\}/g, (_, name) => parts[name]);
  const policy = `script-src 'self' 'sha256-${hash(start, "base64")}'; style-src 'sha256-${hash(styles, "base64")}'`;
  return { page, script: script + licencesOf(inputs), version, policy };
}

/** A comment with the licence of every package that is in the bundle. */
function licencesOf(inputs) {
  const packages = inputs.map((input) => /node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(input)?.[1]);
  const names = [...new Set(packages.filter((name) => name !== undefined))].sort();
  const texts = names.map((name) => {
    const folder = join(root, "node_modules", name);
    const file = readdirSync(folder).find((file) => /^licen[cs]e/i.test(file));
    return `${name}\n\n${readFileSync(join(folder, file), "utf8").trim()}`;
  });
  return `/*\nThis script contains:\n\n${texts.join("\n\n").replaceAll("*/", "* /")}\n*/\n`;
}

async function test() {
  const outdir = join(root, "node_modules/.tests");
  rmSync(outdir, { recursive: true, force: true });
  const tests = readdirSync(join(root, "src")).filter((file) => file.endsWith(".test.ts"));
  const entryPoints = tests.map((file) => join(root, "src", file));
  await build({ entryPoints, outdir, bundle: true, platform: "node", format: "esm", outExtension: { ".js": ".mjs" } });
  const built = readdirSync(outdir).map((file) => join(outdir, file));
  process.exitCode = spawnSync(process.execPath, ["--test", ...built], { stdio: "inherit" }).status ?? 1;
}

async function write() {
  const dist = join(root, "dist");
  rmSync(dist, { recursive: true, force: true });
  mkdirSync(dist);
  const { page, script, version, policy } = await pages();
  writeFileSync(join(dist, "index.html"), page);
  writeFileSync(join(dist, "console.js"), script);
  writeFileSync(join(dist, "version.txt"), `${version}\n`);
  writeFileSync(join(dist, "policy.txt"), `${policy}\n`);
  console.log(`index.html: ${Buffer.byteLength(page)} bytes; console.js: ${Buffer.byteLength(script)} bytes`);
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  await (process.argv.includes("--test") ? test() : write());
}
