// Serves one Node.js library that keeps keys in files: `node node_stores.mjs NAME PORT`.
// Each function opens its library in the current directory, with the safest settings that its manual offers.

import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { promisify } from "node:util";

const stores = {
  async lowdb() {
    const { JSONFilePreset } = await import("lowdb/node");
    const database = await JSONFilePreset("data.json", {});
    return { put: (key, value) => database.update((data) => (data[key] = value)), readAll: () => database.data };
  },

  async conf() {
    const { default: Conf } = await import("conf");
    const config = new Conf({ cwd: process.cwd() });
    return { put: (key, value) => config.set(key, value), readAll: () => config.store };
  },

  async nedb() {
    const { default: Datastore } = await import("@seald-io/nedb");
    const database = new Datastore({ filename: "data.db" });
    await database.loadDatabaseAsync();
    return {
      put: (key, value) => database.insertAsync({ _id: key, value }),
      readAll: async () => Object.fromEntries((await database.findAsync({})).map((doc) => [doc._id, doc.value])),
      compact: () => database.compactDatafileAsync(),
    };
  },

  async lokijs() {
    const { default: Loki } = await import("lokijs");
    const database = new Loki("data.json");
    await promisify(database.loadDatabase.bind(database))({});
    const items = database.addCollection("items");
    return {
      put: (key, value) => items.insert({ key, value }) && promisify(database.saveDatabase.bind(database))(),
      readAll: () => Object.fromEntries(items.find().map((doc) => [doc.key, doc.value])),
    };
  },

  async classic_level() {
    const { ClassicLevel } = await import("classic-level");
    const database = new ClassicLevel("data");
    await database.open();
    return {
      put: (key, value) => database.put(key, value, { sync: true }),
      readAll: async () => Object.fromEntries(await database.iterator().all()),
      compact: () => database.compactRange("a", "z"),
    };
  },
};

const store = await stores[process.argv[2]]();
createServer(async (request, response) => {
  let result = null;
  try {
    if (request.method === "PUT") await store.put(request.url.slice(1), await text(request));
    else if (request.method === "POST") await store.compact?.();
    else result = await store.readAll();
  } catch (error) {
    [response.statusCode, result] = [500, String(error)];
  }
  response.setHeader("Content-Type", "application/json").end(JSON.stringify(result));
}).listen(Number(process.argv[3]), "127.0.0.1");
