// Writes the screenshots of docs/MONITORING.md. They show nine nodes in three zones, under load.

import {setTimeout as sleep} from 'node:timers/promises';
import {openBrowser, pageOf, run, startNode, stop, stopAll, write} from './cluster.js';

const out = process.argv[2] ?? '../../docs/figures';
const seconds = Number(process.env.LOAD_SECONDS ?? 55);
const zones = ['use1-az1', 'use1-az2', 'use1-az4'];
const nodes = await Promise.all(Array.from({length: 9}, (_, i) =>
  startNode(`n${i + 1}`, zones[Math.floor(i / 3)], '127.0.0.1:0', '--disk-budget', '1GiB')));
const address = nodes[0].ready.address;

// Each entry is a name, the appends per second, and the size of a record.
const logs = [['orders', 600, 240], ['payments', 250, 420], ['pg-main', 100, 1000], ['inventory', 50, 180],
  ['sessions', 25, 90], ['ledger', 12, 600], ['search-index', 6, 900], ['audit-trail', 3, 300], ['mail', 1, 700]];
for (const [name, rate, size] of logs) {
  await run('log', 'create', name, '--survive', name === 'payments' ? 'zone+node' : 'zone', '--nodes', address);
  write(address, name, rate, size, '--zone', zones[name.length % 3]);
}

const browser = await openBrowser();
const page = await browser.newPage({viewport: {width: 1280, height: 900}, reducedMotion: 'reduce'});
page.setDefaultTimeout(60e3);
await page.goto(pageOf(nodes[0]));
const says = text => page.locator('#sentence', {hasText: text}).waitFor();
const shoot = (name, options) => page.screenshot({path: `${out}/dashboard-${name}.png`, fullPage: true, ...options});

await sleep(seconds * 500); // the charts fill meanwhile
write(address, ...logs[2], '--zone', zones[0]); // a takeover
await sleep(seconds * 500);
await says('Nothing is at risk');
await shoot('light');

await page.setViewportSize({width: 375, height: 800});
await shoot('narrow', {clip: {x: 0, y: 0, width: 375, height: 1150}});

await page.setViewportSize({width: 1280, height: 900});
await page.emulateMedia({colorScheme: 'dark'});
const {log} = await (await fetch(`${pageOf(nodes[0])}log?name=orders`)).json();
await stop(nodes.find(n => n.ready.node === log.ensemble.find(c => c.zone === zones[1]).node), 'SIGKILL');
await says('below');
await page.locator('#events li', {hasText: 'Snapshot'}).first().waitFor();
await page.goto(`${pageOf(nodes[0])}#log=orders`);
await page.locator('#detail table').first().waitFor();
await page.locator('#h-log').blur();
await shoot('dark');
console.log(await run('top', '--once', '--nodes', address));

await browser.close();
await stopAll();
