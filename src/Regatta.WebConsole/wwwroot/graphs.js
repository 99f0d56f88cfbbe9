// Graphs of the last hour, from the samples that the node keeps.

import { call } from './api.js'
import { loader } from './loader.js'
import { element, setText, svg } from './page.js'
import { duration, size } from './text.js'

const sampleInterval = 10_000
const colors = 8

const number = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 }).format
/** @param {number} time @param {'short' | 'medium'} timeStyle */
const formatTime = (time, timeStyle) => new Date(time).toLocaleTimeString([], { timeStyle })

/**
 * `values` names the lines of a graph and gives their values in a sample. A missing value is a gap.
 * @type {{ title: string, format: (value: number) => string, values: (sample: v1ext.MetricSample) => [string, Int64 | number][] }[]}
 */
const kinds = [
  {
    title: 'Upper bound of staleness',
    format: duration,
    values: ({ sites = [] }) => sites.map(site => [site.name, site.stalenessMs ?? 0]),
  },
  { title: 'Reads per second', format: number, values: sample => [['reads', sample.readsPerSecond ?? 0]] },
  { title: 'Writes per second', format: number, values: sample => [['writes', sample.writesPerSecond ?? 0]] },
  { title: 'Write latency', format: duration,
    values: ({ writeLatencyP50Ms: p50, writeLatencyP99Ms: p99 }) => p99 ? [['p50', p50], ['p99', p99]] : [] },
  { title: 'CPU', format: percent => `${number(percent)}%`, values: sample => [['of one core', 100 * (sample.cpuCores ?? 0)]] },
  { title: 'Memory', format: mebibytes => size(mebibytes * 2 ** 20),
    values: sample => [['resident', Number(sample.memoryBytes) / 2 ** 20]] },
]

/**
 * A round number that is at least `value`.
 * @param {number} value
 */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(value))
  return power * [1, 2, 4, 6, 8, 10].find(step => step * power >= value)
}

/** @param {typeof kinds[number]} kind */
function graph({ title, format, values }) {
  const [top, start, end, when] = [1, 2, 3, 4].map(() => element('span'))
  const lines = svg('g')
  const cursor = svg('path', { class: 'cursor' })
  const legend = element('ul', { class: 'legend' })
  const plot = svg('svg', {
    viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', tabindex: 0,
    onpointermove: event => moveCursor(points.findLastIndex(({ x }) => x <= 100 * event.offsetX / plot.clientWidth + 1)),
    onkeydown: ({ key }) => moveCursor((cursorIndex ?? points.length - 1) + ({ ArrowLeft: -1, ArrowRight: 1 }[key] ?? 0)),
    onpointerleave: () => moveCursor(),
    onblur: () => moveCursor(),
  }, svg('path', { class: 'grid', d: 'M0 0H100M0 50H100M0 100H100' }), lines, cursor)
  /** @type {{ time: number, x: number, byName: Map<string, number> }[]} */ let points = []
  /** @type {string[]} */ let names = []
  /** @type {number} */ let cursorIndex

  /**
   * Shows the values of one sample; by default, of the latest.
   * @param {number} [index]
   */
  function moveCursor(index) {
    const chosen = points[index]
    const { byName } = chosen ?? points.at(-1) ?? {}
    cursorIndex = chosen && index
    cursor.setAttribute('d', chosen ? `M${chosen.x} 0V100` : '')
    setText(when, chosen ? formatTime(chosen.time, 'medium') : '')
    legend.replaceChildren(...names.map((name, at) => element('li', { class: `series-${at % colors}` },
      element('strong', {}, byName.has(name) ? format(byName.get(name)) : '–'), ` ${name}`)))
    if (!names.length) legend.append(element('li', {}, 'No data yet'))
  }

  /** @param {v1ext.MetricSample[]} samples */
  function show(samples) {
    const last = Number(samples.at(-1)?.timeMs ?? Date.now())
    const first = Math.min(Number(samples[0]?.timeMs ?? last), last - 6 * sampleInterval)
    points = samples.map(sample => ({
      time: Number(sample.timeMs),
      x: 100 * (Number(sample.timeMs) - first) / (last - first),
      byName: new Map(values(sample).map(([name, value]) => [name, Number(value)])),
    }))
    // In a large fleet the stalest sites differ from sample to sample. Those with the highest peaks get a line.
    const highestFirst = points.flatMap(({ byName }) => [...byName]).sort((a, b) => b[1] - a[1])
    names = [...new Set(highestFirst.map(([name]) => name))].slice(0, colors).sort()
    const peak = Math.max(0, ...points.flatMap(({ byName }) => [...byName.values()]))
    const axisMax = ceiling(peak || 1)
    /** @param {string} name */
    const path = name => points.map(({ x, byName }, at) => {
      if (!byName.has(name)) return ''
      const y = 100 - 100 * byName.get(name) / axisMax
      // A line starts with a short dash, so that a single point is visible, too.
      return points[at - 1]?.byName.has(name) ? `L${x} ${y}` : `M${x - 1} ${y}h1`
    }).join('')
    lines.replaceChildren(...names.map((name, at) => svg('path', { class: `line series-${at % colors}`, d: path(name) })))
    plot.setAttribute('aria-label', `${title}: ${names.length ? `peak ${format(peak)}` : 'no data'}`)
    setText(top, names.length ? format(axisMax) : '')
    setText(start, formatTime(first, 'short'))
    setText(end, formatTime(last, 'short'))
    moveCursor(cursorIndex)
  }

  show([])
  const node = element('div', { class: 'card graph' }, element('div', { class: 'axis' }, element('h3', {}, title), when), legend,
    element('div', { class: 'plot' }, element('div', { class: 'axis' }, top, element('span', {}, '0')), plot,
      element('div', { class: 'axis' }, start, end)))
  return { node, show }
}

export function graphs() {
  const all = kinds.map(graph)
  return loader({
    fetch: signal => call('regatta.v1ext.Site/RecentMetrics', {}, { signal }),
    show: ({ samples = [] }) => all.forEach(chart => chart.show(samples)),
    interval: sampleInterval / 2,
  }, element('div', { class: 'graphs' }, ...all.map(chart => chart.node))).node
}
