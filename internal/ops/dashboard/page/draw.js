// Helpers that format figures and build elements. Text from the cluster becomes only text nodes and
// attribute values, never markup.

const shapes = new Set(['svg', 'use', 'path', 'rect']);

// h builds an element. A tag such as "p.soft.foot" includes the classes.
export function h(tag, attributes, ...children) {
  const [name, ...classes] = tag.split('.');
  const e = shapes.has(name) ? document.createElementNS('http://www.w3.org/2000/svg', name)
    : document.createElement(name);
  if (classes.length) e.setAttribute('class', classes.join(' '));
  for (const [k, v] of Object.entries(attributes ?? {})) e.setAttribute(k, v);
  e.append(...children.flat(2).filter(c => c || c === 0));
  return e;
}

// patch gives an element new children. It keeps what is unchanged, so that the focus, a selection
// and a scroll position survive each update.
export function patch(element, ...children) {
  merge(element, h('div', null, ...children));
}

function merge(old, next) {
  const wanted = [...next.childNodes];
  wanted.forEach((n, i) => {
    const o = old.childNodes[i];
    if (!o) old.append(n);
    else if (o.nodeName !== n.nodeName) o.replaceWith(n);
    else if (o.nodeType === Node.TEXT_NODE) {
      if (o.data !== n.data) o.data = n.data;
    } else {
      for (const name of o.getAttributeNames()) if (!n.hasAttribute(name)) o.removeAttribute(name);
      for (const {name, value} of n.attributes) if (o.getAttribute(name) !== value) o.setAttribute(name, value);
      merge(o, n);
    }
  });
  while (old.childNodes.length > wanted.length) old.lastChild.remove();
}

const digits = (n, most) => n.toLocaleString('en-US', {maximumFractionDigits: most});
const short = n => digits(n, n < 10 ? 1 : 0);
export const count = n => digits(n, 0);
export const rate = short;
export const plural = (n, noun) => `${count(n)}\u00a0${noun}${n === 1 ? '' : 's'}`;

export function bytes(n) {
  let unit = 0;
  for (; n >= 1024 && unit < 5; unit++) n /= 1024;
  return `${short(n)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'][unit]}`;
}

export const micros = us => !us ? '–' : us < 1e3 ? `${us} µs` : us < 1e6 ? `${short(us / 1e3)} ms`
  : `${short(us / 1e6)} s`;

export const age = ms => !ms ? '–' : ms < 1e3 ? '< 1 s' : ms < 120e3 ? `${count(ms / 1e3)} s`
  : ms < 7200e3 ? `${count(ms / 60e3)} min` : `${count(ms / 3600e3)} h`;

export function money(amount, currency) {
  const text = amount > 0 && amount < 1e-4 ? '0.0001' : amount.toLocaleString('en-US',
    {minimumFractionDigits: 2, maximumFractionDigits: amount < 1 ? 4 : 2});
  return (amount > 0 && amount < 1e-4 ? '< ' : '') + (currency === 'USD' ? `$${text}` : `${text} ${currency}`);
}

export const icon = level => h(`svg.icon.${level}`, {'aria-hidden': true}, h('use', {href: `#${level}`}));
export const state = (level, text) => h(`span.state.${level}`, null, icon(level), text);

// table builds a table whose first column names the rows. A heading that begins with ">" is aligned
// to the right. The keyboard can scroll the table on a narrow screen.
export function table(caption, headings, rows, captionSeen = false) {
  const side = i => headings[i][0] === '>' ? '.right' : '';
  return h('div.scroll', {tabindex: 0, role: 'group', 'aria-label': caption}, h('table', null,
    h(captionSeen ? 'caption' : 'caption.unseen', null, caption),
    h('thead', null, h('tr', null, headings.map((t, i) => h(`th${side(i)}`, {scope: 'col'}, t.replace('>', ''))))),
    h('tbody', null, rows.map(row => h('tr', null,
      row.map((cell, i) => i ? h(`td${side(i)}`, null, cell) : h('th', {scope: 'row'}, cell)))))));
}

const frame = (label, ...parts) => h('svg.chart',
  {viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', 'aria-label': label}, parts);
const axis = (left, right) => h('div.line.axis', {'aria-hidden': true}, h('span', null, left), h('span', null, right));
const key = series => h('svg.key', {viewBox: '0 0 18 8', 'aria-hidden': true}, h(`path.${series}`, {d: 'M0 4H18'}));

// lines draws p50 and p99 over time. points holds [seconds, p50, p99], with zeros for no samples.
// The scale is logarithmic, or p99 would press p50 flat. It has whole decades, so it seldom changes.
export function lines(title, hint, points, [p50, p99]) {
  const end = points.at(-1)?.[0] ?? 0;
  const span = [30, 60].find(s => end - (points[0]?.[0] ?? 0) <= s) ?? 120;
  const decades = points.filter(p => p[1]).flatMap(p => [Math.log10(p[1]), Math.log10(p[2])]);
  const low = decades.length ? Math.floor(Math.min(...decades)) : 2;
  const high = Math.max(low + 1, Math.ceil(Math.max(...decades)));
  const y = decade => (100 * (high - decade) / (high - low)).toFixed(1);
  const runs = [];
  points.forEach((p, i) => {
    if (!p[1] || end - p[0] > span) return;
    if (!runs.length || !points[i - 1][1] || p[0] - points[i - 1][0] > 3) runs.push([]);
    runs.at(-1).push(p);
  });
  const x = p => (100 - 100 * (end - p[0]) / span).toFixed(1);
  const trace = (run, i) => 'M' + run.map(p => `${x(p)} ${y(Math.log10(p[i]))}`).join('L');
  return h('figure.card', null,
    h('figcaption.line', null, h('h3', null, title), h('small', null, hint)),
    h('div.values', null,
      h('span', null, key('p50'), `p50 ${micros(p50)}`), h('span', null, key('p99'), `p99 ${micros(p99)}`)),
    h('div.scale.axis', {'aria-hidden': true}, [high, low].map(d => h('span', null, micros(10 ** d)))),
    frame(`${title} over the last ${span} seconds`,
      h('path.grid', {d: Array.from({length: high - low + 1}, (_, i) => `M0 ${y(low + i)}H100`).join('')}),
      h('path.area', {d: runs.map(r => `${trace(r, 1)}V100H${x(r[0])}Z`).join('')}),
      h('path.p99', {d: runs.map(r => trace(r, 2)).join('')}),
      h('path.p50', {d: runs.map(r => trace(r, 1)).join('')})),
    axis(`${span} s ago`, 'now'));
}

// histogram draws buckets of equal width. Their bounds grow geometrically.
export function histogram(title, hint, buckets) {
  const top = Math.max(1, ...buckets.map(b => b.count)), width = 100 / buckets.length;
  const total = buckets.reduce((sum, b) => sum + b.count, 0);
  return h('figure.card', null,
    h('figcaption.line', null, h('h3', null, title), h('small', null, hint)),
    h('div.values', null, plural(total, 'request')),
    frame(`${title}: ${hint}`, h('path.grid', {d: 'M0 100H100'}), buckets.map((b, i) => {
      const height = b.count && Math.max(1.5, 100 * b.count / top);
      return h('rect.bar', {x: (i + .1) * width, y: 100 - height, width: .8 * width, height});
    })),
    axis(micros(buckets[0]?.up_to_us), micros(buckets.at(-1)?.up_to_us)));
}
