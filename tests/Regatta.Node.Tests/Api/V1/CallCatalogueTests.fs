module Regatta.Node.Tests.CallCatalogueTests

open System
open Expecto
open Grpc.Core

/// `...` stands for any text.
let private matches (pattern: string) (text: string) =
    let pieces = pattern.Split "..."

    if pieces.Length = 1 then
        text = pattern
    else
        text.StartsWith(pieces[0], StringComparison.Ordinal)
        && text.EndsWith(Array.last pieces, StringComparison.Ordinal)
        && text.Length >= pattern.Length - 3

let private check (row: Row) =
    task {
        let! node = SharedNodes.get row.NodeSetup
        let call: Threading.Tasks.Task = row.Send node
        let! status = Status.ofCall call
        Expect.equal status.StatusCode row.Code $"the code; the message is \"{status.Detail}\""

        if row.Code <> StatusCode.OK then
            Expect.isTrue (matches row.Message status.Detail) $"the message should be \"{row.Message}\", it is \"{status.Detail}\""

            match (nonNull call.Exception).InnerException with
            // A watch ends with a message of its stream.
            | :? RpcException as e when row.Call <> "Watch" ->
                let reason = Regatta.Protocol.Channels.ErrorDetails.Of(e).Reason
                Expect.isNotEmpty reason "the reason"
                if row.Message.Contains "has no leader" && row.Call = "Put" then Expect.equal reason "NO_LEADER" "the reason"
                Expect.equal (int (Regatta.Api.Messages.V1Errors.FromRpcException e).GeneralKind) (int row.Code) "the status of the reason"
            | _ -> ()
    }

let tests =
    testList
        "the call catalogue"
        [ for row in CallCatalogue.rows do
              yield Nodes.test $"{row.Call}: {row.When} -> {row.Code}" (fun () -> check row)

          yield
              test "has no row twice" {
                  let twice =
                      CallCatalogue.rows |> List.countBy (fun row -> row.Call, row.When) |> List.filter (fun (_, count) -> count > 1)

                  Expect.isEmpty twice "rows with the same call and condition"
              } ]
