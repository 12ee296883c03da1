// Tells views who is signed in. They only hide what the controller would refuse.

import { createContext } from "preact";
import { useContext } from "preact/hooks";
import type { Api } from "./api/types";

export const Caller = createContext<Api["Health"]>(undefined!);

export function useCaller() {
  const { role, is_owner } = useContext(Caller);
  return {
    mayOperate: role !== "read",
    isAdmin: role === "admin",
    isOwner: is_owner,
  };
}
