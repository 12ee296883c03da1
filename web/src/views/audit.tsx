// Shows who did what to clusters, tasks and operators.

import { printed } from "../api/command";
import { useGet, usePoll } from "../api/live";
import type { Api, Printed } from "../api/types";
import { between } from "../format";
import { Card, Choice, chosen, Heading, Loaded, Select } from "../parts/basics";
import { isName, route } from "../route";
import { Entries, type Entry, EntryFilters, entryOf } from "./events";

const PERIODS = { "24h": "24 hours", "168h": "7 days", all: "Any time" };

export function Audit() {
  const live = useGet<Api["Clusters"]>("clusters", 30_000);
  const { cluster = "" } = route().query;
  // The log outlives its cluster, which the address can still name.
  const names = [...new Set([...(live.data?.clusters.map(({ name }) => name) ?? []), cluster])].filter(isName);
  return (
    <>
      <Heading title="Audit log" detail="Who changed clusters, ran commands, submitted tasks and invited operators." />
      <div class="row">
        {names.length > 0 && <Select label="Cluster" name="cluster" values={names} />}
        <Choice label="Period" name="period" options={PERIODS} />
        <EntryFilters />
      </div>
      <Loaded live={live} waiting="Listing clusters">
        {() => <AuditLog cluster={isName(cluster) ? cluster : names[0]} />}
      </Loaded>
    </>
  );
}

function AuditLog({ cluster }: { cluster?: string }) {
  const period = chosen("period", PERIODS);
  const words = ["audit", ...(cluster ? [cluster] : []), "--tasks", ...(period === "all" ? [] : ["--since", period])];
  const live = usePoll(words.join(" "), 15_000, async (signal) => entriesOf(await printed<"audit">({ words }, signal)));
  return (
    <Card title="Entries" words={words}>
      <Loaded live={live} waiting="Reading the log">
        {(entries) => <Entries entries={entries} subject="Who or node" />}
      </Loaded>
    </Card>
  );
}

function entriesOf({ entries, actions }: Printed["audit"]): Entry[] {
  const ordered = actions.map(({ id, at, by, order, exit }): Entry => ({
    key: id,
    at,
    subject: by,
    text: exit === 0 ? order : `${order} (${exit ? `failed with exit code ${exit}` : "still running, or interrupted"})`,
    tone: exit === 0 ? "good" : exit ? "bad" : "busy",
    isDetail: false,
  }));
  return [...entries.map(({ event }, index) => entryOf(event, index)), ...ordered].sort((a, b) => between(b.at, a.at));
}
