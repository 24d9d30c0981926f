// Requests to the server. Addresses are relative, so the pages also work below a path of a reverse proxy.

export class ApiError extends Error {
  constructor(
    /** 0 if nobody answered. */
    readonly status: number,
    readonly code: string,
    message: string,
  ) {
    super(message);
  }
}

export type Method = "GET" | "POST" | "PUT" | "PATCH" | "DELETE";

/** An address with its values encoded: path`api/topics/${name}`. */
export function path(parts: TemplateStringsArray, ...values: (string | number)[]): string {
  return parts.map((part, index) => (index === 0 ? "" : encodeURIComponent(values[index - 1]!)) + part).join("");
}

/** `?name=a&name=b`; what is undefined, null or empty is left out. */
export function query(values: Record<string, string | number | boolean | null | undefined | (string | number)[]>): string {
  const parts = new URLSearchParams();
  for (const [name, value] of Object.entries(values)) {
    if (value === undefined || value === null || value === "" || value === false) continue;
    for (const one of Array.isArray(value) ? value : [value]) parts.append(name, String(one));
  }
  const text = parts.toString();
  return text === "" ? "" : `?${text}`;
}

export async function get<T>(address: string, signal?: AbortSignal): Promise<T> {
  return (await (await ask("GET", address, undefined, signal)).json()) as T;
}

/** A change. Without an answer the result is undefined. */
export async function send<T = undefined>(method: Method, address: string, body?: unknown): Promise<T> {
  const text = await (await ask(method, address, body)).text();
  return (text.startsWith("{") || text.startsWith("[") ? JSON.parse(text) : undefined) as T;
}

export async function ask(method: Method, address: string, body?: unknown, signal?: AbortSignal): Promise<Response> {
  const init: RequestInit = { method, cache: "no-store", signal: signal ?? null };
  if (body !== undefined) {
    init.body = JSON.stringify(body);
    init.headers = { "content-type": "application/json" };
  }
  let answer: Response;
  try {
    answer = await fetch(address, init);
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new ApiError(0, "NO_ANSWER", "The node is not responding.");
  }
  if (!answer.ok) throw await refusal(answer);
  return answer;
}

async function refusal(answer: Response): Promise<ApiError> {
  const text = await answer.text();
  try {
    const { error, error_code, message } = JSON.parse(text) as Record<string, unknown>;
    return new ApiError(answer.status, String(error ?? error_code ?? ""), sentence(String(message ?? text)));
  } catch {
    return new ApiError(answer.status, "", sentence(text.trim() || `The node responded with status ${answer.status}.`));
  }
}

/** A message as a sentence: with a capital letter and a full stop. */
export function sentence(text: string): string {
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}${/[.!?]$/.test(text) ? "" : "."}`;
}

/** Why something failed, for people. */
export const reason = (error: unknown): string => (error instanceof Error ? error.message : String(error));

/** Reads lines of JSON as they arrive, and hands over all that arrived together. */
export async function readLines<Line>(address: string, signal: AbortSignal, take: (lines: Line[]) => void): Promise<void> {
  const { body } = await ask("GET", address, undefined, signal);
  if (body === null) return;
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { done, value } = await reader.read();
    const lines = (rest + (value ?? "")).split("\n");
    rest = done ? "" : (lines.pop() ?? "");
    const complete = lines.filter((line) => line.trim() !== "");
    if (complete.length > 0) take(complete.map((line) => JSON.parse(line) as Line));
    if (done) return;
  }
}
