/// Traces, metrics and logs of real nodes, as an OpenTelemetry collector and a log reader get them.
module TelemetryTests

open System
open System.Collections.Concurrent
open System.IO
open System.Net.Http
open System.Text
open System.Text.Json
open System.Threading.Tasks
open Expecto
open Microsoft.AspNetCore.Builder
open Microsoft.AspNetCore.Http
open Microsoft.AspNetCore.Hosting
open Microsoft.Extensions.Logging
open Regatta.Testing
open Regatta.Testing.Sites
open Launched

/// Takes everything, and keeps it: the path and the body.
let private startCollector () =
    task {
        let received = ConcurrentQueue<string * string>()
        let builder = WebApplication.CreateSlimBuilder()
        builder.Logging.ClearProviders() |> ignore
        builder.WebHost.UseUrls "http://127.0.0.1:0" |> ignore
        let application = builder.Build()

        application.Run(fun http ->
            task {
                use body = new MemoryStream()
                do! http.Request.Body.CopyToAsync body
                // Names and ids are found in it as they are.
                received.Enqueue(string http.Request.Path, Encoding.Latin1.GetString(body.ToArray()))
            }
            :> Task)

        do! application.StartAsync()
        return application, Seq.head application.Urls, received
    }

let rec private waitForMetric (received: ConcurrentQueue<string * string>) (metric: string) : Task =
    task {
        if received |> Seq.exists (fun (path, body) -> path = "/v1/metrics" && body.Contains metric) |> not then
            do! Task.Delay(TimeSpan.FromMilliseconds 50.0, TimeProvider.System)
            do! waitForMetric received metric
    }

/// A call that is part of a trace; "": of none.
let private call (ports: Ports) method (json: string) trace =
    task {
        use http = new HttpClient()
        let content = new StringContent(json, Encoding.UTF8, "application/json")

        use request =
            new HttpRequestMessage(HttpMethod.Post, $"http://127.0.0.1:{ports.Rest}/regatta.v1.%s{method}", Content = content)

        if trace <> "" then request.Headers.Add("traceparent", $"00-%s{trace}-00f067aa0ba902b7-01")
        use! reply = http.SendAsync request
        let! body = reply.Content.ReadAsStringAsync()
        Expect.isTrue reply.IsSuccessStatusCode body
    }

let all =
    testList
        "telemetry"
        [ onProcesses
              "a client's trace goes through the leader site to the other sites; metrics have histograms, and logs are JSON"
              (fun fleet ->
                  task {
                      let! application, url, received = startCollector ()

                      use _ = application
                      let traced = [ "--telemetry.endpoint"; url; "--telemetry.trace-percent"; "100" ]
                      let options = traced @ [ "--log-format"; "json"; "--log-level"; "INFO" ]
                      let leader = fleet.LeaderSite(1, named "north" @ options).Head
                      leader.Prefix <- [ "env"; "OTEL_METRIC_EXPORT_INTERVAL=200" ]
                      do! leader.Start()
                      let! follower = fleet.Follower(leader, named "south" @ options)
                      let north, south = leader.Ports, follower.Ports

                      let forwarded, replicated = "4bf92f3577b34da6a3ce929d0e0e4736", "0af7651916cd43dd8448eb211c80319c"
                      let put = """{"table": "ZGVmYXVsdA==", "key": "a2V5", "value": "dg=="}"""
                      do! call south "KV/Put" put forwarded
                      do! call north "KV/Put" put replicated
                      // The node begins a trace of its own.
                      do! call north "KV/DeleteRange" """{"table": "ZGVmYXVsdA==", "key": "b3RoZXI="}""" ""
                      // Waits until it has arrived there, too.
                      do! call south "KV/Range" """{"table": "ZGVmYXVsdA==", "key": "a2V5", "minRevision": "2"}""" forwarded

                      for name in [ "regatta.raft.log.sync.duration"; "regatta_table_revision"; "http.server.request.duration" ] do
                          do! (waitForMetric received name).WaitAsync timeout

                      // They send what they have left.
                      for node in [ follower; leader ] do
                          let! code = node.Process.Terminate timeout
                          Expect.equal code 0 node.Log

                      let has (trace: string) (span: string) site =
                          let id = Encoding.Latin1.GetString(Convert.FromHexString trace)

                          received
                          |> Seq.filter (fun (path, body) -> path = "/v1/traces" && body.Contains $"{site}/node-1")
                          |> Seq.exists (fun (_, body) -> body.Contains id && body.Contains span)

                      Expect.isTrue (has forwarded "regatta.v1.KV/Put" "south") "the call of the site that was asked"
                      Expect.isTrue (has forwarded "regatta.v1.KV/Put" "north") "the forwarded call"
                      Expect.isTrue (has replicated "regatta.v1.KV/Put" "north") "the call of the leader site"
                      Expect.isTrue (has "" "regatta.v1.KV/DeleteRange" "north") "a call without a trace"
                      Expect.isTrue (has replicated "replicate" "south") "the write's arrival at the other site"

                      let logged = leader.Log.Split('\n') |> Array.filter (fun line -> line.StartsWith '{')
                      Expect.isNonEmpty logged "the log"

                      for line in logged do
                          Expect.isNotEmpty (string (JsonDocument.Parse(line).RootElement.GetProperty("Message").GetString())) line
                  }) ]
