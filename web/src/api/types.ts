// Names the generated types that the interface uses.

import type { components as api } from "../generated/api";
import type { components as output } from "../generated/output";

/** Requests and responses of the controller's routes. */
export type Api = api["schemas"];
/** What commands print with `--json`. */
export type Printed = output["schemas"];

export type Cluster = Api["Clusters"]["clusters"][number];
/** `useOverview` adds the existing host. */
export type Node = Api["Status"]["nodes"][number] & { host?: string };
export type Condition = Api["Condition"] | Printed["Condition"];
export type Task = Api["TaskView"];
