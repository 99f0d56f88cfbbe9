/// The client library's traces and metrics.
module ClientTelemetryTests

open System
open System.Collections.Concurrent
open System.Collections.Generic
open System.Diagnostics
open System.Diagnostics.Metrics
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Client
open Regatta.Protocol.Channels
open FakeSite
open ClientCalls

/// The client's spans that end while the body runs, of its trace only: other tests run at the same time.
let private spansOf (body: unit -> Task<unit>) =
    task {
        let ended = ConcurrentQueue<Activity>()

        use listener =
            new ActivityListener(
                ShouldListenTo = (fun source -> source.Name = "Regatta.Client"),
                Sample = SampleActivity(fun _ -> ActivitySamplingResult.AllDataAndRecorded),
                ActivityStopped = (fun span -> ended.Enqueue span)
            )

        ActivitySource.AddActivityListener listener
        use request = (new Activity "request").Start()
        do! body ()

        return
            [ for span in ended do
                  if span.TraceId = request.TraceId then span ],
            request
    }

/// The measurements of an instrument while the body runs, with their attributes, for calls to one port.
let private measurementsOf (instrument: string) (site: Site) (body: unit -> Task<unit>) =
    task {
        let port = site.Endpoint.Split(':')[1]
        let all = ConcurrentQueue<double * Map<string, string>>()

        let keep value (attributes: KeyValuePair<string, obj | null> array) =
            all.Enqueue(value, Map [ for pair in attributes -> pair.Key, string pair.Value ])

        use listener = new MeterListener()

        listener.InstrumentPublished <-
            fun published listener ->
                if published.Meter.Name = "Regatta.Client" && published.Name = instrument then
                    listener.EnableMeasurementEvents published

        listener.SetMeasurementEventCallback<double>(MeasurementCallback<double>(fun _ value tags _ -> keep value (tags.ToArray())))
        listener.SetMeasurementEventCallback<int64>(MeasurementCallback<int64>(fun _ value tags _ -> keep (double value) (tags.ToArray())))
        listener.Start()
        do! body ()

        return
            [ for value, tags in all do
                  if (tags.TryFind "server.port" |> Option.defaultValue port) = port then value, tags ]
    }

let private tag name (span: Activity) = span.GetTagItem name |> string

let private spans =
    taskCase "a call is one span, whose id reaches every node that it is sent to" (fun () ->
        task {
            use! broken = start ()
            use! site = start ()
            broken.State.Fault <- fun _ _ -> refuseWithOutcome WriteOutcome.NotApplied StatusCode.Unavailable "no leader"
            use client = connect longTimeout [ broken.Endpoint; site.Endpoint ]

            let! spans, request =
                spansOf (fun () ->
                    task {
                        let! _ = client.Kv.PutAsync(put "a" "1", noCancellation)
                        let pages = client.Kv.IterateAsync(get "a", noCancellation).GetAsyncEnumerator()
                        let! _ = pages.MoveNextAsync()
                        do! pages.DisposeAsync()
                    })

            let names = [ for span in spans -> span.DisplayName ]
            Expect.equal names [ "KV.Put default"; "KV.IterateRange default" ] "both"
            let write = spans[0]
            Expect.equal write.ParentSpanId request.SpanId "it belongs to the application's request"
            Expect.equal write.Kind ActivityKind.Client "its kind"

            Expect.equal
                [ for name in [ "db.system.name"; "db.operation.name"; "db.collection.name"; "server.port"; "error.type" ] ->
                      tag name write ]
                [ "regatta"; "KV.Put"; "default"; site.Endpoint.Split(':')[1]; "" ]
                "its attributes"

            let failover = Seq.exactlyOne write.Events
            Expect.equal failover.Name "failover" "the first node did not work"

            Expect.equal
                [ for pair in failover.Tags do
                      if pair.Key = "error.type" then string pair.Value ]
                [ "UNAVAILABLE" ]
                "why"

            let header (span: Activity) = $"00-{span.TraceId}-{span.SpanId}-"
            // Without the flags: the runtime adds one to random ids, or not.
            let traceParentsOf (site: Site) = [ for header in site.State.TraceParents -> header.Remove(header.LastIndexOf '-' + 1) ]
            Expect.equal (traceParentsOf broken) [ header write ] "what the first node got"
            Expect.equal (traceParentsOf site) [ for span in spans -> header span ] "what the second one got"
        })

let private failures =
    taskCase "a failed call is a failed span, and a measurement that says whether a write may have been applied" (fun () ->
        task {
            use! site = start ()
            site.State.Fault <- fun _ _ -> refuseWith StatusCode.Unavailable "stopping"
            use client = connect longTimeout [ site.Endpoint ]

            let write () =
                task {
                    let! _ = catchFailure (client.Kv.PutAsync(put "a" "1", noCancellation))
                    ()
                }

            let! spans, _ = spansOf write
            let span = List.exactlyOne spans
            Expect.equal (span.Status, span.StatusDescription) (ActivityStatusCode.Error, "stopping") "the node's message"
            let! durations = measurementsOf "db.client.operation.duration" site write
            let seconds, tags = List.exactlyOne durations
            Expect.isGreaterThan seconds 0.0 "it took some time"

            Expect.equal
                [ for name in [ "db.operation.name"; "error.type"; "db.response.status_code"; "regatta.failure" ] -> tags[name] ]
                [ "KV.Put"; "UNAVAILABLE"; "UNAVAILABLE"; "OutcomeUnknown" ]
                "what an operator can filter by"
        })

let private readings =
    taskCase "failovers and the age of answers are measured" (fun () ->
        task {
            use! broken = start ()
            use! site = start ()
            broken.State.Fault <- fun _ _ -> refuseWithOutcome WriteOutcome.NotApplied StatusCode.Unavailable "no leader"
            site.State.Trailers <- [ "regatta-site", "paris-7"; "regatta-staleness-ms", "1500" ]
            use client = connect longTimeout [ broken.Endpoint; site.Endpoint ]

            let read () =
                task {
                    let! _ = client.Kv.RangeAsync(get "a", noCancellation)
                    ()
                }

            let! failovers = measurementsOf "regatta.client.failovers" broken read
            Expect.equal [ for value, tags in failovers -> value, tags["error.type"] ] [ 1.0, "UNAVAILABLE" ] "one"
            let! ages = measurementsOf "regatta.client.read.staleness" site read
            Expect.contains [ for value, tags in ages -> value, tags["regatta.site"] ] (1.5, "paris-7") "in seconds"
        })

let all = testList "The client's telemetry" [ spans; failures; readings ]
