// Starts the interface: signs in, and shows the view that the address names.

import "./styles/base.css";
import "./styles/parts.css";
import "./styles/views.css";
import { render } from "preact";
import { useEffect, useErrorBoundary, useState } from "preact/hooks";
import { forgetSession, type Problem, request, sessionToken, signIn } from "./api/client";
import { useEvent, useOutage } from "./api/live";
import type { Api } from "./api/types";
import { Caller, useCaller } from "./caller";
import { Dialogs } from "./parts/action";
import { Failure, Heading } from "./parts/basics";
import { isName, route, setQuery } from "./route";
import { Access } from "./views/access";
import { Audit } from "./views/audit";
import { Authorities, Authority } from "./views/authorities";
import { ClusterView } from "./views/cluster";
import { Clusters } from "./views/clusters";
import { NodeView } from "./views/node";
import { Operations, OperationView } from "./views/operations";
import { NewCluster } from "./views/plan";
import { SignIn } from "./views/sign-in";
import { State } from "./views/state";
import { TaskView } from "./views/task";
import { Tasks } from "./views/tasks";
import { Transfers } from "./views/transfers";

const SECTIONS = {
  clusters: "Clusters",
  tasks: "Tasks",
  operations: "Operations",
  transfers: "Transfers",
  certificates: "Certificates",
  access: "Access",
  state: "State",
  audit: "Audit log",
};
const THEME_KEY = "muster-theme";

function View({ parts }: { parts: string[] }) {
  const [error] = useErrorBoundary(reportError);
  if (error) return <Failure error={error} />;
  const [section = "clusters", name, tab, node, nodeTab] = parts;
  switch (parts.every(isName) && section) {
    case "clusters":
      if (node) return <NodeView cluster={name} name={node} tab={nodeTab} key={`${name}:${node}`} />;
      return name ? <ClusterView name={name} tab={tab} key={name} /> : <Clusters />;
    case "new":
      return <NewCluster />;
    case "tasks":
      return /^\d+$/.test(name) ? <TaskView id={name} key={name} /> : <Tasks tab={name} />;
    case "operations":
      return name ? <OperationView id={name} key={name} /> : <Operations />;
    case "transfers":
      return <Transfers />;
    case "certificates":
      return name ? <Authority name={name} key={name} /> : <Authorities />;
    case "access":
      return <Access />;
    case "state":
      return <State />;
    case "audit":
      return <Audit />;
    default:
      return <Heading title="There is no such page" />;
  }
}

function applyTheme() {
  document.documentElement.dataset.theme = localStorage.getItem(THEME_KEY) ?? "auto";
}

function Header({ health, signOut }: { health: Api["Health"]; signOut(): void }) {
  const [current = "clusters"] = route().parts;
  const { isAdmin, isOwner, mayOperate } = useCaller();
  const isHidden: Record<string, boolean> = { transfers: !isAdmin, access: !isAdmin, operations: !mayOperate };
  const sections = Object.entries(SECTIONS).filter(([section]) => !isHidden[section]);
  return (
    <header class="top">
      <button class="skip" onClick={() => document.querySelector("h1")?.focus()}>
        Skip to content
      </button>
      <a class="brand" href="#/">
        <img src="icon.svg" alt="" width="18" height="18" /> Muster
      </a>
      <nav aria-label="Main">
        {sections.map(([section, title]) => (
          <a href={`#/${section}`} aria-current={section === current && "page"}>
            {title}
          </a>
        ))}
      </nav>
      <span class="quiet caller">
        {isOwner ? "Owner" : health.caller} · {health.role}
      </span>
      <select
        aria-label="Theme"
        value={document.documentElement.dataset.theme}
        onChange={(event) => {
          localStorage.setItem(THEME_KEY, event.currentTarget.value);
          applyTheme();
        }}
      >
        <option value="auto">Auto theme</option>
        <option value="light">Light theme</option>
        <option value="dark">Dark theme</option>
      </select>
      {sessionToken() && <button onClick={signOut}>Sign out</button>}
    </header>
  );
}

function Outage() {
  const problem = useOutage();
  return problem ? (
    <div class="outage">
      <Failure error={problem}>
        <p>The page shows the last known state. Trying again…</p>
      </Failure>
    </div>
  ) : null;
}

function App() {
  const [{ health, problem, hasLeft }, setState] = useState<{
    health?: Api["Health"];
    problem?: Problem;
    hasLeft?: boolean;
  }>({});
  const [, setHash] = useState(location.hash);
  const { parts, query } = route();

  async function enter(secret?: string, context?: string) {
    try {
      // A link that is opened twice fails, but the browser is still signed in.
      if (secret) await signIn(secret, context).catch((error) => sessionToken() ?? Promise.reject(error));
      setState({ health: await request<Api["Health"]>("health") });
    } catch (error) {
      const problem = error as Problem;
      if (problem.code === "unauthorized") forgetSession();
      setState({ problem });
    }
  }
  async function signOut() {
    setState({});
    // The token is forgotten even if the controller is away.
    await request("session", { method: "DELETE" }).catch(() => {});
    forgetSession();
    setState({ hasLeft: true });
  }

  useEvent("hashchange", () => setHash(location.hash));
  useEvent<CustomEvent<Problem>>("unauthorized", ({ detail }) =>
    setState((old) => (old.health ? { problem: detail } : old)),
  );
  useEvent<StorageEvent>("storage", ({ newValue }) => newValue === null && setState({ hasLeft: true }));
  useEffect(() => void (query.code || enter()), []);
  useEffect(() => {
    if (!query.code) return;
    enter(query.code, query.context);
    setQuery({ code: undefined, context: undefined });
  }, [query.code]);

  if (!health) return problem || hasLeft ? <SignIn problem={problem} enter={enter} /> : null;
  return (
    <Caller.Provider value={health}>
      <Header health={health} signOut={signOut} />
      <Dialogs>
        <main>
          <Outage />
          <View parts={parts} key={parts[0]} />
        </main>
      </Dialogs>
    </Caller.Provider>
  );
}

applyTheme();
render(<App />, document.getElementById("app")!);
