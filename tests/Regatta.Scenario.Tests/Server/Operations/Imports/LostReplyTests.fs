/// `regatta import` after a write that was applied, but not answered.
module Regatta.Scenario.Tests.LostReplyTests

open System
open System.IO
open Expecto
open Regatta.Scenario.Tests.Replacing
open Regatta.Testing
open Regatta.Testing.Sites

let private lostReply (options: string) (change: string, expected: string) =
    onlySimulated $"`import {options}` does not undo a later `{change}`" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let file = fleet.Path "feed"
            File.WriteAllLines(file, [ for key in [ "a"; "b" ] -> $"""{{"key":"{key}","value":"imported"}}""" ])
            do! runAll node.Run [ "kv put a imported"; "kv del a --yes" ]
            let slow = linkToClients fleet node
            let importing = regatta $"import {file} {options} --endpoints {Uri(slow.Address).Authority}"
            do! untilPrints "imported" (fun () -> node.Run "kv get b")
            slow.ResetConnections()
            do! node.Run change |> succeeds
            do! succeeds importing
            let! values = node.Run "kv get --all -o simple" |> output
            Expect.equal values expected "the table"
        })

let tests =
    [ for options in [ "--retry-for 1m"; "--prune --yes" ] do
          for change in [ "kv put b newer", "a\timported\nb\tnewer"; "kv del a --yes", "b\timported" ] do
              Tier.medium (lostReply options change) ]
    |> testList "lost replies"
