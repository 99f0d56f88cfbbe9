// The types that several of the console's scripts share. Those of the API, such as v1ext.SiteReport, come from protocol.mjs.

/** A number of 64 bits, which is a string in the API's JSON. */
type Int64 = `${number}`

/** A message as a request, which also accepts plain numbers. */
type Input<T> = T extends Int64 ? string | number : T extends object ? { [Field in keyof T]: Input<T[Field]> } : T

/** A byte string: see bytes.js. */
type Bytes = string

type Content = Node | string
type Cell = Content | number
type Color = 'good' | 'late' | 'bad' | 'soft'
type EventHandlers = { [Name in keyof HTMLElementEventMap as `on${Name}`]?: (event: HTMLElementEventMap[Name]) => void }
type Attributes = EventHandlers & Record<string, unknown>

type Route = ReturnType<typeof import('../wwwroot/routes.js').currentRoute>
type TableClient = ReturnType<typeof import('../wwwroot/store.js').openTable>
type NodeHealth = Awaited<ReturnType<typeof import('../wwwroot/health.js').checkHealth>>['nodes'][number]

/** Unlike in the API, key and value are byte strings. */
type KeyRecord = mvcc.v1.KeyValue
type KeyChange = Omit<v1ext.KeyChange, 'kv'> & { record: KeyRecord | null }

/** What the user has typed and not saved. It is all that outlives a change of their rights. */
interface UnsavedEdit {
  value: Bytes
  /** The name of a new key. */
  name?: string
  /** The revision of the key when the edit began. Absent if the key did not exist. */
  baseRevision?: Int64
}

/** Its content loads and refreshes itself while it is in the document: see loader.js. */
interface Pane {
  content: Content[]
  isDirty?(): boolean
  unsavedEdit?(): UnsavedEdit | undefined
}

interface Page extends Pane {
  navigate?(route: Route, editToResume?: UnsavedEdit): void
}

interface PendingWrite {
  verb: string
  key: Bytes
  /** The record that the user has seen; null: no such key. */
  base: KeyRecord | null
  /** Null deletes the key. */
  value: Bytes | null
  /** Set for a revert: the revision that has this value. */
  revision?: Int64
  warning?: string | false
}

type Site = Omit<v1ext.SiteReport, 'ageMs'> & { ageMs?: number }

/** A site in the tree of relays. */
interface SiteEntry {
  site: Site
  style: { label: string, color: string, weight: number }
  isLocal: boolean
  relay?: SiteEntry
  descendants?: SiteEntry[]
}
