// Reads the messages of a topic for a page: one page after another, or live.

import { signal } from "@preact/signals";
import { ApiError, query, readLines, reason } from "./api";
import { NOTHING, asked, putAbove, take, type Reading, type Wish } from "./reading";
import type { Message, MessageLine } from "./types";

/** Records of one page. */
export const PAGE = 50;
/** More rows would make the page slow: the next page then replaces what is shown. */
const ROWS_MAX = 1000;
const LIVE_ROWS_MAX = 500;
/** How often rows are added while following. */
const SHOW_MS = 200;
const RETRY_MS = 1000;

export class Reader {
  readonly reading = signal<Reading>(NOTHING);
  readonly state = signal<"still" | "reading" | "live">("still");
  /** Why there is no answer, or what the question lacks. */
  readonly problem = signal<string | undefined>(undefined);
  /** Live records that aren't shown yet, because they would move what somebody is reading. */
  readonly waiting = signal<Message[]>([]);
  /** Records that have arrived since following began. */
  readonly arrived = signal(0);
  /** Whether new rows have to wait. */
  isHeld = (): boolean => false;

  private wish: Wish | undefined;
  /** What the running search has found. */
  private found: Reading | undefined;
  private stopping = new AbortController();
  /** Where following goes on. Until it has begun, that is where the newest page ended. */
  private live: string | null = null;

  /** `fixed`: what each request asks besides the wish. */
  constructor(
    private readonly base: string,
    private readonly fixed: Record<string, string> = {},
  ) {}

  /** Begins anew. What is shown stays until there is something else. */
  async ask(wish: Wish, thenFollow = false): Promise<void> {
    this.wish = wish;
    await this.read(null);
    if (thenFollow && this.wish === wish) await this.follow();
  }

  more(): void {
    void this.read(this.reading.value);
  }

  stop(): void {
    this.stopping.abort();
    this.show();
    // Rows that are left of the question before don't fit this one.
    if (this.found !== undefined) this.reading.value = this.found;
    this.state.value = "still";
  }

  private begin(state: "reading" | "live"): AbortSignal {
    this.stopping.abort();
    this.stopping = new AbortController();
    this.found = undefined;
    this.state.value = state;
    this.problem.value = undefined;
    return this.stopping.signal;
  }

  private fail(error: unknown, signal: AbortSignal): void {
    if (signal.aborted) return;
    this.stopping.abort();
    this.problem.value = reason(error);
    this.state.value = "still";
  }

  /** Reads a page. A search goes on until the page is full, everything was looked at, or somebody stops it. */
  private async read(before: Reading | null): Promise<void> {
    const signal = this.begin("reading");
    this.show();
    const wanted = this.wish && asked(this.wish);
    if (wanted === undefined || "missing" in wanted) return this.fail(wanted?.missing ?? "", signal);
    if (before === null) this.live = null;
    const isNew = before === null || before.records.length >= ROWS_MAX;
    let reading: Reading = { ...(before ?? NOTHING), progress: null, problems: [], records: isNew ? [] : before.records };
    const full = reading.records.length + PAGE;
    let begunAt: string | null;
    try {
      do {
        begunAt = reading.cursor;
        const scanned = Number(reading.progress?.scanned ?? 0);
        const address = this.address(wanted.values, { limit: full - reading.records.length, cursor: reading.cursor });
        await readLines<MessageLine>(address, signal, (lines) => {
          reading = take(reading, lines, scanned);
          this.found = reading;
          const isEmpty = reading.records.length === 0;
          // Until something is found, the rows of the question before stay where they are.
          if (!signal.aborted) this.reading.value = isEmpty ? { ...reading, records: this.reading.value.records } : reading;
        });
        // A search that got no further has told why.
      } while (!signal.aborted && this.wish?.filter && !reading.isAtEnd && reading.cursor !== begunAt && reading.records.length < full);
      if (signal.aborted) return;
      this.found = undefined;
      this.reading.value = reading;
      this.state.value = "still";
    } catch (error) {
      this.fail(error, signal);
    }
  }

  /** Shows new records as they are written, above those that are there. After a pause it goes on where it was. */
  async follow(): Promise<void> {
    const signal = this.begin("live");
    const wanted = this.wish && asked(this.wish);
    if (wanted === undefined || "missing" in wanted) return this.fail(wanted?.missing ?? "", signal);
    this.arrived.value = 0;
    const timer = setInterval(() => !this.isHeld() && this.show(), SHOW_MS);
    signal.addEventListener("abort", () => clearInterval(timer));
    while (!signal.aborted) {
      try {
        const address = this.address(wanted.values, { follow: true, cursor: this.live ?? this.reading.value.cursor });
        await readLines<MessageLine>(address, signal, (lines) => !signal.aborted && this.takeLive(take(NOTHING, lines)));
      } catch (error) {
        // A node that stops ends the stream; another goes on from the same place.
        const isRefused = error instanceof ApiError && error.status >= 400 && error.status < 500;
        if (isRefused) return this.fail(error, signal);
      }
      if (!signal.aborted) await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }

  private takeLive({ records, problems, cursor, progress }: Reading): void {
    this.live = cursor ?? progress?.cursor ?? this.live;
    if (problems.length > 0) this.reading.value = { ...this.reading.value, problems };
    this.arrived.value += records.length;
    this.waiting.value = [...this.waiting.value, ...records].slice(-LIVE_ROWS_MAX);
  }

  /** Shows the live records that wait. */
  show(): void {
    if (this.waiting.value.length === 0) return;
    const before = this.reading.value;
    const records = putAbove(before.records, this.waiting.value, LIVE_ROWS_MAX);
    // Once the list is full, records between it and the next older page are missing.
    const isCut = records.length === LIVE_ROWS_MAX;
    this.reading.value = { ...before, records, ...(isCut ? { cursor: null, isAtEnd: false } : {}) };
    this.waiting.value = [];
  }

  private address(values: Parameters<typeof query>[0], more: Parameters<typeof query>[0]): string {
    return this.base + query({ ...this.fixed, ...values, ...more });
  }
}
