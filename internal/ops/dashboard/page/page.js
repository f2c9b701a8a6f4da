// The page keeps the latest view of the cluster (view.go) and draws it again after each change.

import {age, bytes, count, h, histogram, icon, lines, micros, money, patch, plural, rate, state, table}
  from './draw.js';

const $ = id => document.getElementById(id);
const historyPoints = 120, worstLogs = 20, fewRows = 8;
const silenceMS = 4000, pollMS = 2000, reconnectMS = 500, detailMS = 3000;
const patienceMS = 12000; // for a reply; 'btrlog dashboard' needs seconds to find that no node or no store answers
const viaCommand = document.documentElement.dataset.origin === 'command';

let view = null;
const connecting = ['Connecting to the cluster.'];
let trouble = connecting; // why the view is not live, as a sentence and its notes; null while it is live
let detail = null, shownLogs = [];
const choice = {local: false, paused: false, table: false, order: 'risk', allLogs: false, allEvents: false};

// The connection

let stream = null, watchdog = 0, retry = 0, round = 0;

function lose(why) {
  trouble = why;
  draw();
}

const server = () => view ? `The server of this page, ${view.served_by},` : 'The server of this page';
const returns = 'The page reconnects by itself.';
const elsewhere = `${returns} Every other node serves it too.`;
const sentence = text => `${text[0].toUpperCase()}${text.slice(1).trim().replace(/\.$/, '')}.`;

// unreachable is the trouble if the browser gets no reply at all.
const unreachable = () => viaCommand
  ? ["The command 'btrlog dashboard' has ended or cannot be reached.",
    'If it has ended, run it again and open the new URL that it prints.']
  : [`${server()} has stopped or cannot be reached.`, elsewhere];

// refusal is the trouble for a reply with an error. A reverse proxy's own error pages say nothing of use.
async function refusal(reply) {
  const text = reply.headers.get('Content-Type')?.startsWith('text/plain') && await reply.text();
  if (!text) return unreachable();
  if (reply.status === 403) return ['The node refuses your credentials.', sentence(text)];
  if (!viaCommand) return [`${server()} is not ready.`, sentence(text), elsewhere];
  return reply.status === 404
    ? ["The command 'btrlog dashboard' was started again.", 'Open the new URL that it has printed.']
    : ['No node answers.', sentence(`The command reports: ${text.replace('no node answers: ', '')}`), returns];
}

function receive(next) {
  const listed = v => v?.logs.some(l => l.name === openLog());
  if (detail?.missing && listed(next) && !listed(view)) loadDetail();
  view = next;
  trouble = null;
  expect();
  draw();
}

// expect notices a server that hangs, or a network that drops everything. Neither causes an error.
function expect() {
  clearTimeout(watchdog);
  watchdog = setTimeout(interrupt, silenceMS);
}

// interrupt gives the stream up. A stream never tells why it has failed, so a probe must find that out.
function interrupt() {
  disconnect();
  lose(viaCommand ? ['The page gets no news from the cluster.', 'It is looking for a node that answers.']
    : unreachable());
  probe(round);
}

function disconnect() {
  round++;
  stream?.close();
  clearTimeout(watchdog);
  clearTimeout(retry);
}

function connect() {
  disconnect();
  expect();
  stream = new EventSource('stream');
  stream.addEventListener('view', e => receive(JSON.parse(e.data)));
  stream.addEventListener('delta', e => {
    const {points = [], ...changed} = JSON.parse(e.data);
    receive({...view, ...changed, history: [...view.history ?? [], ...points].slice(-historyPoints)});
  });
  stream.addEventListener('stopped', () => {
    if (viaCommand) return interrupt();
    disconnect();
    const stopped = [`${server()} has stopped.`, elsewhere];
    lose(stopped);
    retry = setTimeout(probe, pollMS, round, stopped);
  });
  // A server that has refused the stream may only have too many viewers.
  stream.onerror = () => stream.readyState === EventSource.CLOSED ? poll(round, 15) : interrupt();
}

// fetchView returns the view, or else the trouble. Without any reply, that is the given one.
async function fetchView(silence) {
  try {
    const reply = await fetch('view', {signal: AbortSignal.timeout(patienceMS)});
    return reply.ok ? {next: await reply.json()} : {why: await refusal(reply)};
  } catch {
    return {why: silence};
  }
}

