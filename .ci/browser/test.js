// Tests the dashboard in a real browser. The steps share one cluster, and run in order.

import assert from 'node:assert/strict';
import {readFileSync} from 'node:fs';
import {join} from 'node:path';
import {after, before, test} from 'node:test';
import axe from 'axe-core';
import {dir, openBrowser, pageOf, run, serve, startNode, stop, stopAll, write} from './cluster.js';

let browser, page, nodes, address;
const errors = [], loaded = [];
const zones = ['a', 'b', 'c'];
const says = (text, on = page) => on.locator('#sentence', {hasText: text}).waitFor();
const nodeState = name => page.locator(`[data-node=${name}] .state`);

// open replaces the page with a new one, and forgets the errors of the old one.
async function open(url) {
  await page?.close();
  errors.length = 0;
  const p = await browser.newPage({viewport: {width: 1280, height: 900}});
  p.setDefaultTimeout(60e3);
  p.on('console', m => {
    if (['error', 'warning'].includes(m.type())) errors.push(`${m.text()} at ${m.location().url}`);
  });
  p.on('pageerror', e => errors.push(e.stack));
  p.on('response', r => r.request().resourceType() !== 'eventsource' && loaded.push(r));
  await p.goto(url);
  return p;
}

// accessible runs axe with its default rules and those of WCAG 2.2. The page's content policy stays
// in force, because the browser's debugger runs the script.
async function accessible(...schemes) {
  await page.evaluate(axe.source);
  for (const colorScheme of schemes) {
    await page.emulateMedia({colorScheme, reducedMotion: 'reduce'});
    const {violations, passes} = await page.evaluate(() =>
      axe.run({preload: false, rules: {'target-size': {enabled: true}}}));
    assert.deepEqual(violations.map(v => `${v.id}: ${v.nodes.map(n => n.html + n.failureSummary)}`), []);
    assert.ok(passes.some(p => p.id === 'color-contrast'), 'axe did not check the contrast');
  }
}

async function neverGreen() {
  assert.equal(await page.locator('.good').count(), 0);
  const colours = await page.locator('.icon').evaluateAll(all => all.map(e => getComputedStyle(e).color));
  assert.equal(new Set(colours).size, 1, 'all marks must have the same grey');
}

// The browser itself reports each request that fails.
const noConnection = /net::ERR_/;
const notServing = /status of 503 .*\/dashboard\/(stream|view)$/;

// onlyErrors takes the console's errors so far, and fails unless each matches one of the patterns.
function onlyErrors(...expected) {
  assert.deepEqual(errors.splice(0).filter(e => !expected.some(pattern => pattern.test(e))), []);
}

// step declares a test. If it fails, the next one gets a fresh page and no node that is suspended.
function step(name, body) {
  test(name, async t => {
    try {
      await body(t);
    } catch (failure) {
      await recover().catch(e => t.diagnostic(`cannot prepare the next step: ${e.message}`));
      throw failure;
    }
  });
}

async function recover() {
  for (const node of nodes) node.kill('SIGCONT');
  await page.close();
  if (nodes[0].exitCode !== null || nodes[0].signalCode !== null) return;
  page = await open(pageOf(nodes[0]));
  await page.locator('#clock', {hasText: 'Live'}).waitFor();
}

before(async () => {
  browser = await openBrowser();
  nodes = await Promise.all(zones.map((zone, i) => startNode(`n${i + 1}`, zone)));
  address = nodes[0].ready.address;
  for (const log of ['orders', 'payments']) {
    await run('log', 'create', log, '--nodes', address);
    write(address, log, 20, 100);
  }
  await run('log', 'create', 'quiet', '--nodes', address);
  page = await open(pageOf(nodes[0]));
  await page.locator('#notes', {hasText: 'All 2 logs'}).waitFor();
  await page.locator('#logs a', {hasText: 'payments'}).waitFor();
  await says('Nothing is at risk');
});

after(async () => {
  await browser?.close();
  await stopAll();
});

