/** The current user and their permissions. Pages hide the actions that the user may not perform. */
import { createContext } from "preact";
import { useContext } from "preact/hooks";
import type { Me, Permission } from "./types.ts";

export const CurrentUser = createContext<Me>({
  user: "",
  login: false,
  namespace: "/",
  namespaces: ["/"],
  may: [],
  may_all: [],
});

/** Checks permissions on a resource or, without one, on at least one name in the namespace. */
export function useMay(resource?: { may?: Permission[] }): (permission: Permission) => boolean {
  const me = useContext(CurrentUser);
  return (permission) => (resource?.may ?? me.may).includes(permission);
}

/** Returns true if the user has a permission on every name in the namespace. */
export function useMayAll(permission: Permission): boolean {
  return useContext(CurrentUser).may_all.includes(permission);
}
