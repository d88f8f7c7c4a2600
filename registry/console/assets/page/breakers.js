// Since when the breakers of a service are open, and until when: GET /breakers. Events have only their state and cause.

import { useAnswer } from "./answer.js";
import { useMemo } from "./dom.js";
import { address } from "./words.js";

// isNeeded: whether an instance has a breaker that is not closed. Returns a function: instance -> its breaker, if it is known.
export function useBreakers(name, state, isNeeded) {
  const { body } = useAnswer(isNeeded && `breakers?${new URLSearchParams({ service: name })}`, state);
  const found = useMemo(() => new Map(body?.breakers.map((one) => [address(one), one])), [body]);
  return (instance) => instance.breaker && found.get(address(instance));
}
