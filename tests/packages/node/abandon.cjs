// Waits to be killed, with a paused node.
const { withCluster } = require("klamm");

withCluster({ nodes: 1 }, async (cluster) => {
  await cluster.pause(1);
  console.log("paused");
  await new Promise((resolve) => process.stdin.on("end", resolve).resume());
});
