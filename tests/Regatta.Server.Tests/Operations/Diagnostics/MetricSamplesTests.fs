/// The samples behind the console's graphs.
module Regatta.Server.Tests.MetricSamplesTests

open System
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Protocol.V1Ext
open Regatta.Server.Health.Reports
open Regatta.Server.Kv
open Regatta.Server.Operations.Diagnostics

let private started () =
    let time = FakeTimeProvider()
    let traffic = TrafficCounters time
    let samples = MetricSampler(traffic, time)
    samples.Add []
    time, traffic, samples

let tests =
    testList
        "metric samples"
        [ testCase "rates and latency cover only the time since the previous sample" (fun () ->
              let time, traffic, samples = started ()
              traffic.RecordRead()

              for seconds in [ 1.; 3. ] do
                  let write = traffic.GetWriteStartTimestamp()
                  time.Advance(TimeSpan.FromSeconds seconds)
                  traffic.RecordWrite write

              samples.Add []
              time.Advance MetricSampler.Interval
              samples.Add []
              let busy, idle = samples.LastHourSamples[0], samples.LastHourSamples[1]
              Expect.equal (busy.ReadsPerSecond, busy.WritesPerSecond, busy.WriteLatencyMs) (0.25, 0.5, 2000.) "with calls"
              Expect.equal (idle.ReadsPerSecond, idle.WritesPerSecond, idle.HasWriteLatencyMs) (0., 0., false) "without calls")

          testCase "p50 and p99 are within 5% of those of the writes since the previous sample" (fun () ->
              let time, traffic, samples = started ()

              for latencies, p50, p99 in [ 9e6 :: 0. :: [ 2.0 .. 99.0 ], 50., 99.; [ 0.3; 700.; 0.3 ], 0.3, 700.; [], 0., 0. ] do
                  for milliseconds in latencies do
                      let write = traffic.GetWriteStartTimestamp()
                      time.Advance(TimeSpan.FromMilliseconds(milliseconds: float))
                      traffic.RecordWrite write

                  time.Advance MetricSampler.Interval
                  samples.Add []
                  let sample = Seq.last samples.LastHourSamples
                  Expect.floatClose { absolute = 0.; relative = 0.05 } sample.WriteLatencyP50Ms p50 "p50"
                  Expect.floatClose { absolute = 0.; relative = 0.05 } sample.WriteLatencyP99Ms p99 "p99")

          testCase "only the last hour is kept" (fun () ->
              let time, _, samples = started ()

              for _ in 1..500 do
                  time.Advance MetricSampler.Interval
                  samples.Add []

              let ages = [ for sample in samples.LastHourSamples -> (time.GetUtcNow().ToUnixTimeMilliseconds() - sample.TimeMs) / 1000L ]
              Expect.equal ages (List.rev [ 0L..10L..3590L ]) "their ages in seconds")

          testCase "a site that is silent or does not know its staleness is left out" (fun () ->
              let time, _, samples = started ()
              time.Advance MetricSampler.Interval

              samples.Add
                  [ SiteReport(Name = "silent", AgeMs = 60_000UL, StalenessMs = 200UL)
                    SiteReport(Name = "new", AgeMs = 0UL)
                    SiteReport(Name = "healthy", AgeMs = 1500UL, StalenessMs = 1600UL) ]

              Expect.equal [ for site in samples.LastHourSamples[0].Sites -> site.Name, site.StalenessMs ] [ "healthy", 100UL ] "the sites") ]
