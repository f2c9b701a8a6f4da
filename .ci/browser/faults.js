// Tests that the dashboard tells the truth while things fail. Each test has a cluster of its own.

import assert from 'node:assert/strict';
import {mkdirSync, mkdtempSync, renameSync} from 'node:fs';
import {join} from 'node:path';
import {after, before, test} from 'node:test';
import {setTimeout as sleep} from 'node:timers/promises';
import {dir, nodeArguments, openBrowser, pageOf, run, serve, stop, stopAll, write} from './cluster.js';

let browser;
before(async () => browser = await openBrowser());
after(() => browser?.close());

// scenario declares a test with so many nodes, each in its own zone. If SCREENSHOTS names a directory,
// the test leaves a picture there of each thing that it has waited for.
function scenario(name, size, body) {
  test(name, async t => {
    t.after(stopAll);
    const home = mkdtempSync(join(dir, 'cluster-'));
    const argumentsOf = (i, address) => nodeArguments(home, `n${i + 1}`, `z${i + 1}`, address);
    const nodes = await Promise.all(Array.from({length: size}, (_, i) => serve(...argumentsOf(i))));
    const address = nodes[0].ready.address, again = i => argumentsOf(i, nodes[i].ready.address);
    const page = await browser.newPage({viewport: {width: 1280, height: 900}}), errors = [];
    t.after(() => page.close());
    page.setDefaultTimeout(Number(process.env.PATIENCE_MS ?? 60e3));
    page.on('pageerror', e => errors.push(e.stack));
    let pictures = 0;
    const shows = async (selector, hasText) => {
      try {
        await page.locator(selector, {hasText}).first().waitFor();
      } catch (cause) {
        const texts = await page.locator(selector).allInnerTexts();
        throw new Error(`${selector} lacks ${hasText}, and has: ${texts.join(' | ').slice(0, 1000)}`, {cause});
      } finally {
        const path = `${process.env.SCREENSHOTS}/${name.replace(/\W+/g, '-')}-${++pictures}.png`;
        if (process.env.SCREENSHOTS) await page.screenshot({path, fullPage: true});
      }
    };
    const btrlog = (...args) => run(...args, '--nodes', address);
    try {
      await body({home, nodes, address, again, page, shows, btrlog, text: id => page.locator(id).innerText()});
    } catch (failure) {
      for (const n of nodes) t.diagnostic(`${n.ready.node} (${n.exitCode ?? n.signalCode ?? 'runs'}): ${n.messages}`);
      throw failure;
    }
    assert.deepEqual(errors, []);
  });
}

async function until(what, condition, patience = 60e3) {
  for (const end = performance.now() + patience; !await condition(); await sleep(100)) {
    assert.ok(performance.now() < end, `waited in vain until ${what}`);
  }
}

const info = async (btrlog, log) => JSON.parse(await btrlog('log', 'info', log, '--json'));

// written creates a log, and keeps writing it.
async function written({btrlog, address}, log, ...flags) {
  await btrlog('log', 'create', log, ...flags);
  const writer = write(address, log, 20, 100);
  await until(`${log} has records`, async () => (await info(btrlog, log)).tail > 0);
  return writer;
}

// opened creates a log, and gives it nodes. Nothing in it waits for the archive.
async function opened({btrlog}, log, ...flags) {
  await btrlog('log', 'create', log, ...flags);
  await btrlog('log', 'fence', log);
}

const command = (address, ...flags) => serve('dashboard', '--nodes', address, ...flags);

scenario('a log shows its writer, and a takeover the new one', 3, async c => {
  await written(c, 'orders');
  await c.page.goto(`${pageOf(c.nodes[0])}#log=orders`);
  await c.shows('#detail', `opened by ${(await info(c.btrlog, 'orders')).opener}.`);
  const {pid} = write(c.address, 'orders', 20, 100);
  await c.shows('#detail', new RegExp(`opened by .*, process ${pid}\\.`));
  await c.shows('#events li', new RegExp(`Takeover orders.*opened by .*, process ${pid}$`));
});

