// Keeps the current view and its filters in the address, so that they can be bookmarked and shared.

import { type Query, withQuery } from "./api/client";

/** Links may come from anybody, and their parts end up in paths and command lines. */
export const isName = (text: string) => /^[a-z0-9][\w.-]*$/i.test(text);

export function route() {
  const [path, query] = location.hash.replace(/^#\/?/, "").split(/\?(.*)/);
  const parameters: Record<string, string | undefined> = Object.fromEntries(new URLSearchParams(query));
  return { parts: path.split("/").filter(Boolean), query: parameters };
}

/** The address of the current view with other filters. */
export const linkWith = (changes: Query) => withQuery(`#/${route().parts.join("/")}`, { ...route().query, ...changes });

/** Changes filters without adding an entry to the browser's history. */
export function setQuery(changes: Query) {
  history.replaceState(null, "", linkWith(changes));
  dispatchEvent(new Event("hashchange"));
}

export const nodeLink = (cluster: string, node: string) => `#/clusters/${cluster}/nodes/${node}`;
