/** The frame around all pages: login, navigation and the table of routes. */
import "uplot/dist/uPlot.min.css";
import "./app.css";
import { render, type FunctionComponent, type JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { Me } from "./types.ts";
import {
  request, reason, ApiError, setNamespace, whenResponded, whenLoginIsNeeded,
} from "./api.ts";
import { showControls } from "./controls.ts";
import { isLoggedIn, logOut } from "./credentials.ts";
import { Notes } from "./dialog.tsx";
import { Login } from "./login.tsx";
import { CurrentCluster, Outage, useClusterStatus } from "./outage.tsx";
import { MissingShards } from "./shards.tsx";
import { finishLogin, keepFresh } from "./sso.ts";
import { CurrentUser } from "./user.ts";
import { ClusterPage } from "./pages/cluster.tsx";
import { ConnectionsPage } from "./pages/connections.tsx";
import { DeadLettersPage } from "./pages/dead-letters.tsx";
import { ExchangePage } from "./pages/exchange.tsx";
import { ExchangesPage } from "./pages/exchanges.tsx";
import { OverviewPage } from "./pages/overview.tsx";
import { PoliciesPage } from "./pages/policies.tsx";
import { PushPage } from "./pages/push.tsx";
import { PushesPage } from "./pages/pushes.tsx";
import { QueuePage } from "./pages/queue.tsx";
import { QueuesPage } from "./pages/queues.tsx";
import { RoutingPage } from "./pages/routing.tsx";
import { SchedulesPage } from "./pages/schedules.tsx";
import { SearchBox, SearchPage } from "./pages/search.tsx";
import { StoragePage } from "./pages/storage.tsx";
import { TimelinePage } from "./pages/timeline.tsx";
import { UserPage } from "./pages/user.tsx";
import { UsersPage } from "./pages/users.tsx";
import { Empty, Page, Problem } from "./components.tsx";
import { link, namespaceOf, parse, setQuery, useRoute, type Route } from "./route.ts";

type PageOf = FunctionComponent<{ route: Route }>;

/** The first path segment selects a page. With a second segment, `one` shows a single item. */
const PAGES: { path: string; name: string; page: PageOf; one?: PageOf; needsAll?: true }[] = [
  { path: "", name: "Overview", page: OverviewPage },
  { path: "queues", name: "Queues", page: QueuesPage, one: QueuePage },
  { path: "exchanges", name: "Exchanges", page: ExchangesPage, one: ExchangePage },
  { path: "routing", name: "Routing", page: RoutingPage },
  { path: "connections", name: "Connections", page: ConnectionsPage },
  { path: "dead-letters", name: "Dead letters", page: DeadLettersPage },
  { path: "schedules", name: "Schedules", page: SchedulesPage },
  { path: "pushes", name: "Push", page: PushesPage, one: PushPage },
  { path: "policies", name: "Policies", page: PoliciesPage },
  { path: "users", name: "Users", page: UsersPage, one: UserPage, needsAll: true },
  { path: "storage", name: "Storage", page: StoragePage, needsAll: true },
  { path: "cluster", name: "Cluster", page: ClusterPage, needsAll: true },
  // The search box leads here, so the menu has no entry.
  { path: "messages", name: "", page: SearchPage, one: TimelinePage },
];

const UNREACHABLE = "Cannot reach the broker. The data below may be out of date.";

function App(): JSX.Element {
  const route = useRoute();
  const namespace = namespaceOf(route);
  const [me, setMe] = useState<Me | null>(null);
  const [needsLogin, setNeedsLogin] = useState(false);
  const [problem, setProblem] = useState("");
  const [isReachable, setReachable] = useState(true);
  // Only a cluster's leader can describe the user, but every node can describe the cluster.
  const [isLeaderless, setLeaderless] = useState(false);
  const identify = async () => {
    try {
      // Unless the URL names a namespace, the broker picks one that the user may use.
      const isNamed = parse(location.hash).query.has("namespace");
      const found = await request<Me>("GET", isNamed ? "me" : "me?any_namespace=true");
      if (!isNamed && found.namespace !== "/") {
        setNamespace(found.namespace);
        setQuery({ namespace: found.namespace });
      }
      setMe(found);
      setNeedsLogin(false);
      setLeaderless(false);
      setProblem("");
    } catch (problem) {
      const isNoLeader = problem instanceof ApiError && problem.code === "no-leader";
      setLeaderless(isNoLeader);
      if (problem instanceof ApiError && problem.status === 401) return;
      if (isNoLeader) {
        setTimeout(() => void identify(), 1000);
        return;
      }
      setNeedsLogin(false);
      setProblem(reason(problem));
      setTimeout(() => void identify(), 5000);
    }
  };
  useEffect(() => {
    whenLoginIsNeeded(() => {
      setNeedsLogin(true);
    });
    whenResponded(setReachable);
  }, []);
  useEffect(() => {
    setNamespace(namespace);
    void identify();
  }, [namespace, route.query.has("namespace")]);
  const signOut = () => {
    logOut();
    setMe(null);
    setNeedsLogin(true);
  };
  if (needsLogin && isLeaderless) {
    return <Login check="cluster" then={() => { setNeedsLogin(false); }} />;
  }
  if (needsLogin) return <Login check="me?any_namespace=true" then={identify} />;
  if (isLeaderless) return <Leaderless signOut={signOut} isReachable={isReachable} />;
  if (problem) return <Failed problem={problem} signOut={signOut} />;
  if (me?.namespace !== namespace) return <main class="alone" aria-busy="true" />;
  return (
    <CurrentUser.Provider value={me} key={namespace}>
      <Frame me={me} signOut={signOut} isReachable={isReachable} />
      <Notes />
    </CurrentUser.Provider>
  );
}

interface FrameProps {
  me: Me;
  signOut: () => void;
  isReachable: boolean;
}

/** Replaces the whole dashboard while a cluster has no leader. */
function Leaderless({ signOut, isReachable }: Omit<FrameProps, "me">): JSX.Element {
  return (
    <main>
      {!isReachable && <Problem text={UNREACHABLE} />}
      <ClusterPage />
      <p class="hint">The other pages are available once the cluster has a leader.</p>
      {isLoggedIn() && <p><button type="button" onClick={signOut}>Log out</button></p>}
    </main>
  );
}

function Failed({ problem, signOut }: { problem: string; signOut: () => void }): JSX.Element {
  return (
    <main class="alone">
      <Problem text={problem} />
      <p><a href="#/">Go to the overview</a></p>
      {isLoggedIn() && <p><button type="button" onClick={signOut}>Log out</button></p>}
    </main>
  );
}

function Frame({ me, signOut, isReachable }: FrameProps): JSX.Element {
  const route = useRoute();
  const [isOpen, setOpen] = useState(false);
  const cluster = useClusterStatus();
  const [first = "", second] = route.path;
  const entry = PAGES.find((page) => page.path === first);
  const menu = PAGES.filter((page) => page.name && (!page.needsAll || me.sees_all));
  const Shown = (second === undefined ? entry?.page : entry?.one) ?? NotFound;
  useEffect(() => {
    setOpen(false);
    scrollTo(0, 0);
  }, [first, second]);
  return (
    <>
      <header class={`bar ${isOpen ? "open" : ""}`}>
        <a class="logo" href={link([])}><img src="icon.svg" alt="" />Courant</a>
        <SearchBox />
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
          {menu.map(({ path, name }) => (
            <a
              key={path}
              href={link(path ? [path] : [])}
              aria-current={path === first ? "page" : undefined}
            >
              {name}
            </a>
          ))}
          <a href="docs">HTTP API</a>
          <Account me={me} signOut={signOut} />
        </nav>
      </header>
      <main>
        {!isReachable && <Problem text={UNREACHABLE} />}
        <CurrentCluster.Provider value={cluster}>
          {Shown !== ClusterPage && <Outage />}
          <MissingShards />
          <Shown key={`${first}/${second ?? ""}`} route={route} />
        </CurrentCluster.Provider>
      </main>
    </>
  );
}

/** The namespace selector and the logout button, if the broker needs them. */
function Account({ me, signOut }: Pick<FrameProps, "me" | "signOut">): JSX.Element | null {
  if (!me.login && me.namespaces.length < 2) return null;
  return (
    <div class="place">
      {me.namespaces.length > 1 && (
        <label class="field">
          <span>Namespace</span>
          <select
            value={me.namespace}
            onChange={(event) => {
              // Stay on the page, but leave an item, which the other namespace may not have.
              const page = parse(location.hash).path.slice(0, 1);
              location.hash = link(page, { namespace: event.currentTarget.value });
            }}
          >
            {me.namespaces.map((name) => <option key={name} value={name}>{name}</option>)}
          </select>
        </label>
      )}
      {me.login && (
        <p>
          {me.user} <button type="button" class="quiet small" onClick={signOut}>Log out</button>
        </p>
      )}
    </div>
  );
}

function NotFound(): JSX.Element {
  return (
    <Page title="Not found">
      <Empty>This page does not exist. <a href={link([])}>Go to the overview</a>.</Empty>
    </Page>
  );
}

showControls();
await finishLogin();
keepFresh();
render(<App />, document.body);
