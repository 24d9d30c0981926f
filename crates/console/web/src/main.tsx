import { render } from "preact";
import { App, loadSession } from "./app";
import { loadAhead } from "./load";
import { loadTopics } from "./pages/topics";
import { route } from "./route";
import "./style/main.css";

/** A slower node gets a page that says it is loading. */
const PATIENCE_MS = 150;

// index.html has asked for both already. With their answers the first view is laid out once instead of three times.
const [session, topics] = [loadAhead("session", loadSession), loadAhead("topics", loadTopics)];
const [area = "topics", name] = route.value.path;
const needed = area === "topics" && name === undefined ? [session, topics] : [session];
await Promise.race([Promise.all(needed), new Promise((resolve) => setTimeout(resolve, PATIENCE_MS))]);

const root = document.getElementById("app");
if (root !== null) render(<App />, root);
