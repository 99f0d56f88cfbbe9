// Makes the pages of the site from the Markdown files of the repository, each in its own directory:
//
//   node docs/.vitepress/pages.mjs OUTPUT
//
// A link to any other file or directory of the repository leads to a page that shows it, so the site needs no address of the repository.
// A link without a file, or without the heading that it names, is an error.
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { basename, dirname, extname, join, relative } from 'node:path/posix'
import { anchor } from './anchor.mjs'
import { documents } from './sections.mjs'

const output = process.argv[2]
const front = 'README.md'
const link = /\]\((?![a-z]+:)([^)#\s]*)(?:#([^)\s]*))?\)/g
const errors = []
const waiting = new Set(documents)
const isImage = (path) => ['.png', '.svg'].includes(extname(path))

/** Where the page of a file or directory is. */
function pageOf(path) {
  if (basename(path).toLowerCase() === 'readme.md') return join(dirname(path), 'index.md')
  if (statSync(path).isDirectory()) return join(path, 'index.md')
  return path.endsWith('.md') || isImage(path) ? path : `${path}.md`
}

function hasHeading(path, id) {
  return path.endsWith('.md') && [...readFileSync(path, 'utf8').matchAll(/^#+ (.*)$/gm)].some(([, heading]) => anchor(heading) === id)
}

function withLinksToPages(path) {
  return readFileSync(path, 'utf8').replace(link, (text, target, id) => {
    let found = target === '' ? path : join(dirname(path), target)
    found = ['README.md', 'readme.md'].map((name) => join(found, name)).find(existsSync) ?? found
    if (!existsSync(found) || (id && !hasHeading(found, id))) {
      errors.push(`${path}: the link ${text.slice(1)} leads nowhere`)
      return text
    }
    waiting.add(found)
    return `](${relative(dirname(pageOf(path)), pageOf(found))}${id ? `#${id}` : ''})`
  })
}

/** The page of something that is no Markdown. */
function shown(path) {
  const head = `---\nsearch: false\naside: false\nprev: false\nnext: false\n---\n\n# ${basename(path)}\n\n`
  if (statSync(path).isDirectory()) {
    const files = readdirSync(path)
    files.forEach((file) => waiting.add(join(path, file)))
    return head + files.map((file) => `* [${file}](${relative(path, pageOf(join(path, file)))})`).join('\n')
  }
  return `${head}\`${path}\`\n\n\`\`\`\`\`${extname(path).slice(1) || 'sh'}\n${readFileSync(path, 'utf8')}\n\`\`\`\`\`\n`
}

rmSync(output, { recursive: true, force: true })
// Links add to the set while it is read.
for (const path of waiting) {
  const page = join(output, pageOf(path))
  let text = path.endsWith('.md') ? withLinksToPages(path) : isImage(path) ? readFileSync(path) : shown(path)
  if (path === front) text = readFileSync(join(import.meta.dirname, 'front.md'), 'utf8') + text.replace(/^# .*\n/, '')
  mkdirSync(dirname(page), { recursive: true })
  writeFileSync(page, text)
}

if (errors.length > 0) {
  console.error(errors.join('\n'))
  process.exit(1)
}
