// Real nodes, writers and a browser for the scripts in this directory.

import {execFile, spawn} from 'node:child_process';
import {once} from 'node:events';
import {mkdtempSync, rmSync} from 'node:fs';
import {tmpdir} from 'node:os';
import {join} from 'node:path';
import {createInterface} from 'node:readline';
import {promisify} from 'node:util';
import {chromium} from 'playwright-core';

const program = process.env.BTRLOG;
const children = new Set();
export const dir = mkdtempSync(join(tmpdir(), 'btrlog-browser-'));

process.on('exit', () => {
  for (const child of children) child.kill('SIGKILL');
  rmSync(dir, {recursive: true, force: true, maxRetries: 5});
});
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1));

export const run = async (...args) => (await promisify(execFile)(program, args, {timeout: 60e3})).stdout;

function launch(args) {
  const child = spawn(program, args);
  children.add(child);
  child.messages = '';
  child.stderr.on('data', text => child.messages += text);
  child.stdin.on('error', () => {}); // a writer may be fenced
  child.ended = once(child, 'close').then(() => children.delete(child));
  return child;
}

// serve starts a command that keeps running. The result's field ready is its first line of JSON.
export async function serve(...args) {
  const child = launch([...args, '--json']);
  const [line] = await Promise.race([
    once(createInterface(child.stdout), 'line', {signal: AbortSignal.timeout(90e3)}),
    child.ended.then(() => Promise.reject(new Error(`btrlog ${args[0]} ended: ${child.messages}`)))]);
  child.ready = JSON.parse(line);
  return child;
}

export async function stop(child, signal) {
  child.kill(signal);
  await child.ended;
}

export const stopAll = () => Promise.all([...children].map(child => stop(child, 'SIGKILL')));

// nodeArguments returns the command line of a node. The nodes below one home are one cluster.
export const nodeArguments = (home, name, zone, address = '127.0.0.1:0', ...flags) => ['node', '--id', name,
  '--zone', zone, '--host-id', name, '--listen', address, '--dir', join(home, name), '--store', `file://${home}/store`,
  '--segment-file', '20MiB', '--accept-unsafe', 'tmpfs', ...flags];

export const startNode = (...node) => serve(...nodeArguments(dir, ...node));

// write appends about the given number of records per second until the result is stopped.
export function write(address, log, perSecond, size, ...flags) {
  const child = launch(['log', 'append', log, '--nodes', address, ...flags]);
  const every = Math.max(20, 1000 / perSecond);
  const lines = `${'x'.repeat(size)}\n`.repeat(Math.round(perSecond * every / 1000));
  const timer = setInterval(() => child.stdin.writableNeedDrain || child.stdin.write(lines), every);
  child.stdout.resume();
  child.ended.then(() => clearInterval(timer));
  return child;
}

export const openBrowser = () => chromium.launch({executablePath: process.env.CHROMIUM, args: ['--no-sandbox']});

export const pageOf = node => `http://${node.ready.address}/dashboard/`;