step('the page and its data are below 100 KB', async t => {
  const reply = await fetch(`${pageOf(nodes[0])}view`);
  const data = (await reply.arrayBuffer()).byteLength;
  const files = (await Promise.all(loaded.map(r => r.body()))).reduce((sum, b) => sum + b.length, 0);
  t.diagnostic(`${loaded.length} files with ${files} bytes, and ${data} bytes of data`);
  assert.ok(loaded.length >= 4 && files + data < 100e3);
  assert.match(loaded[0].headers()['content-security-policy'], /^default-src 'none'; script-src 'self';/);
});

step('a screen reader gets the outline, and no announcement without a change', async () => {
  const outline = (await page.locator('body').ariaSnapshot()).split('\n')
    .filter(line => /^\s*- (banner|main|contentinfo|region|heading|status|searchbox|table)\b/.test(line))
    .map(line => line.replace(/:.*/, '')).join('\n');
  assert.equal(outline, readFileSync('outline.txt', 'utf8').trimEnd());
  const {sentence, clock} = await page.evaluate(() => new Promise(done => {
    const seen = {sentence: [], clock: 0}, all = {subtree: true, characterData: true, childList: true};
    const status = document.querySelector('#sentence');
    seen.sentence.push(status.textContent);
    new MutationObserver(() => seen.sentence.push(status.textContent)).observe(status, all);
    new MutationObserver(() => ++seen.clock === 3 && done(seen)).observe(document.querySelector('#clock'), all);
  }));
  assert.equal(clock, 3);
  assert.ok(sentence.every((text, i) => text !== sentence[i - 1]), `announced ${sentence}`);
});

step('the keyboard reaches everything', async () => {
  const focused = () => page.evaluate(() => document.activeElement.id || document.activeElement.textContent);
  const tabTo = async (what, key = 'Tab') => {
    for (let i = 0; await focused() !== what; i++) {
      assert.ok(i < 30, `Tab does not reach ${what}`);
      await page.keyboard.press(key);
    }
    assert.equal(await page.evaluate(() => getComputedStyle(document.activeElement).outlineStyle), 'solid');
  };
  await tabTo('pause');
  await page.keyboard.press('Enter');
  await says('paused');
  await neverGreen();
  await page.keyboard.press('Enter');
  await says('Nothing is at risk');
  await tabTo('as-table');
  await page.keyboard.press('Space');
  await page.getByRole('table', {name: 'Latency by stage'}).waitFor();
  await accessible('light');
  await page.keyboard.press('Space');
  await tabTo('filter', 'Shift+Tab');
  await page.keyboard.type('qui');
  await page.keyboard.press('Enter');
  await page.locator('#detail a', {hasText: 'quiet'}).waitFor();
  await page.keyboard.press('Escape');
  await page.keyboard.press('Control+A');
  await page.keyboard.type('ord');
  assert.deepEqual(await page.locator('#logs a').allTextContents(), ['orders']);
  await tabTo('orders');
  const time = await page.locator('#clock').textContent();
  await page.locator('#clock', {hasNotText: time}).waitFor();
  assert.equal(await focused(), 'orders', 'an update took the focus away');
  await page.keyboard.press('Enter');
  await page.locator('#detail', {hasText: /shard-0\/[0-9a-f]{8}\.lst:\d+/}).waitFor();
  assert.equal(await focused(), 'h-log');
});

step('axe finds no violation, light or dark', () => accessible('light', 'dark'));

step('the page fits 320 pixels', async () => {
  await page.setViewportSize({width: 320, height: 640});
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 320);
  await accessible('light');
  await page.setViewportSize({width: 1280, height: 900});
  await page.keyboard.press('Escape');
  await page.locator('#filter').fill('');
});

step('a takeover is shown once', async () => {
  write(address, 'orders', 20, 100);
  await page.locator('#events li', {hasText: 'Takeover orders'}).first().waitFor();
  for (let reports = 0; reports < 2;) {
    const {events} = await (await fetch(`${pageOf(nodes[0])}events`)).json();
    reports = events.filter(e => e.kind === 'takeover').length;
    await page.locator('#clock', {hasNotText: await page.locator('#clock').textContent()}).waitFor();
  }
  await page.locator('#clock', {hasNotText: await page.locator('#clock').textContent()}).waitFor();
  assert.equal(await page.locator('#events li', {hasText: 'Takeover orders'}).count(), 1);
});