// probe shows why there is no view until there is one, and then returns to the stream.
async function probe(mine, silence = unreachable()) {
  const {why} = await fetchView(silence);
  if (mine !== round) return;
  if (why) lose(why);
  retry = why ? setTimeout(probe, pollMS, mine, silence) : setTimeout(connect, reconnectMS);
}

// poll does without the stream so many times, and then tries it again.
async function poll(mine, times) {
  const {next} = await fetchView();
  if (mine !== round) return;
  if (!next) return interrupt();
  receive(next);
  retry = setTimeout(() => times > 1 ? poll(mine, times - 1) : connect(), pollMS);
}

// follow connects only while somebody can see the page, so that a forgotten tab costs nothing.
function follow() {
  if (choice.paused || document.hidden) {
    disconnect();
    lose(['This page is paused.']);
  } else {
    lose(connecting);
    connect();
  }
}

// Drawing

function clock(time, zone = false) {
  const date = new Date(time), timeZone = choice.local ? undefined : 'UTC';
  const day = d => d.toLocaleDateString('en-GB', {timeZone, day: 'numeric', month: 'short'});
  return (day(date) === day(new Date(view.time)) ? '' : `${day(date)} `) +
    date.toLocaleTimeString('en-GB', {timeZone, hour: '2-digit', minute: '2-digit', second: '2-digit',
      timeZoneName: zone ? 'short' : undefined});
}

// live turns every level into "unknown" while the view is out of date.
const live = level => trouble ? 'unknown' : level;
const item = (name, ...values) => h('div', null, h('dt', null, name), values);
const plain = (name, value) => item(name, h('dd', null, value));
const more = (name, all, total) => total > fewRows &&
  h('button.more', {type: 'button', 'data-toggle': name}, all ? 'Show fewer' : `Show all ${total}`);

function draw() {
  const headline = !trouble ? view.headline : {level: 'unknown', sentence: trouble[0], notes: [...trouble.slice(1),
    view && `The state of the cluster is unknown. The figures below are from ${clock(view.time, true)}.`]
    .filter(Boolean)};
  document.body.className = trouble ? 'stale' : '';
  document.title = `BtrLog: ${headline.sentence}`;
  $('headline').className = headline.level;
  patch($('mark'), icon(headline.level));
  patch($('sentence'), headline.sentence);
  patch($('notes'), headline.notes.map(note => h('li', null, `${note} `)));
  if (!view) return;
  patch($('where'), `cluster ${view.cluster_id}, seen from ${view.served_by}`);
  patch($('clock'), `${trouble ? 'Disconnected' : 'Live'}, ${clock(view.time, true)}`);
  drawDown();
  patch($('numbers'), numbers());
  patch($('zones'), zones());
  patch($('latency'), latency());
  patch($('logs'), logs());
  patch($('bill'), bill());
  patch($('events'), events());
  drawDetail();
}

function drawDown() {
  const down = view.logs.filter(l => l.risk?.down), rest = view.protection.logs_without_quorum - fewRows;
  $('down').hidden = !down.length;
  patch($('down-logs'), down.slice(0, fewRows).map(l => h('li', null, link(l.name), h('p.soft', null, l.risk.why))),
    rest > 0 && h('li', null, `and ${count(rest)} more`));
}

const tile = (name, value, unit, note, level) => item(name,
  h('dd.big', null, level && icon(live(level)), value, unit && h('small', null, unit)), h('dd.soft', null, note));
const finding = kind => view.health?.findings.find(f => f.kind === kind);
const span = ms => ms < 2 * 86400e3 ? age(ms) : `${count(Math.floor(ms / 86400e3))} days`;

function storeTile() {
  const name = 'Object store', f = finding('store_failing');
  return !view.health ? tile(name, 'unknown', '', 'waiting for the assessment')
    : f ? tile(name, view.health.store.fault ?? 'slow', '', view.health.store.why,
      f.severity === 'critical' ? 'bad' : 'warning')
      : tile(name, 'works', '', 'no node reports a failure');
}

