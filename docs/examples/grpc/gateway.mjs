// Keeps a current copy of the keys with a prefix. See docs/how-to/grpc.md.
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import grpc from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";

const LIST_TIMEOUT_MS = 600_000;
// The table no longer has the position: it was compacted, discarded, restored or deleted.
const LIST_AGAIN = [grpc.status.OUT_OF_RANGE, grpc.status.FAILED_PRECONDITION, grpc.status.NOT_FOUND];

// Revisions do not fit into a Number.
const definition = loadSync("regatta.proto", { includeDirs: [`${import.meta.dirname}/protos`], longs: String, enums: String, defaults: true });
const { KV } = grpc.loadPackageDefinition(definition).regatta.v1;

/** @param {string} site @param {string} addresses */
function connect(site, addresses) {
  return new KV(`ipv4:${addresses}`, grpc.credentials.createSsl(readFileSync(process.env.REGATTA_CACERT)), {
    "grpc.default_authority": `${site}.regatta.internal`,
    "grpc.ssl_target_name_override": `${site}.regatta.internal`,
    "grpc.service_config": readFileSync(`${import.meta.dirname}/service-config.json`, "utf8"),
    "grpc.keepalive_time_ms": 10_000,
    "grpc.keepalive_timeout_ms": 10_000,
    "grpc.max_reconnect_backoff_ms": 2_000,
  });
}

/** Reads the file each time, because tokens are rotated. */
function credentials() {
  const metadata = new grpc.Metadata();
  metadata.set("authorization", `Bearer ${readFileSync(process.env.REGATTA_TOKEN_FILE, "utf8").trim()}`);
  return metadata;
}

/** UTF-8 has no byte 255, so the last byte can grow. @param {string} prefix */
function prefixRange(prefix) {
  if (prefix === "") return { key: Buffer.of(0), rangeEnd: Buffer.of(0) };
  const rangeEnd = Buffer.from(prefix);
  rangeEnd[rangeEnd.length - 1]++;
  return { key: Buffer.from(prefix), rangeEnd };
}

class Gateway {
  /** @type {Map<string, Buffer>} */
  values = new Map();
  #position = "";
  #range;

  /** @param {string} table @param {string} prefix */
  constructor(table, prefix) {
    this.#range = { table: Buffer.from(table), ...prefixRange(prefix) };
  }

  /** @param {{ name: string, kv: KV }[]} sites */
  async run(sites) {
    for (let index = 0; ; index = (index + 1) % sites.length) {
      while (await this.#follow(sites[index])) await sleep(100);
      await sleep(1000);
    }
  }

  /** Returns whether to stay at this site. Its next call then goes to another node. */
  async #follow({ name, kv }) {
    let hasAnswered = false;
    let watch;
    try {
      if (!this.#position) await this.#load(kv);
      watch = kv.watch(credentials());
      watch.write({ create: { watchId: 1, position: this.#position, ...this.#range } });
      let events = [];
      for await (const message of watch) {
        if (message.end) {
          console.error(`${name}: ${message.end.reason}`);
          if (!LIST_AGAIN.includes(message.end.code)) break;
          this.#position = "";
          return true;
        }
        hasAnswered = true;
        events = events.concat(message.events);
        if (message.more) continue;
        this.#apply(events);
        [events, this.#position] = [[], message.position];
      }
    } catch (error) {
      console.error(`${name}: ${error.message}`);
    } finally {
      watch?.on("error", () => {}).cancel();
    }
    return hasAnswered;
  }

  async #load(kv) {
    const values = new Map();
    let position = "";
    for await (const page of kv.iterateRange(this.#range, credentials(), { deadline: Date.now() + LIST_TIMEOUT_MS })) {
      for (const pair of page.kvs) values.set(pair.key.toString(), pair.value);
      position = page.position;
    }
    [this.values, this.#position] = [values, position];
    console.log(`listed ${values.size} keys`);
  }

  /** Gets whole revisions only. */
  #apply(events) {
    for (const { type, kv } of events) {
      if (type === "PUT") this.values.set(kv.key.toString(), kv.value);
      else this.values.delete(kv.key.toString());
      console.log(`${type.toLowerCase()} ${kv.key}`);
    }
  }
}

const [table, prefix, ...targets] = process.argv.slice(2);
if (targets.length === 0) {
  console.error("usage: node gateway.mjs TABLE PREFIX SITE=IP:PORT[,IP:PORT...]...");
  process.exit(1);
}
const sites = targets.map((target) => target.split("=")).map(([name, addresses]) => ({ name, kv: connect(name, addresses) }));
await new Gateway(table, prefix).run(sites);
