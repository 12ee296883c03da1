// Tells views who is signed in. They only hide what the controller would refuse.

import { createContext } from "preact";
import { useContext } from "preact/hooks";
import type { Api } from "./api/types";

export const Caller = createContext<Api["Health"]>(undefined!);

export function useCaller() {
  const { caller, role } = useContext(Caller);
  // Names of invited operators have no spaces.
  return {
    mayOperate: role !== "read",
    isAdmin: role === "admin",
    isOwner: role === "admin" && caller.startsWith("user "),
  };
}