function diskTile() {
  const name = 'Disk budget', share = n => n.disk_bytes / n.disk_budget_bytes;
  const [n] = view.nodes.filter(n => n.answers && n.disk_budget_bytes).sort((a, b) => share(b) - share(a));
  const full = view.nodes.find(n => /disk budget is used up|is full;/.test(n.problem));
  return full ? tile(name, 'used up', '', `${full.name} refuses appends`, 'bad')
    : n ? tile(name, `${count(100 * share(n))} %`, `of ${bytes(n.disk_budget_bytes)}`, `on ${n.name}, the fullest node`)
      : tile(name, 'no limit', '', 'the nodes may fill their disks');
}

function credentialsTile() {
  const name = 'Credentials', end = view.health?.credentials_expire, left = new Date(end) - new Date(view.time);
  const invalid = view.health?.findings.some(f => f.kind === 'node_absent' && /revoked|expired/.test(f.text));
  return !view.health ? tile(name, 'unknown', '', 'waiting for the assessment')
    : invalid || left <= 0 ? tile(name, 'invalid', '', 'expired or revoked on some node', 'bad')
      : end ? tile(name, span(left), 'left', 'until the first certificate or CA expires',
        finding('credentials') && 'warning')
        : tile(name, 'none', '', 'the nodes run without credentials');
}

function margin(m) {
  if (m.nodes <= 0) return 'no node';
  return plural(m.nodes, 'node') +
    (m.zones > 0 ? ` or ${plural(m.zones, 'zone')}` : view.nodes.some(n => n.zone) ? ', no zone' : '');
}

function numbers() {
  const {protection: p, numbers: n} = view, [total, , , device] = view.latency.stages_us;
  const dark = p.logs > 0 && p.without_losing_data.nodes < 0; // nobody knows what the silent nodes hold
  const spare = (name, m, gone, note) => !p.known ? tile(name, 'unknown', '', 'waiting for news from every node')
    : !p.logs ? tile(name, '–', '', 'no log has been opened')
      : m.nodes < 0 ? tile(name, 'no node', '', gone, 'bad')
        : tile(name, margin(m), '', note, m.nodes === 0 && 'warning');
  return [
    spare('May fail without losing data', p.guaranteed_without_losing_data, 'records may be on no node that answers',
      p.logs_with_unarchived_records ? 'at once, for the weakest log' : 'for the next commit; the others are archived'),
    spare('May fail without stopping appends', p.without_stopping_appends, 'some logs accept no appends',
      'at once, for the weakest log'),
    tile('Bytes at risk', p.known && !dark || p.bytes_below_quorum ? bytes(p.bytes_below_quorum) : 'unknown', '',
      'not archived, and on less than a quorum', p.bytes_below_quorum > 0 && 'warning'),
    storeTile(), diskTile(), credentialsTile(),
    tile('Append on a node, p50', micros(total[0]), total[0] ? `p99 ${micros(total[1])}` : '',
      !n.measured ? 'measuring' : !device[0] ? 'no appends in the last 10 seconds'
        : `${(total[0] / device[0]).toFixed(2)} × the floor, which is the device's write`),
    tile('Refused', n.measured ? rate(n.refused_per_second) : '–', 'per second',
      n.measured ? `the load is ${rate(n.appends_per_second)} appends per second` : 'measuring'),
    n.lag_unknown ? tile('Archive lag', 'unknown', '', 'records may be on no node that answers')
      : tile('Archive lag', bytes(n.unarchived_bytes), '',
        n.oldest_unarchived_ms ? `the oldest record has waited ${age(n.oldest_unarchived_ms)}` : 'nothing waits'),
  ];
}

function zones() {
  const names = [...new Set(view.nodes.map(n => n.zone))];
  return names.map(zone => {
    const nodes = view.nodes.filter(n => n.zone === zone);
    return h('div.card', null,
      h('div.line', null, h('h3', null, zone ?? 'No zone'),
        h('small', null, trouble ? '' : `${nodes.filter(n => n.answers).length} of ${nodes.length} answer`)),
      h('ul', null, nodes.map(node)));
  });
}

