// Writes names of nodes as a node set, which people can read and commands accept.

/** Nodes in any order: web-1, web-2, web-3, web-7 and db-1 become db-1,web-[1-3,7]. */
export function nodeSet(names: string[]): string {
  const numbers = new Map<string, number[]>();
  const parts: string[] = [];
  for (const name of new Set(names)) {
    // Leading zeros count as part of the prefix.
    const [, prefix, number] = name.match(/^(.+?)([1-9]\d{0,8})$/) ?? [];
    if (prefix) numbers.set(prefix, [...(numbers.get(prefix) ?? []), Number(number)]);
    else parts.push(name);
  }
  numbers.forEach((found, prefix) => parts.push(prefix + (found.length > 1 ? `[${ranges(found)}]` : found[0])));
  return parts.sort().join(",");
}

function ranges(numbers: number[]): string {
  const found: [number, number][] = [];
  for (const number of numbers.toSorted((a, b) => a - b)) {
    const range = found.at(-1);
    if (range?.[1] === number - 1) range[1] = number;
    else found.push([number, number]);
  }
  return found.map(([first, last]) => (first === last ? first : `${first}-${last}`)).join(",");
}
