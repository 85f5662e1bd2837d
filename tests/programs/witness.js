// A node that reports what it sees, with the routes of witness.py.
const { execFileSync } = require("child_process");
const http = require("http");
const net = require("net");

const endpoint = (address) => ({ host: address.split(":")[0], port: Number(address.split(":")[1]) });
const next = (socket, event, value) =>
  new Promise((resolve) => socket.once(event, () => resolve(value)).on("error", (error) => resolve(error.code)));

let kept, ending;
const routes = {
  self: () => ({
    environment: { ...process.env },
    of_child: execFileSync("/usr/bin/env", ["-0"]).toString().split("\0").sort(),
    path: module.paths,
  }),
  connect(address) {
    kept = net.connect({ ...endpoint(address), allowHalfOpen: true });
    ending = next(kept, "end", 0);
    kept.write("GET /self HTTP/1.1\r\nHost: peer\r\n\r\n");
    return next(kept, "data", true);
  },
  use: async (address) => [
    await ending,
    await new Promise((resolve) => kept.write("x", (error) => resolve(error ? error.code : 1))),
    await next(net.connect(endpoint(address)), "connect", null),
  ],
};

const server = http.createServer({ keepAliveTimeout: 0 }, async (request, response) => {
  const [, action, address] = request.url.split("/");
  response.end(JSON.stringify(await routes[action](address)));
});
server.listen(endpoint(process.argv[2]));