function node(n) {
  const disk = n.disk_budget_bytes ? `${count(100 * n.disk_bytes / n.disk_budget_bytes)} % full` : bytes(n.disk_bytes);
  return h('li.node', {'data-node': n.name},
    h('div.line', null,
      h('span', null, h('b', null, n.name), ' ', h('small', null, n.version)),
      state(live(n.level), trouble ? 'unknown' : n.since ? `${n.state} since ${clock(n.since)}` : n.state)),
    h('div.mono', null, `${n.address}  ${n.incarnation}`),
    n.answers && h('dl', null, plain('Records/s', view.numbers.measured ? rate(n.records_per_second) : '–'),
      plain('Disk', disk), plain('Queue', count(n.queue)), plain('Round trip', micros(n.rtt_us))),
    n.problem && h('p.soft', null, n.problem),
    n.replace_in_ms && !trouble && h('p.countdown', null, `The healer replaces it in ${age(n.replace_in_ms)}.`));
}

const stages = [
  ['On a node', 'shard, device and reply together'], ['Network', 'a heartbeat between two nodes'],
  ['Shard', 'building the batch'], ['Device', 'writing the batch'], ['Reply', 'queuing the acks']];

function latency() {
  const {stages_us: now, histogram: buckets} = view.latency;
  const points = i => (view.history ?? []).map(p => [p.t, ...p.us[i]]);
  if (choice.table) {
    return h('div.card', null,
      table('Latency by stage', ['Stage', 'What it is', '>p50', '>p99', '>Highest p99 in 2 minutes'],
        stages.map((s, i) => [...s, ...now[i].map(micros), micros(Math.max(0, ...points(i).map(p => p[2])))])),
      buckets.length > 0 && table('Distribution on a node', ['Up to', '>Requests'],
        buckets.map(b => [micros(b.up_to_us), count(b.count)]), true));
  }
  const charts = stages.map((s, i) => lines(...s, points(i), now[i]));
  return h('div.charts', null, charts[0], histogram('Distribution', 'on a node, last 10 seconds', buckets),
    charts.slice(1));
}

const orders = {
  risk: () => 0, // the server's order
  lag: (a, b) => b.unarchived_bytes - a.unarchived_bytes,
  rate: (a, b) => b.appends_per_second - a.appends_per_second,
};
const link = name => h('a', {href: `#log=${encodeURIComponent(name)}`}, name);

// unlisted is the row of a log that has left the lists of the worst. Only a full list can hide a figure.
function unlisted({name, epoch}) {
  const full = has => view.logs.filter(has).length >= worstLogs;
  return {name, epoch, unarchived_bytes: 0, risk_unknown: full(l => l.risk), lag_unknown: full(l => l.unarchived_bytes),
    appends_per_second: full(l => l.appends_per_second) ? null : 0};
}

function logs() {
  const filter = $('filter').value.trim().toLowerCase();
  // Rows must not move away under the pointer or the keyboard's focus.
  shownLogs = $('logs').querySelector('a:hover, a:focus-visible')
    ? shownLogs.map(old => view.logs.find(l => l.name === old.name) ?? unlisted(old))
    : view.logs.filter(l => l.name.toLowerCase().includes(filter)).sort(orders[choice.order]).slice(0, worstLogs);
  if (!shownLogs.length) {
    return h('p.soft', null, filter ? 'None of the worst logs matches. Press Enter to search all logs by name.'
      : 'No log is at risk, behind with its archive, or being written.');
  }
  const protection = ({risk, risk_unknown: hidden}) => risk ? state(live(risk.level), risk.why)
    : h('span.soft', null, view.protection.known && !trouble && !hidden ? 'none' : 'unknown');
  const unarchived = l => l.lag_unknown ? 'unknown' : bytes(l.unarchived_bytes);
  return [
    table('The worst logs', ['Log', 'Risk', '>At risk', '>Not archived', '>Oldest', '>Appends/s', '>Epoch'],
      shownLogs.slice(0, choice.allLogs ? worstLogs : fewRows).map(l => [within(l.whole, l.name), protection(l),
        l.risk?.bytes ? bytes(l.risk.bytes) : '–', unarchived(l), age(l.oldest_unarchived_ms),
        l.appends_per_second === null ? 'unknown' : rate(l.appends_per_second), l.epoch || '–'])),
    more('allLogs', choice.allLogs, shownLogs.length),
    filter && h('p.foot', null, 'Only the worst logs are listed. Press Enter to search all logs by name.')];
}