scenario('a log without nodes that answer has unknown LSNs', 4, async c => {
  const writer = await written(c, 'orders');
  const names = (await info(c.btrlog, 'orders')).nodes.map(n => n.name);
  const members = c.nodes.filter(n => names.includes(n.ready.node)), other = c.nodes.find(n => !members.includes(n));
  await Promise.all([writer, ...members].map(child => stop(child, 'SIGKILL')));
  await c.page.goto(`${pageOf(other)}#log=orders`);
  await c.shows('#detail .marks', /Archived throughunknownCommitted throughunknownTailunknown/);
  await c.shows('#logs tr', /orders.*unknown/);
  await c.shows('#numbers div', /Archive lagunknown/);
  assert.match(await run('top', '--log', 'orders', '--nodes', other.ready.address),
    /archived unknown, committed unknown, tail unknown/);
  await Promise.all(members.map(n => serve(...c.again(c.nodes.indexOf(n)))));
  await c.shows('#detail .marks', /TailLSN [1-9]/);
});

scenario('another node takes over from one that hangs behind the command', 3, async c => {
  await c.page.goto((await command(c.address)).ready.url);
  await c.shows('#sentence', 'Nothing is at risk');
  const serving = (await c.text('#where')).match(/seen from (.*)/)[1];
  c.nodes.find(n => n.ready.node === serving).kill('SIGSTOP');
  await c.shows('body:not(.stale) #where', new RegExp(`seen from (?!${serving})`));
  await c.shows('#headline', `Node ${serving} does not answer`);
  for (const node of c.nodes) node.kill('SIGSTOP');
  await c.shows('#headline', /No node answers\..*no answer within/s);
});

