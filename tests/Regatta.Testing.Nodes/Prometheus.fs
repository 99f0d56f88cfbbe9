namespace Regatta.Testing.Nodes

open System
open System.Diagnostics
open System.Globalization
open System.Net.Http
open System.Text.Json
open System.Threading
open System.Threading.Tasks
open Regatta.Testing

/// One series of a query's result, with its last value.
type Series = { Labels: Map<string, string>; Sample: float }

/// A real Prometheus in a process of its own, which ends when this is disposed.
type Prometheus private (proc: Process, http: HttpClient, ports: Ports) =
    static let defaultTimeout = TimeSpan.FromSeconds 60.0

    static let series (json: JsonElement) =
        let value = (json.GetProperty "value").Item(1).GetString()

        { Labels = Map [ for label in (json.GetProperty "metric").EnumerateObject() -> label.Name, string (label.Value.GetString()) ]
          Sample = Double.Parse(string value, CultureInfo.InvariantCulture) }

    /// With a configuration file, and a directory for its data.
    static member Start(configuration: string, data: string) : Task<Prometheus> =
        task {
            let ports = Ports.Take()

            // A session of its own, so that Ctrl-C reaches only its user.
            let arguments =
                [ "prometheus"
                  $"--config.file={configuration}"
                  $"--storage.tsdb.path={data}"
                  $"--web.listen-address=127.0.0.1:{ports.Base}"
                  "--log.level=error" ]

            let proc = Process.Start("setsid", arguments)
            let http = new HttpClient(new SocketsHttpHandler(UseProxy = false), BaseAddress = Uri $"http://127.0.0.1:{ports.Base}")
            let prometheus = new Prometheus(proc, http, ports)
            do! prometheus.WaitUntil("it is ready", prometheus.IsReady)
            return prometheus
        }

    member _.Address = string http.BaseAddress

    member private _.IsReady() : Task<bool> =
        task {
            try
                use! reply = http.GetAsync "/-/ready"
                return reply.IsSuccessStatusCode
            with :? HttpRequestException when not proc.HasExited ->
                return false
        }

    /// Waits for a condition; an error after the limit, which is a minute if it is not given.
    member _.WaitUntil(what: string, condition: unit -> Task<bool>, ?limit: TimeSpan) : Task<unit> =
        task {
            let timeout = defaultArg limit defaultTimeout
            let stopwatch = Stopwatch.StartNew()
            let! first = condition ()
            let mutable isDone = first

            while not isDone do
                if stopwatch.Elapsed > timeout then failwith $"Prometheus: not after {timeout}: {what}"
                do! Task.Delay(TimeSpan.FromMilliseconds 100.0, TimeProvider.System)
                let! next = condition ()
                isDone <- next
        }

    /// The data of an answer of its HTTP API.
    member _.Get(path: string) : Task<JsonElement> =
        task {
            use! reply = http.GetAsync path
            let! text = reply.Content.ReadAsStringAsync()
            if not reply.IsSuccessStatusCode then failwith $"Prometheus refused {path}: {text}"
            return JsonDocument.Parse(text).RootElement.GetProperty "data"
        }

    /// The result of an expression now.
    member prometheus.Query(expression: string) : Task<Series list> =
        task {
            let! data = prometheus.Get $"/api/v1/query?query={Uri.EscapeDataString expression}"
            return [ for json in (data.GetProperty "result").EnumerateArray() -> series json ]
        }

    /// The names of the alerts that have fired in the last seconds.
    member prometheus.Fired(seconds: float) : Task<string list> =
        task {
            let! fired = prometheus.Query $"max_over_time(ALERTS{{alertstate=\"firing\"}}[{int (seconds * 1000.0)}ms])"
            return fired |> List.map (fun alert -> alert.Labels["alertname"]) |> List.distinct
        }

    /// The names of the alerts that fire now.
    member prometheus.Firing() : Task<string list> =
        task {
            let! firing = prometheus.Query "ALERTS{alertstate=\"firing\"}"
            return firing |> List.map (fun alert -> alert.Labels["alertname"]) |> List.distinct
        }

    interface IDisposable with
        member _.Dispose() =
            if not proc.HasExited then
                proc.Kill()
                proc.WaitForExit()

            proc.Dispose()
            http.Dispose()
            (ports :> IDisposable).Dispose()
