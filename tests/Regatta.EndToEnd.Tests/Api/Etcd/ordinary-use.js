// Ordinary use of an etcd through the client `etcd3`: node ordinary-use.js HOST:PORT. Prints "done" at the end.
const { Etcd3, EventStream } = require('etcd3');
const assert = require('assert');

async function main() {
  const client = new Etcd3({ hosts: process.argv[2] });
  const ns = client.namespace('etcd3/');
  await ns.put('greeting').value('hello');
  assert.equal(await ns.get('greeting').string(), 'hello');
  assert.equal(await ns.get('nothing').string(), null);

  const watcher = await ns.watch().prefix('w/').create();
  const seen = [];
  const both = new Promise((resolve) => {
    watcher.on('put', (pair) => { seen.push(`put ${pair.key}=${pair.value}`); });
    watcher.on('delete', (pair) => { seen.push(`delete ${pair.key}`); resolve(); });
  });
  await ns.put('w/1').value('a');
  await ns.put('w/2').value('b');
  await ns.delete().key('w/1');
  await both;
  assert.deepEqual(seen, ['put w/1=a', 'put w/2=b', 'delete w/1']);
  await watcher.cancel();

  const won = await ns.if('greeting', 'Value', '==', 'hello').then(ns.put('greeting').value('hi')).else(ns.get('greeting')).commit();
  assert.equal(won.succeeded, true);
  assert.equal((await ns.if('greeting', 'Version', '==', 1).then(ns.put('greeting').value('no')).commit()).succeeded, false);

  const lease = ns.lease(5);
  await lease.put('session').value('1');
  assert.equal(await ns.get('session').string(), '1');
  await lease.revoke();
  assert.equal(await ns.get('session').string(), null);

  const lock = await ns.lock('one').ttl(5).acquire();
  await assert.rejects(ns.lock('one').ttl(5).acquire());
  await lock.release();
  assert.equal(await ns.lock('one').ttl(5).do(async () => 'free again'), 'free again');

  const election = ns.election('boss', 5);
  const campaign = election.campaign('me');
  await new Promise((resolve, reject) => { campaign.on('elected', resolve); campaign.on('error', reject); });
  assert.equal(await election.leader(), 'me');
  await campaign.resign();

  assert.deepEqual(await ns.getAll().prefix('').keys(), ['greeting', 'w/2']);
  await ns.delete().all();
  client.close();
  console.log('done');
}

main().catch((error) => { console.error(error); process.exit(1); });
