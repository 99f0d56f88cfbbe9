module Regatta.Node.Tests.MetricsTests

open Expecto
open Regatta.Node.Tests.Exposition
open Regatta.Protocol.V1
open Regatta.Testing

let private histogram =
    [ "# TYPE a_seconds histogram"
      "# HELP a_seconds Time."
      "a_seconds_bucket{le=\"0.1\"} 1"
      "a_seconds_bucket{le=\"+Inf\"} 2"
      "a_seconds_sum 3.5"
      "a_seconds_count 2" ]

let private textOf lines = String.concat "\n" lines + "\n"

let private reasonOf text =
    try
        read text |> ignore
        "accepted"
    with Malformed reason ->
        reason

/// The histogram with one line replaced, and a part of the reason for which it is refused.
let private damaged =
    [ 0, "# TYPE a_seconds summary", "not of the family"
      2, "a_seconds_bucket{le=\"0.1\"} 3", "not cumulative"
      2, "a_seconds_bucket 1", "without le"
      2, "a_seconds_bucket{le=\"0.1} 1", "not closed"
      2, "b_seconds_bucket{le=\"0.1\"} 1", "not of the family"
      3, "a_seconds_bucket{le=\"0.5\"} 2", "no bucket +Inf"
      3, "a_seconds_bucket{le=\"0.1\"} 2", "twice"
      4, "a_seconds_sum three", "no number"
      5, "a_seconds_count 1", "not that of +Inf"
      5, "a_seconds_sum 2", "twice" ]

let private summary = [ "# TYPE a_duration summary"; "# HELP a_duration Time."; "a_duration_sum 3.5"; "a_duration_count 2" ]

let private scrape (node: RunningNode) =
    task {
        let! _, text = node.Rest "/metrics"
        return read text |> List.collect _.Samples
    }

let private named name (samples: Sample list) = samples |> List.filter (fun sample -> sample.Name = name)

/// The values of a label in the series of a metric, sorted.
let private labelled metric label samples = [ for sample in named metric samples -> (Map sample.Labels)[label] ] |> List.sort

let tests =
    testList
        "metrics"
        [ testCase "the test's parser of Prometheus' text format accepts a histogram and refuses damaged ones"
          <| fun () ->
              Expect.equal (reasonOf (textOf histogram)) "accepted" "as it is"

              for line, text, reason in damaged do
                  Expect.stringContains (reasonOf (textOf (List.updateAt line text histogram))) reason text

              Expect.stringContains (reasonOf (textOf (histogram @ histogram))) "a family twice" "twice"
              Expect.stringContains (reasonOf (textOf summary)) "in no unit" "a sum and a count only"
              Expect.stringContains (reasonOf (textOf histogram + "a 1")) "no end" "cut off"

          Nodes.test "/metrics is valid Prometheus text, with buckets for every duration and base units in all names" (fun () ->
              Nodes.using [ "tables.names", "t" ] (fun node ->
                  task {
                      for number in 1..3 do
                          let! _ = node.Put("t", "k", $"{number}")
                          ()

                      let! _, text = node.Rest "/metrics"
                      let families = read text
                      let sync = families |> List.find (fun family -> family.Name = "regatta_raft_log_sync_duration_seconds")
                      let buckets = sync.Samples |> List.filter (fun sample -> sample.Name.EndsWith "_bucket")
                      Expect.isGreaterThan buckets.Length 10 "the sync has buckets"
                      Expect.isGreaterThanOrEqual (List.last buckets).Value 3.0 "each write was synced"
                      let refused = families |> List.collect _.Samples |> named "regatta_raft_writes_refused_total"
                      Expect.isNonEmpty refused "a counter exists before its first increase"
                  }))

          Nodes.test "two nodes in one process report only their own tables and calls" (fun () ->
              Nodes.using [ "tables.names", "a" ] (fun first ->
                  Nodes.using [ "tables.names", "b" ] (fun second ->
                      task {
                          let! _ = first.Put("a", "k", "v")
                          let! _ = second.Get("b", "k")

                          for node, table, method in [ first, "a", "Put"; second, "b", "Range" ] do
                              let! samples = scrape node
                              Expect.equal (labelled "regatta_term" "table" samples) [ table ] "tables"
                              Expect.equal (labelled "grpc_server_handled_total" "grpc_method" samples) [ method ] "counter"
                              Expect.equal (labelled "grpc_server_handling_seconds_count" "grpc_method" samples) [ method ] "histogram"
                      })))

          Tier.medium
          <| Nodes.test "a scrape has all of many tables that were created after the first scrape, and no deleted table" (fun () ->
              Nodes.using [ "tables.names", "gone" ] (fun node ->
                  task {
                      let! before = scrape node
                      Expect.equal (labelled "regatta_term" "table" before) [ "gone" ] "at the start"
                      // More than the exporter's spare series.
                      let names = [ for number in 101..210 -> $"t{number}" ]

                      for name in names do
                          let! _ = node.Create name
                          ()

                      let! _ = node.Clients.Tables.DeleteAsync(DeleteTableRequest(Name = "gone"))
                      let! after = scrape node

                      for metric in [ "regatta_term"; "regatta_staleness_seconds" ] do
                          Expect.equal (labelled metric "table" after) names metric
                  })) ]
