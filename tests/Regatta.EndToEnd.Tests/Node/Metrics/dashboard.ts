// Grafana's published schema, as what a dashboard's JSON must satisfy. The test appends the dashboard; the compiler finds the mistakes.
import type { Dashboard, Panel } from '@grafana/schema';
import type { Options as Stat } from '@grafana/schema/dist/esm/raw/composable/stat/panelcfg/x/StatPanelCfg_types.gen';
import type { Options as Table } from '@grafana/schema/dist/esm/raw/composable/table/panelcfg/x/TablePanelCfg_types.gen';
import type { Options as TimeSeries } from '@grafana/schema/dist/esm/raw/composable/timeseries/panelcfg/x/TimeSeriesPanelCfg_types.gen';

/** A type as JSON: enums are their values. Everything may be left out, because Grafana adds its defaults. */
type Json<T> =
  T extends string ? `${T}`
  : T extends number ? (`${T}` extends `${infer N extends number}` ? N : number)
  : T extends (infer E)[] ? Json<E>[]
  : T extends object ? { [K in keyof T]?: Json<T[K]> }
  : T;

type Options = { stat: Stat; table: Table; timeseries: TimeSeries };
type PanelOf<K extends keyof Options> = Omit<Json<Panel>, 'type' | 'options'> & { type: K; options: Json<Options[K]> };
type DashboardFile = Omit<Json<Dashboard>, 'panels'> & { panels: { [K in keyof Options]: PanelOf<K> }[keyof Options][] };

const dashboard: DashboardFile =
