// Shows all access of a person, and the command that ends it.

import { useState } from "preact/hooks";
import { printed } from "../api/command";
import { useOnce } from "../api/live";
import type { Printed } from "../api/types";
import { nodeSet } from "../node-set";
import { Field } from "../parts/action";
import { Card, Copyable, Heading, Loaded, Message, Table } from "../parts/basics";
import { route, setQuery } from "../route";

export function Access() {
  const { person = "" } = route().query;
  const [typed, type] = useState(person);
  function submit(event: Event) {
    event.preventDefault();
    setQuery({ person: typed.trim() });
  }
  return (
    <>
      <Heading title="Access" detail="The tokens, certificates, profiles, accounts, keys and sessions of a person." />
      <form class="row" onSubmit={submit}>
        <Field label="Person" required value={typed} set={type} />
        <button class="primary">Search</button>
      </form>
      {/^\p{L}/u.test(person) && <Report person={person} key={person} />}
    </>
  );
}

function Report({ person }: { person: string }) {
  const words = ["access", "show", person];
  const live = useOnce(person, (signal) => printed<"access-show">({ words }, signal));
  return (
    <Loaded live={live} waiting="Asking the nodes of all clusters">
      {({ items, remaining, unreached, keys, holders }) => (
        <>
          <Card title="What Muster can end" words={words}>
            <Items items={items} />
            <Copyable words={["access", "end", person]} />
          </Card>
          <Card title="Left to you">
            <Items items={remaining} />
            {unreached.map(({ cluster, node, reason }) => (
              <p>
                <Message text={`${node ? `${cluster}:${node}` : cluster} was not searched: ${reason}`} />
              </p>
            ))}
          </Card>
          <Card title="Other SSH keys" words={["access", "keys"]}>
            <Keys keys={keys} />
          </Card>
          <Card title="Others who have held the state">
            <Items items={holders} />
          </Card>
        </>
      )}
    </Loaded>
  );
}

const Items = ({ items }: { items: Printed["access-show"]["items"] }) => (
  <Table columns={["Kind", "Name", "Cluster", "Nodes", "What"]} empty="Nothing was found.">
    {items.map(({ kind, name, cluster, nodes, detail }) => (
      <tr>
        <td>{kind}</td>
        <td class="text">{name}</td>
        <td>{cluster}</td>
        <td class="text">{nodeSet(nodes)}</td>
        <td class="text">
          <Message text={detail} />
        </td>
      </tr>
    ))}
  </Table>
);

const Keys = ({ keys }: { keys: Printed["access-show"]["keys"] }) => (
  <Table columns={["Owner", "Key", "Account", "Cluster", "Nodes"]} empty="No other key was found.">
    {keys.map(({ owner, owner_kind, fingerprint, comment, account, cluster, nodes }) => (
      <tr>
        <td class="text">{owner ?? owner_kind}</td>
        <td class="text">
          <code>{fingerprint}</code> {comment}
        </td>
        <td class="text">{account}</td>
        <td>{cluster}</td>
        <td class="text">{nodeSet(nodes)}</td>
      </tr>
    ))}
  </Table>
);