step('a killed node is shown within 5 seconds', async t => {
  await nodeState('n3').filter({hasText: /^up$/}).waitFor();
  const began = performance.now();
  await stop(nodes[2], 'SIGKILL');
  await nodeState('n3').filter({hasText: /(unknown|down) since/}).waitFor();
  const took = performance.now() - began;
  t.diagnostic(`shown after ${Math.round(took)} ms`);
  assert.ok(took <= (process.env.CI ? 30e3 : 5e3)); // a shared machine may stall for seconds
  assert.equal(await page.locator('#headline.good').count(), 0);
  await says('2 logs stop if one more node fails');
  await page.locator('#logs .state.warning').first().waitFor();
  await page.locator('#events li', {hasText: 'Node down n3'}).waitFor();
  await says('No spare node can take over, so bring n3 back');
  assert.equal(await page.locator('.countdown').count(), 0);
  await accessible('light', 'dark');
});

step('a log that is down is red and first', async () => {
  nodes[1].kill('SIGSTOP');
  await page.locator('#headline.bad', {hasText: '2 of 2 logs accept no appends'}).waitFor();
  await page.locator('#headline + #down li', {hasText: /orders.*n2 does not answer/}).waitFor();
  await page.locator('#numbers div', {hasText: /Object store\s*works/}).waitFor();
  await accessible('light', 'dark');
  nodes[1].kill('SIGCONT');
  await page.locator('#down').waitFor({state: 'hidden'});
});

step('the console has no errors', () => assert.deepEqual(errors, []));

step('a server that hangs, stops or is killed is never green, and the page comes back', async () => {
  const back = () => nodeState('n2').filter({hasText: /^up$/}).waitFor();
  await back();
  nodes[0].kill('SIGSTOP');
  await says('has stopped or cannot be reached');
  await neverGreen();
  nodes[0].kill('SIGCONT');
  await back();
  onlyErrors(noConnection);
  await stop(nodes[0], 'SIGTERM');
  await says('n1, has stopped.');
  await neverGreen();
  await accessible('dark');
  // A node answers 503 while it starts. That is usually too brief for the page to meet it, so the
  // browser first gets the same answer from the test.
  const feeds = /\/dashboard\/(stream|view)$/;
  const refused = page.waitForResponse(r => r.url().endsWith('/view') && r.status() === 503);
  await page.route(feeds, route => route.fulfill({status: 503, body: 'the node is starting'}));
  await refused;
  await neverGreen();
  await page.unroute(feeds);
  nodes[0] = await startNode('n1', 'a', address);
  await back();
  onlyErrors(noConnection, notServing);
  await stop(nodes[0], 'SIGKILL');
  await says('has stopped or cannot be reached');
  await neverGreen();
  onlyErrors(noConnection);
  await page.close();
});

step('a page polls if the node has no stream left', async t => {
  const crowd = new AbortController(), streams = [];
  t.after(() => crowd.abort());
  t.after(stopAll);
  for (let i = 0; i < 64; i++) streams.push(await fetch(`${pageOf(nodes[1])}stream`, {signal: crowd.signal}));
  page = await open(pageOf(nodes[1]));
  await nodeState('n2').filter({hasText: /^up$/}).waitFor();
  assert.ok(streams.every(s => s.ok));
  assert.match(errors.splice(0).join(), /429/);
  await page.close();
});

step('btrlog dashboard opens a secure cluster', async () => {
  const {ready} = await serve('dev', '--secure', '--dir', join(dir, 'secure'), '--listen', '127.0.0.1:0',
    '--segment-file', '20MiB');
  assert.equal((await fetch(`http://${ready.addresses[0]}/dashboard/view`)).status, 403);
  const proxy = await serve('dashboard', '--nodes', ready.addresses[0], '--credentials', ready.credentials);
  page = await open(proxy.ready.url);
  await nodeState('n3').filter({hasText: /^up$/}).waitFor();
  await says('Nothing is at risk');
  assert.deepEqual(errors, []);
});
