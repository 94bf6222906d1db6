/** The frame around all pages: who looks, where they are, and where they can go. */
import "uplot/dist/uPlot.min.css";
import "./app.css";
import { render, type FunctionComponent, type JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { Me } from "./answers.ts";
import {
  ask, logOut, reason, Refused, setNamespace, whenAnswered, whenLoginIsNeeded,
} from "./api.ts";
import { showControls } from "./controls.ts";
import { Notes } from "./dialog.tsx";
import { Login } from "./login.tsx";
import { Reader } from "./me.ts";
import { ConnectionsPage } from "./pages/connections.tsx";
import { DeadLettersPage } from "./pages/dead-letters.tsx";
import { OverviewPage } from "./pages/overview.tsx";
import { PoliciesPage } from "./pages/policies.tsx";
import { QueuePage } from "./pages/queue.tsx";
import { QueuesPage } from "./pages/queues.tsx";
import { RoutingPage } from "./pages/routing.tsx";
import { SchedulesPage } from "./pages/schedules.tsx";
import { StoragePage } from "./pages/storage.tsx";
import { UsersPage } from "./pages/users.tsx";
import { Empty, Page, Problem } from "./parts.tsx";
import { link, namespaceOf, useRoute, type Route } from "./route.ts";

type PageOf = FunctionComponent<{ route: Route }>;

/** One page for each first word of the address; the second is for one thing of its list. */
const PAGES: { path: string; name: string; page: PageOf; one?: PageOf; needsAll?: true }[] = [
  { path: "", name: "Overview", page: OverviewPage },
  { path: "queues", name: "Queues", page: QueuesPage, one: QueuePage },
  { path: "dead-letters", name: "Dead letters", page: DeadLettersPage },
  { path: "routing", name: "Routing", page: RoutingPage },
  { path: "policies", name: "Policies", page: PoliciesPage },
  { path: "schedules", name: "Schedules", page: SchedulesPage },
  { path: "connections", name: "Connections", page: ConnectionsPage },
  { path: "users", name: "Users", page: UsersPage, needsAll: true },
  { path: "storage", name: "Log and disk", page: StoragePage, needsAll: true },
];

function App(): JSX.Element {
  const namespace = namespaceOf(useRoute());
  const [me, setMe] = useState<Me | null>(null);
  const [needsLogin, setNeedsLogin] = useState(false);
  const [problem, setProblem] = useState("");
  const [isThere, setThere] = useState(true);
  const meet = async () => {
    try {
      setMe(await ask<Me>("GET", "me"));
      setNeedsLogin(false);
      setProblem("");
    } catch (problem) {
      if (problem instanceof Refused && problem.status === 401) return;
      setProblem(reason(problem));
      setTimeout(() => void meet(), 5000);
    }
  };
  useEffect(() => {
    whenLoginIsNeeded(() => {
      setNeedsLogin(true);
    });
    whenAnswered(setThere);
  }, []);
  useEffect(() => {
    setNamespace(namespace);
    void meet();
  }, [namespace]);
  if (needsLogin) return <Login then={meet} />;
  if (problem) {
    return (
      <main class="alone">
        <Problem text={problem} />
        <p><a href="#/">Go to the overview</a></p>
      </main>
    );
  }
  if (me?.namespace !== namespace) return <main class="alone" aria-busy="true" />;
  const leave = () => {
    logOut();
    setMe(null);
    setNeedsLogin(true);
  };
  return (
    <Reader.Provider value={me} key={namespace}>
      <Frame me={me} leave={leave} isThere={isThere} />
      <Notes />
    </Reader.Provider>
  );
}

interface FrameProps {
  me: Me;
  leave: () => void;
  isThere: boolean;
}

function Frame({ me, leave, isThere }: FrameProps): JSX.Element {
  const route = useRoute();
  const [isOpen, setOpen] = useState(false);
  const [first = "", second] = route.path;
  const entry = PAGES.find((page) => page.path === first);
  const Shown = (second === undefined ? entry?.page : entry?.one) ?? Nowhere;
  useEffect(() => {
    setOpen(false);
    scrollTo(0, 0);
  }, [first, second]);
  return (
    <>
      <header class={`bar ${isOpen ? "open" : ""}`}>
        <a class="logo" href={link([])}><img src="icon.svg" alt="" />Courant</a>
        <button
          type="button"
          class="menu"
          aria-expanded={isOpen}
          aria-controls="menu"
          onClick={() => { setOpen(!isOpen); }}
        >
          Menu
        </button>
        <nav id="menu" aria-label="Pages">
          {PAGES.filter((page) => !page.needsAll || me.sees_all !== false).map(({ path, name }) => (
            <a
              key={path}
              href={link(path ? [path] : [])}
              aria-current={path === first ? "page" : undefined}
            >
              {name}
            </a>
          ))}
          <Place me={me} leave={leave} />
        </nav>
      </header>
      <main>
        {!isThere && (
          <Problem text="The broker does not answer. This is what it said last." />
        )}
        <Shown key={`${first}/${second ?? ""}`} route={route} />
      </main>
    </>
  );
}

/** The namespace and the user, where there are any. */
function Place({ me, leave }: Pick<FrameProps, "me" | "leave">): JSX.Element | null {
  if (!me.login && me.namespaces.length < 2) return null;
  return (
    <div class="place">
      {me.namespaces.length > 1 && (
        <label class="field">
          <span>Namespace</span>
          <select
            value={me.namespace}
            onChange={(event) => {
              location.hash = link([], { namespace: event.currentTarget.value });
            }}
          >
            {me.namespaces.map((name) => <option key={name} value={name}>{name}</option>)}
          </select>
        </label>
      )}
      {me.login && (
        <p>
          {me.user} <button type="button" class="quiet small" onClick={leave}>Log out</button>
        </p>
      )}
    </div>
  );
}

function Nowhere(): JSX.Element {
  return (
    <Page title="Not found">
      <Empty>There is no such page. <a href={link([])}>Go to the overview</a>.</Empty>
    </Page>
  );
}

showControls();
render(<App />, document.body);