function bill() {
  const b = view.bill, price = n => money(n, b.currency), sum = (name, text) => item(name, h('dd.big', null, text));
  return [
    h('dl.sums', null, sum('So far', price(b.total)), sum('Per hour', price(b.per_hour)),
      sum('Per million appends', b.appends ? price(b.per_million_appends) : '–')),
    table('Requests and transfer', ['What', '>So far', '>Per hour', '>Cost'], b.lines.map(l =>
      [l.what, ...[l.count, l.per_hour].map(l.bytes ? bytes : count), price(l.cost)])),
    h('p.foot', null, `An estimate since each node started, without machines and storage. Prices: ${b.prices}.`)];
}

function within(whole, name) {
  return whole ? h('span', null, link(whole), ' › ', link(name)) : link(name);
}

function events() {
  if (!view.events.length) return h('p.soft', null, 'Nothing has happened yet.');
  const title = e => e.kind[0].toUpperCase() + e.kind.slice(1).replace('-', ' ');
  return [
    h('ul', null, view.events.toReversed().slice(0, choice.allEvents ? undefined : fewRows).map(e => h('li', null,
      h('time', {datetime: e.time, title: `${e.time}\n${new Date(e.time)}`}, clock(e.time)),
      h('div', null, h('b', null, title(e)), ' ', e.log ? within(e.whole, e.log) : e.node,
        e.count > 1 && ` × ${count(e.count)}`,
        h('p.soft', null, e.reason))))),
    more('allEvents', choice.allEvents, view.events.length)];
}

// One log

const openLog = () => new URLSearchParams(location.hash.slice(1)).get('log');
let detailTimer = 0, detailRound = 0;

async function fetchDetail(name) {
  try {
    const reply = await fetch(`log?name=${encodeURIComponent(name)}`, {signal: AbortSignal.timeout(patienceMS)});
    if (reply.ok) return await reply.json();
    return {problem: reply.status === 424 ? sentence(await reply.text()) : (await refusal(reply))[0]};
  } catch {
    return {problem: unreachable()[0]};
  }
}

// loadDetail repeats itself, except for a search, which lists all logs.
async function loadDetail() {
  clearTimeout(detailTimer);
  const name = openLog(), mine = ++detailRound;
  if (!name) return;
  if (!choice.paused && !document.hidden) {
    const got = await fetchDetail(name);
    if (mine !== detailRound) return;
    detail = got;
    drawDetail();
  }
  if (!detail?.missing) detailTimer = setTimeout(loadDetail, detailMS);
}

function drawDetail() {
  const name = openLog();
  $('log').hidden = !name;
  if (!name) return patch($('detail'));
  patch($('h-log'), `${detail?.missing ? 'Search for' : 'Log'} ${name}`);
  // A link can carry any name, so only the server's own text is offered as a command.
  patch($('log-command'), detail?.log ? `btrlog log info ${detail.log.name}` : 'btrlog log list');
  patch($('detail'), detail?.log ? describe(detail.log) : detail?.missing ? matches(detail.missing)
    : h('p.soft', null, detail?.problem ?? 'Loading.'));
}

function matches({similar, more, unfinished}) {
  const rest = more ? 'More logs match. Type more of the name to find them.'
    : unfinished && 'Not all names could be searched, so more logs may match.';
  return [
    h('p.soft', null, similar.length ? 'These logs have it in their names:'
      : unfinished ? 'No log has this name.' : 'No log has this name, or a name that contains it.'),
    h('ul', null, similar.map(s => h('li.more', null, link(s)))),
    rest && h('p.foot', null, rest)];
}

// offsets shows how far a log is trimmed, archived, committed and written. An unknown LSN is null.
function offsets(l) {
  const trimmed = l.trim_before - 1, atLeast = (lsn, floor) => lsn === null ? null : Math.max(lsn, floor);
  const archived = atLeast(l.archived_through, trimmed);
  const committed = atLeast(l.committed, archived), tail = atLeast(l.tail, committed);
  const parts = [['trimmed', 'Trimmed through', trimmed], ['archived', 'Archived through', archived],
    ['committed', 'Committed through', committed], ['tail', 'Tail', tail]];
  const bar = ([kind, , end]) =>
    h(`rect.${tail ? kind : 'trimmed'}`, {width: tail ? 100 * end / tail : 100, height: 1});
  return [
    tail === null ? h('p.gap', null, state('unknown', "Too few of the log's nodes answer to tell where it ends."))
      : h('svg.offsets', {viewBox: '0 0 100 1', preserveAspectRatio: 'none', 'aria-hidden': true},
        parts.toReversed().map(bar)),
    h('dl.marks', null, parts.map(([kind, name, end]) => plain([
      h('svg.swatch', {viewBox: '0 0 1 1', 'aria-hidden': true}, h(`rect.${kind}`, {width: 1, height: 1})), name],
    end === null ? 'unknown' : `LSN ${count(end)}`)))];
}

