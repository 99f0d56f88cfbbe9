import { readFileSync } from 'node:fs'
import { anchor } from './anchor.mjs'
import { sections, unlisted } from './sections.mjs'

const item = (file, text) => ({ text, link: '/' + file.replace(/(readme)?\.md$/i, '') })
const titled = (file) => item(file, readFileSync(file, 'utf8').match(/^# (.*)$/m)[1].replaceAll('`', ''))

const sidebar = Object.entries(sections).map(([text, files]) => ({
  text,
  items: Object.entries(files).map(([file, name]) => item(file, name)),
}))
if (unlisted.length > 0) sidebar.push({ text: 'More', items: unlisted.map(titled) })

export default {
  title: 'Regatta',
  description: 'A distributed key-value store for data that is written in one place and read in many',
  head: [['link', { rel: 'icon', href: 'data:,' }]],
  srcDir: 'pages',
  outDir: 'dist',
  // The documents are plain Markdown: a name in angle brackets is text.
  markdown: { html: false, anchor: { slugify: anchor } },
  themeConfig: {
    nav: [
      { text: 'Tutorial', link: '/docs/tutorials/three-regions' },
      { text: 'Guarantees', link: '/docs/reference/guarantees' },
      { text: 'Operations', link: '/docs/how-to/operations' },
      { text: 'Commands', link: '/docs/reference/cli' },
    ],
    outline: [2, 3],
    search: { provider: 'local' },
    sidebar,
  },
}