scenario('the store is blamed while it is away', 3, async c => {
  await written(c, 'orders');
  await c.page.goto(`${(await command(c.address)).ready.url}#log=orders`);
  await c.shows('#detail', 'Ensemble');
  renameSync(join(c.home, 'store'), join(c.home, 'away'));
  await c.shows('#detail', /^Cannot read the log's metadata: .*store/);
  await c.shows('#sentence', /^The object store (is down|does not hold this cluster)\./);
  assert.doesNotMatch(await c.text('#headline') + await c.text('#detail'), /not answer|no node answers/i);
  await assert.rejects(c.btrlog('top', '--log', 'orders'), e => !/no node answers/.test(e.stderr));
  renameSync(join(c.home, 'away'), join(c.home, 'store'));
  await c.shows('#detail', 'Ensemble');
  await c.shows('#sentence', 'Nothing is at risk');
});

scenario('the command is blamed when it ends', 1, async c => {
  const first = await command(c.address);
  await c.page.goto(first.ready.url);
  await c.shows('#where', 'seen from n1');
  await stop(first, 'SIGINT');
  await c.shows('#sentence', "The command 'btrlog dashboard' has ended");
  assert.doesNotMatch(await c.text('#headline'), /n1|reconnects/);
  await command(c.address, '--port', new URL(first.ready.url).port);
  await c.shows('#headline', /was started again\..*new URL/s);
});

scenario('a page that is reloaded while all nodes are down says so, and recovers', 1, async c => {
  await c.page.goto((await command(c.address)).ready.url);
  await c.shows('#where', 'seen from n1');
  await stop(c.nodes[0], 'SIGTERM');
  await c.page.reload();
  await c.shows('body', /No node answers\..*connection refused/s);
  await serve(...c.again(0));
  await c.shows('#sentence', 'Nothing is at risk');
});

scenario('a log with one node is named among sound ones, and unopened logs are counted', 3, async c => {
  for (let i = 0; i < 55; i += 5) await Promise.all([0, 1, 2, 3, 4].map(j => opened(c, `sound-${i + j}`)));
  await c.page.goto(pageOf(c.nodes[0]));
  await c.shows('#headline.good', 'All 55 logs can lose 1 node');
  await opened(c, 'solo', '--n', '1', '--qw', '1');
  for (const log of ['new-1', 'new-2']) await c.btrlog('log', 'create', log);
  await c.shows('#headline', '1 of 56 logs would lose data with one node: solo.');
  assert.equal(await c.page.locator('#headline.warning').count(), 1);
  await c.shows('#logs tr', /solo.*would lose data with one node/);
  const status = await c.btrlog('cluster', 'status');
  for (const words of ['The weakest of 56 logs (solo) can lose no node', '2 more logs were never opened']) {
    await c.shows('#notes', words);
    assert.ok(status.includes(words), status);
  }
});

async function search({page}, text) {
  await page.locator('#filter').fill(text);
  await page.locator('#filter').press('Enter');
}

scenario('a second search finds a new log', 3, async c => {
  await c.page.goto(pageOf(c.nodes[0]));
  await search(c, 'orders');
  await c.shows('#detail', 'No log has this name');
  await c.btrlog('log', 'create', 'orders');
  await search(c, 'orders');
  await c.shows('#detail', 'A record is committed when');
  await search(c, 'payments');
  await c.shows('#detail', 'No log has this name');
  await written(c, 'payments');
  await c.shows('#detail', 'Ensemble'); // as soon as its row appears
});

scenario('a search finds parts of names, and says if more match', 3, async c => {
  await written(c, 'eu-orders');
  for (let i = 0; i < 9; i++) await c.btrlog('log', 'create', `tenant-${i}`);
  await c.page.goto(pageOf(c.nodes[0]));
  await search(c, 'Order');
  await c.shows('#logs tr', 'eu-orders');
  await c.shows('#detail', 'eu-orders');
  assert.doesNotMatch(await c.text('#detail'), /No log|More logs/);
  await search(c, 'tenant-');
  await c.shows('#detail', /tenant-7More logs match/);
});

scenario('a node that was frozen is one failure', 4, async c => {
  const events = async kind => (await (await fetch(`${pageOf(c.nodes[0])}events`)).json()).events
    .filter(e => e.kind === kind).sort((a, b) => Date.parse(a.time) - Date.parse(b.time));
  await until('a node leads the healing', async () => (await events('heal-leading')).length);
  // The healer's leader is the one that counts. What it does first on waking is a matter of luck.
  for (let round = 0; round < 3; round++) {
    const leader = (await events('heal-leading')).at(-1).node;
    const frozen = c.nodes.find(n => n.ready.node === leader);
    await c.page.goto(pageOf(c.nodes.find(n => n !== frozen)));
    await c.shows('#sentence', 'Nothing is at risk');
    const earlier = await events('heal-waiting'); // a slow start may have caused some
    frozen.kill('SIGSTOP');
    await c.shows(`[data-node=${leader}] .state`, 'down');
    await sleep(1000); // the fault lasts beyond the healer's five seconds
    frozen.kill('SIGCONT');
    await c.shows('#sentence', 'Nothing is at risk');
    await c.shows('#events li', `Node back ${leader}`);
    assert.doesNotMatch(await c.text('#headline'), /failures at once|nodes answer, so/);
    assert.deepEqual(await events('heal-waiting'), earlier);
  }
});

// finish ends a writer's input, so that it closes its log.
async function finish(writer) {
  writer.stdin.end();
  await writer.ended;
}

scenario('nothing waits for the archive when a node returns after a failure snapshot', 3, async c => {
  const writer = await written(c, 'orders', '--flush-age', '1h');
  await c.page.goto(pageOf(c.nodes[0]));
  await c.shows('#numbers div', /Archive lag.*the oldest record has waited/);
  await stop(c.nodes[2], 'SIGKILL');
  await c.shows('#events li', 'Snapshot'); // after the close, a pack could come before it
  await finish(writer);
  await c.shows('#numbers div', /Archive lag0 Bnothing waits/);
  await serve(...c.again(2));
  await c.shows('#sentence', 'Nothing is at risk');
  await sleep(3000); // the returned node ranks its logs
  await c.shows('#numbers div', /Archive lag0 Bnothing waits/);
  await c.shows('#logs', 'No log is at risk, behind with its archive');
  assert.match(await c.btrlog('top'), /0 B behind/);
});

for (const [what, rest] of [['the pointer', link => link.hover()], ['the focus', link => link.press('Shift')]]) {
  scenario(`rows keep their places under ${what}, and their risk clears`, 3, async c => {
    for (const log of ['a', 'b']) await opened(c, log);
    await stop(c.nodes[2], 'SIGKILL');
    await c.page.goto(pageOf(c.nodes[0]));
    await c.shows('#logs tr', /^b.*n3/);
    await rest(c.page.locator('#logs a').last());
    await serve(...c.again(2));
    await c.shows('#sentence', 'Nothing is at risk');
    await c.shows('#logs tbody', /^anone.*bnone/);
    assert.doesNotMatch(await c.text('#logs'), /n3/);
  });
}

scenario('a log that is fully archived shows its last LSN on each node', 3, async c => {
  await finish(await written(c, 'orders', '--flush-age', '1s'));
  const {tail} = await info(c.btrlog, 'orders');
  await c.page.goto(`${pageOf(c.nodes[0])}#log=orders`);
  await c.shows('#detail', 'Latest segments on disk');
  await until('the nodes have dropped their copies', async () => !/Latest segments/.test(await c.text('#detail')), 180e3);
  const highest = c.page.locator('[aria-label=Ensemble] tbody td:last-child');
  assert.deepEqual(await highest.allInnerTexts(), Array(3).fill(tail.toLocaleString('en-US')));
  assert.match(await c.btrlog('top', '--log', 'orders'), new RegExp(`^n1 +z1 +\\d+ +${tail} +${tail} +${tail}\\b`, 'm'));
});

for (const emptied of [false, true]) {
  scenario(`a store that is ${emptied ? 'replaced' : 'gone'} gets one short, steady instruction`, 3, async c => {
    await written(c, 'orders');
    await c.page.goto(pageOf(c.nodes[0]));
    await c.shows('#sentence', 'Nothing is at risk');
    renameSync(join(c.home, 'store'), join(c.home, 'away'));
    if (emptied) mkdirSync(join(c.home, 'store'));
    await c.shows('#sentence', /^The object store is down\./);
    await c.shows('#numbers div', emptied ? 'another directory' : 'no such file');
    const sentences = new Set();
    for (let i = 0; i < 40; i++, await sleep(250)) sentences.add(await c.text('#sentence')); // the fault lasts
    assert.deepEqual([...sentences], ['The object store is down. No log can be opened, and nothing is archived. ' +
      'Restore access to it, and do not restart nodes or writers.']);
    assert.equal((await c.text('body')).match(/restart/gi).length, 1);
  });
}

scenario('the advice moves on with a replacement', 4, async c => {
  await written(c, 'orders');
  const members = (await info(c.btrlog, 'orders')).nodes.map(n => n.name);
  const dead = c.nodes.slice(1).find(n => members.includes(n.ready.node)), name = dead.ready.node;
  await c.page.goto(pageOf(c.nodes[0]));
  await stop(dead, 'SIGKILL');
  const follow = async verb => {
    const advice = new RegExp(`'btrlog (cluster ${verb} ${name}[^']*)'`);
    await c.shows('#headline', advice);
    return (await c.text('#headline')).match(advice)[1].split(' ');
  };
  await c.shows(`[data-node=${name}] .state`, 'down');
  await c.btrlog(...await follow('replace'));
  const retire = await follow('retire');
  assert.doesNotMatch(await c.text('#headline'), /cluster replace|healer replaces/);
  await c.btrlog(...retire);
  await c.shows('#sentence', 'Nothing is at risk');
});
