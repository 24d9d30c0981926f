// The frame around all pages: navigation, notices, and the choices of time zone and colours.

import type { JSX } from "preact";
import { useEffect } from "preact/hooks";
import { get } from "./api";
import { useLoaded } from "./load";
import { areas as AREAS } from "./navigation.json";
import { Access } from "./pages/access";
import { Balancing } from "./pages/balancing";
import { BrokerPage } from "./pages/broker";
import { ClusterPage } from "./pages/cluster";
import { DeadLetters } from "./pages/dead-letters";
import { Failures } from "./pages/failures";
import { GroupPage } from "./pages/group";
import { Groups } from "./pages/groups";
import { Mirrors } from "./pages/mirrors";
import { Quotas } from "./pages/quotas";
import { SchemaPage } from "./pages/schema";
import { Schemas } from "./pages/schemas";
import { Storage } from "./pages/storage";
import { TopicPage } from "./pages/topic";
import { Topics } from "./pages/topics";
import { Transactions } from "./pages/transactions";
import { Icon } from "./parts/icon";
import { Outage } from "./parts/outage";
import { Empty, Show } from "./parts/state";
import { route } from "./route";
import { closeNotice, notices, session, theme, zone, type Theme } from "./state";
import { zoneName, type Zone } from "./time";
import type { Session } from "./types";

async function loadSession(signal?: AbortSignal): Promise<Session> {
  session.value = await get<Session>("api/session", signal);
  return session.value;
}

export function App(): JSX.Element {
  const loaded = useLoaded("session", loadSession);
  const { path } = route.value;
  const [area = "topics"] = path;
  useEffect(() => {
    const name = AREAS.find(({ id }) => id === area)?.name;
    document.title = [path[1], name, "Klamm"].filter(Boolean).join(" · ");
    // On narrow screens the navigation scrolls.
    const here = document.querySelector<HTMLElement>(".side [aria-current]");
    here?.closest("ul")?.scrollTo({ left: here.offsetLeft - 60 });
    // Somebody who followed a link that is gone now continues in the new page.
    if (document.activeElement === document.body) document.querySelector("main")?.focus({ preventScroll: true });
  }, [path.join("/")]);
  useEffect(listenForKeys, []);
  return (
    <div class="app">
      <a class="skip" href="#main" onClick={skip}>
        Skip to content
      </a>
      <Navigation area={area} />
      <main id="main" tabIndex={-1}>
        <Outage />
        <Show of={loaded}>{() => <Page path={path} />}</Show>
      </main>
      <Choices />
      <div class="notices" role="status">
        {notices.value.map(({ id, text, isError }) => (
          <p key={id} class={isError ? "notice bad" : "notice"}>
            {text}
            <button type="button" class="quiet icon" aria-label="Dismiss" onClick={() => closeNotice(id)}>
              ✕
            </button>
          </p>
        ))}
      </div>
    </div>
  );
}

/** The address after `#` names the page, so this link may not change it. */
function skip(event: Event): void {
  event.preventDefault();
  document.querySelector("main")?.focus();
}

function Page({ path }: { path: string[] }): JSX.Element {
  const [area = "topics", name, tab] = path;
  switch (area) {
    case "topics":
      return name === undefined ? <Topics /> : <TopicPage key={name} name={name} tab={tab ?? "messages"} />;
    case "groups":
      return name === undefined ? <Groups /> : <GroupPage key={name} id={name} />;
    case "cluster":
      return name === undefined ? <ClusterPage /> : <BrokerPage key={name} id={name} tab={tab ?? "settings"} />;
    case "storage":
      return <Storage tab={name ?? "disks"} />;
    case "balancing":
      return <Balancing tab={name ?? "plan"} />;
    case "mirrors":
      return <Mirrors name={name} />;
    case "quotas":
      return <Quotas />;
    case "schemas":
      if (!session.value?.schemas) {
        return <Empty title="The schema registry is disabled">This node runs with http_schema_registry=false.</Empty>;
      }
      return name === undefined ? <Schemas /> : <SchemaPage key={name} subject={name} />;
    case "dead-letters":
      return <DeadLetters key={name} topic={name} />;
    case "transactions":
      return <Transactions />;
    case "access":
      return <Access />;
    case "failures":
      if (session.value?.dev) return <Failures />;
  }
  return (
    <Empty title="Page not found">
      <a href="#/topics">Go to topics</a>
    </Empty>
  );
}

function Navigation({ area }: { area: string }): JSX.Element {
  const { dev = false, schemas = true } = session.value ?? {};
  const areas = AREAS.filter(({ id }) => (id !== "failures" || dev) && (id !== "schemas" || schemas));
  return (
    <nav class="side" aria-label="Pages">
      <a class="brand" href="#/topics">
        <Icon name="klamm" />
        Klamm
      </a>
      <ul>
        {areas.map(({ id, name }) => (
          <li key={id}>
            <a href={`#/${id}`} aria-current={id === area ? "page" : undefined}>
              <Icon name={id} />
              {name}
            </a>
          </li>
        ))}
      </ul>
    </nav>
  );
}

function Choices(): JSX.Element {
  const { user, version } = session.value ?? {};
  return (
    <footer class="choices">
      <label>
        <span>Time zone</span>
        <select value={zone.value} onChange={(event) => (zone.value = event.currentTarget.value as Zone)}>
          <option value="local">Local ({zoneName(Date.now())})</option>
          <option value="utc">UTC</option>
        </select>
      </label>
      <label>
        <span>Theme</span>
        <select value={theme.value} onChange={(event) => (theme.value = event.currentTarget.value as Theme)}>
          <option value="system">System</option>
          <option value="light">Light</option>
          <option value="dark">Dark</option>
        </select>
      </label>
      <p>
        {user ? `${user} · ` : ""}
        {version ? `Klamm ${version}` : ""}
        {session.value?.changes === false ? " · read-only" : ""}
      </p>
    </footer>
  );
}

/** `/` leads to the page's filter. A link to another page begins at its top; going back returns to the old place. */
function listenForKeys(): () => void {
  const stop = new AbortController();
  const { signal } = stop;
  let isLink = false;
  const typed = (event: KeyboardEvent): void => {
    const isTyping = event.target instanceof Element && event.target.closest("input, textarea, select, dialog") !== null;
    const filter = document.querySelector<HTMLInputElement>("[data-filter]");
    if (event.key !== "/" || event.ctrlKey || event.metaKey || event.altKey || isTyping || filter === null) return;
    event.preventDefault();
    filter.focus();
    filter.select();
  };
  const clicked = (event: MouseEvent): void => {
    isLink = event.target instanceof Element && event.target.closest('a[href^="#/"]') !== null;
  };
  const moved = (): void => {
    if (isLink) scrollTo(0, 0);
    isLink = false;
  };
  document.addEventListener("keydown", typed, { signal });
  document.addEventListener("click", clicked, { signal });
  addEventListener("hashchange", moved, { signal });
  return () => stop.abort();
}
