// Serves the pages as they are in src/, built anew for each view, and passes all other requests on to a node.
//   node serve.mjs [http://127.0.0.1:7080 [PORT]]
import { createServer, request } from "node:http";
import { pages } from "./build.mjs";

const node = new URL(process.argv[2] ?? "http://127.0.0.1:7080");
const port = Number(process.argv[3] ?? 5173);

async function send(isScript, answer) {
  const { page, script, policy } = await pages();
  const whole = `default-src 'none'; ${policy}; img-src data:; connect-src 'self'`;
  const type = `text/${isScript ? "javascript" : "html"}; charset=utf-8`;
  answer.writeHead(200, { "content-type": type, "content-security-policy": whole }).end(isScript ? script : page);
}

createServer((asked, answer) => {
  const [path] = asked.url.split("?");
  if (path === "/" || path === "/console.js") {
    send(path !== "/", answer).catch((error) => answer.writeHead(500).end(String(error)));
    return;
  }
  // The node refuses what comes from pages of other addresses than its own.
  const headers = { ...asked.headers, host: node.host };
  if (headers.origin !== undefined) headers.origin = node.origin;
  const { hostname, port } = node;
  const passed = request({ hostname, port, path: asked.url, method: asked.method, headers }, (answered) => {
    answer.writeHead(answered.statusCode, answered.headers);
    answered.pipe(answer);
  });
  passed.on("error", (error) => answer.writeHead(502).end(String(error)));
  answer.on("close", () => passed.destroy());
  asked.pipe(passed);
}).listen(port, "127.0.0.1", () => console.log(`http://127.0.0.1:${port}, with the data of ${node.origin}`));
