// Fails on purpose, so that Jest shows the cluster's events.
const { withCluster } = require("klamm");

const body = async (cluster) => expect((await cluster.kill(1)).state).toBe("running");
test("a failure", () => withCluster({ nodes: 1 }, body), 60_000);
