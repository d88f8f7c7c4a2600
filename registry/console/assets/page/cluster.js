// The replicas as this one sees them: GET /cluster every two seconds.

import { ask } from "./api.js";
import { useListener } from "./dom.js";

const ASK_EACH_MS = 2_000;
const { SILENT_MS, BEHIND } = /* from files.py */ {};

const listeners = new Set();

export const cluster = {
  state: null, // the last answer; during an upgrade it may come from an older replica that reports no findings
  heardAt: 0, // when that answer came
  trouble: "", // why there is no newer answer

  async follow() {
    for (;;) {
      try {
        const { body } = await ask("cluster");
        Object.assign(cluster, {
          state: { findings: [], read_replicas: [], ...body },
          heardAt: Date.now(),
          trouble: "",
        });
      } catch (error) {
        cluster.trouble = `This replica does not respond (${error.message}).`;
      }
      for (const listener of listeners) listener({});
      await new Promise((done) => setTimeout(done, ASK_EACH_MS));
    }
  },

  // [level, role or problem] of a member, or of a read replica, which has a `feeder`.
  judge(member) {
    const { node_id: own, leader } = cluster.state;
    // This replica has stopped answering, so its last report may be out of date.
    if (cluster.trouble) return ["calm", "unknown"];
    // The connection to a replica that hangs may stay open for a while.
    const isGone = member.node_id !== own && (!member.connected || member.contact_age_ms > SILENT_MS);
    const isReader = "feeder" in member;
    // A read replica that has gone is no fault.
    if (isGone) return [isReader ? "calm" : "bad", "unreachable"];
    if (isReader && !member.feeder) return ["warn", "no feeder"];
    if (member.lag > BEHIND) return ["warn", `${member.lag.toLocaleString("en")} entries behind`];
    if (isReader) return ["ok", "read replica"];
    return ["ok", member.node_id === leader ? "leader" : "follower"];
  },
};

export function useCluster() {
  useListener(listeners);
  return cluster;
}
