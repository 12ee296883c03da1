// Shows the X11 session of a node.

import { useRef, useState } from "preact/hooks";
import { useOnce } from "../api/live";
import { Card, Choice, chosen, Loaded } from "../parts/basics";
import { route } from "../route";

const KEYS = { on: "Use keys and mouse", off: "Only watch" };

/** Waits for a click: a link from elsewhere must not show somebody's screen. */
export function Desktop({ cluster, node }: { cluster: string; node: string }) {
  const display = route().query.display?.match(/^\d+$/)?.[0];
  const options = [
    ...(display ? [`--display=${display}`] : []),
    ...(chosen("keys", KEYS) === "off" ? ["--view-only"] : []),
  ];
  const words = ["desktop", node, "-c", cluster, ...options];
  const [opened, setOpened] = useState(0);
  return (
    <Card title="Desktop" words={words}>
      <div class="row">
        <button class={opened ? undefined : "primary"} onClick={() => setOpened(opened + 1)}>
          {opened ? "Connect again" : "Show desktop"}
        </button>
        <Choice label="Input" name="keys" options={KEYS} />
        <span class="quiet">The running X11 session, until you leave this view. The audit log records it.</span>
      </div>
      {opened > 0 && <Picture words={[...words, "--stdio"]} key={`${opened} ${options}`} />}
    </Card>
  );
}

function Picture({ words }: { words: string[] }) {
  const parent = useRef<HTMLDivElement>(null);
  const exit = useOnce("", async (signal) => (await import("../parts/desktop")).attach(parent.current!, words, signal));
  return (
    <>
      <Loaded live={exit} waiting="The connection is open">
        {() => <p role="status">The node has ended the connection.</p>}
      </Loaded>
      <div class="screen" ref={parent} />
    </>
  );
}
