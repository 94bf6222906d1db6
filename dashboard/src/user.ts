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
  sees_all: false,
  admin: false,
});

/** Checks permissions on a resource or, without one, on at least one name in the namespace. */
export function useMay(
  resource?: { may?: Permission[]; owner?: string },
): (permission: Permission) => boolean {
  const me = useContext(CurrentUser);
  // Only the connection that owns an exclusive queue can read or change it.
  const denied: Permission[] = resource?.owner ? ["consume", "configure"] : [];
  return (wanted) => (resource?.may ?? me.may).includes(wanted) && !denied.includes(wanted);
}

/** Returns true if the user may change users and roles. A broker without users rejects changes. */
export function useIsAdmin(): boolean {
  const me = useContext(CurrentUser);
  return me.admin && me.login;
}

/** Returns true if the user has a permission on every name in the namespace. */
export function useMayAll(permission: Permission): boolean {
  return useContext(CurrentUser).may_all.includes(permission);
}
