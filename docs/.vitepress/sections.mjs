import { readdirSync } from 'node:fs'
import { join } from 'node:path/posix'

/** The order of the pages in the side bar. Pages of docs/ that are not listed appear at its end, under their own titles. */
export const sections = {
  'Tutorials': {
    'README.md': 'What Regatta is',
    'docs/readme.md': 'Find a page',
    'docs/concepts.md': 'Concepts',
    'docs/tutorials/three-regions.md': 'Three regions in five minutes',
    'docs/tutorials/staged-release.md': 'Stop a bad change',
    'docs/tutorials/developer.md': 'Build an application',
    'docs/tutorials/quickstart.md': 'Run your own nodes',
    'docs/examples/readme.md': 'Examples',
  },
  'How-to guides': {
    'docs/how-to/checklist.md': 'Set up three secure sites',
    'docs/how-to/files.md': 'Configuration as files',
    'docs/how-to/releases.md': 'Staged releases',
    'docs/how-to/release-evidence.md': 'Catch a bad release',
    'docs/how-to/github-actions.md': 'Release from GitHub Actions',
    'docs/how-to/dotnet.md': '.NET',
    'docs/how-to/http.md': 'HTTP and curl',
    'docs/how-to/any-language.md': 'Python, Node.js and Go',
    'docs/how-to/testing.md': 'Test your application',
    'docs/how-to/grpc.md': 'Generate a gRPC client',
    'docs/how-to/opa.md': 'Open Policy Agent',
    'docs/how-to/feature-flags.md': 'Feature flags',
    'docs/how-to/nginx.md': 'nginx from Git',
    'docs/how-to/proxy.md': 'nginx as a proxy',
    'docs/how-to/etcd.md': 'etcd clients',
    'docs/how-to/etcd-programs.md': "Patroni, Vault and others",
    'docs/how-to/import-etcd.md': 'Migrate from etcd',
    'docs/how-to/go-regatta.md': 'Migrate from Go Regatta',
    'docs/how-to/install.md': 'Installation',
    'docs/how-to/services.md': 'systemd services',
    'docs/how-to/kubernetes.md': 'Kubernetes',
    'docs/how-to/networks.md': 'Networks and balancers',
    'docs/how-to/relays.md': 'Relays',
    'docs/how-to/witnesses.md': 'Witnesses',
    'docs/how-to/security.md': 'Security',
    'docs/how-to/sign-in.md': 'Sign-in',
    'docs/how-to/identity-providers.md': 'Identity providers',
    'docs/how-to/tables-per-site.md': 'Tables per site',
    'docs/how-to/quotas.md': 'Quotas',
    'docs/how-to/large-tables.md': 'Large tables',
    'docs/how-to/add-site.md': 'Add a site',
    'docs/how-to/status.md': 'Check health',
    'docs/how-to/many-sites.md': 'Keep track of many sites',
    'docs/how-to/console.md': 'The web console',
    'docs/how-to/monitoring.md': 'Monitoring',
    'docs/how-to/operations.md': 'Operations',
    'docs/how-to/emergencies/node-lost.md': 'Lost node',
    'docs/how-to/emergencies/majority-lost.md': 'Lost majority',
    'docs/how-to/emergencies/damaged-table.md': 'Damaged table',
    'docs/how-to/emergencies/new-addresses.md': 'New addresses',
    'docs/how-to/emergencies/leader-site-lost.md': 'Lost leader site',
    'docs/how-to/emergencies/restore.md': 'Rebuild from a backup',
    'docs/how-to/emergencies/leaked-key.md': 'Leaked token or key',
    'docs/how-to/emergencies/purge.md': 'Secret written by mistake',
    'docs/how-to/backup.md': 'Backups',
    'docs/how-to/backup-by-copy.md': 'Copy data directories',
    'docs/how-to/undo.md': 'Undo a mistake',
  },
  'Reference': {
    'docs/reference/guarantees.md': 'Guarantees',
    'docs/reference/grammar.md': 'Command grammar',
    'docs/reference/known-limits.md': 'Known limits',
    'docs/reference/cli.md': 'Commands',
    'docs/reference/options.md': 'Node options',
    'docs/reference/release-plan.md': 'Release plans',
    'docs/reference/api-errors.md': 'Status codes and limits',
    'docs/reference/metrics.md': 'Metrics',
    'docs/reference/compatibility.md': 'Compatibility',
    'docs/reference/test-results.md': 'Test results',
    'docs/reference/etcd-test-suites.md': 'etcd and Kubernetes test suites',
    'docs/reference/glossary.md': 'Glossary',
    'SECURITY.md': 'Threat model',
    'CHANGELOG.md': 'Changelog',
  },
  'Background': {
    'docs/design/comparison.md': 'Compared with others',
    'docs/design/capacity.md': 'Capacity',
    'docs/design/costs.md': 'What calls cost',
    'docs/design/track-record.md': 'Defects found so far',
  },
  'For contributors': {
    'CONTRIBUTING.md': 'Contributing',
    'docs/design/architecture.md': 'Architecture',
    'docs/design/interrupted-operations.md': 'Interrupted operations',
    'docs/design/decisions/readme.md': 'Decision records',
    'docs/contributing/testing.md': 'Testing',
    'docs/contributing/simulator.md': 'Simulator',
    'docs/contributing/planted-bugs.md': 'Planted bugs',
    'docs/contributing/mutants.md': 'Mutation scores',
    'chaos/README.md': 'Chaos',
    'tla/README.md': 'TLA+ specifications',
  },
}

const listed = new Set(Object.values(sections).flatMap(Object.keys))

export const unlisted = readdirSync('docs', { recursive: true })
  .filter((file) => file.endsWith('.md') && !file.startsWith('.'))
  .map((file) => join('docs', file))
  .filter((file) => !listed.has(file))
  .sort()

export const documents = [...listed, ...unlisted]