function describe(l) {
  const writer = !l.epoch ? 'It was never opened.' : `Epoch ${l.epoch}${l.opener ? `, opened by ${l.opener}` : ''}.`;
  const copy = c => c.problem ? [state('unknown', c.problem), '–', '–', '–', '–'] : [
    c.gaps ? state(live('warning'), `has ${plural(c.gaps, 'gap')}`) : state(live('good'), 'answers'),
    ...[c.activated, c.archived_through, c.committed, c.highest].map(count)];
  const segments = l.ensemble.flatMap(c => (c.segments ?? []).map(s =>
    [c.node, h('span.mono', null, `${s.file}:${s.offset}`), s.epoch, count(s.first), count(s.last)]));
  return [
    h('p', null, writer),
    h('p.soft', null, `A record is committed when ${l.qw} of ${plural(l.n, 'node')} have it. The id is ${l.id}.`),
    Boolean(l.kind) && h('p', null, `It belongs to a program of kind ${l.kind}${l.label ? `: ${l.label}` : ''}.`),
    Boolean(l.whole) && h('p', null, ...(l.whole === l.name ? ['It has'] : ['It is a part of ', link(l.whole), ', with']),
      ' the parts', ...(l.parts ?? []).flatMap((part, i) => [i ? ', ' : ' ', link(part)]), '.',
      l.missing_parts?.length > 0 && ` These parts are missing: ${l.missing_parts.join(', ')}.`),
    offsets(l),
    l.holds?.length > 0 && table('Holds', ['Name', 'Set by', 'Last set', '>First LSN'],
      l.holds.map(x => [x.name, x.holder, new Date(x.renewed).toLocaleString(), count(x.from)]), true),
    l.ensemble.length > 0 && table('Ensemble',
      ['Node', 'Zone', 'State', '>Epoch', '>Archived', '>Committed', '>Highest'],
      l.ensemble.map(c => [c.node, c.zone ?? '–', ...copy(c)]), true),
    l.epochs.length > 0 && table('Latest epochs', ['Epoch', '>First LSN'],
      l.epochs.map(e => [e.epoch, count(e.start)]), true),
    segments.length > 0 && table('Latest segments on disk', ['Node', 'File and offset', '>Epoch', '>First LSN',
      '>Last LSN'], segments, true)];
}

function navigate() {
  detail = null;
  drawDetail();
  if (openLog()) $('h-log').focus();
  loadDetail();
}

function closeLog() {
  history.pushState(null, '', location.pathname);
  navigate();
  $('filter').focus();
}

// Controls

function on(id, act) {
  $(id).addEventListener('click', e => {
    act(e.target);
    draw();
  });
}

on('zone', b => b.textContent = (choice.local = !choice.local) ? 'Show UTC' : 'Show local time');
on('as-table', b => b.setAttribute('aria-pressed', choice.table = !choice.table));
on('close', closeLog);
on('pause', b => {
  b.textContent = (choice.paused = !choice.paused) ? 'Resume' : 'Pause';
  follow();
});
on('order', b => {
  choice.order = b.value ?? choice.order;
  for (const o of $('order').children) o.setAttribute('aria-pressed', o.value === choice.order);
});
for (const id of ['logs', 'events']) on(id, ({dataset: {toggle}}) => toggle && (choice[toggle] = !choice[toggle]));
$('filter').addEventListener('input', draw);
$('filter').addEventListener('keydown', ({key, target}) => {
  const name = target.value.trim();
  if (key !== 'Enter' || !name) return;
  if (name === openLog()) navigate(); // the same address causes no hashchange
  else location.hash = `log=${encodeURIComponent(name)}`;
});
document.addEventListener('click', ({target}) => openLog() && target.hash === location.hash && navigate());
$('log').addEventListener('keydown', e => e.key === 'Escape' && closeLog());
addEventListener('hashchange', navigate);
document.addEventListener('visibilitychange', follow);
follow();
navigate();
