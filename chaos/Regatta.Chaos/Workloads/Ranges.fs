/// Reads and deletes of ranges during writes.
module Regatta.Chaos.Ranges

open System.Threading.Tasks
open Regatta.Spec

let private prefix = Client.key "many/"
let private key number = Client.key $"many/{number:D3}"
let private keyCount = 120

/// All values together exceed a page, and thirty of them do not.
let private padding = String.replicate 400 "x"

let private fill (client: Client) =
    let first = client.Rng.Next keyCount

    { Compares = []
      Success = [ for number in first .. first + 7 -> Client.put (key (number % keyCount)) (Client.value client padding) ]
      Failure = [] }

let ranges =
    { Name = "range"
      Description =
        "many keys are written, and ranges of them read at any node: completely, with a limit, keys only, count only, in pages, by revision"
      Clients = 7
      Run =
        fun number client ->
            let randomQuery () =
                let projection =
                    match client.Rng.Next 6 with
                    | 0 -> Projection.KeysOnly
                    | 1 -> Projection.CountOnly
                    | _ -> Projection.Full

                let limit = if client.Rng.Next 3 = 0 then int64 (1 + client.Rng.Next 30) else 0L
                let op = { Range = KeyRange.prefix prefix; Limit = limit; Projection = projection }

                let filter =
                    if client.Rng.Next 5 = 0 then
                        { RevisionFilter.None with MinMod = int64 (client.Rng.Next 3000) }
                    else
                        RevisionFilter.None

                Query.Range(op, filter)

            // Larger answers are read in pages.
            let mode (plain: CallMode) query =
                match query with
                | Query.Range({ Limit = 0L; Projection = Projection.Full | Projection.KeysOnly }, _) -> { plain with IsPaged = true }
                | _ -> { plain with IsPaged = client.Rng.Next 2 = 0 }

            Client.repeat client (fun () ->
                task {
                    if number < 2 then
                        let! _ = Client.call client (CallMode.plain "range") (Request.Write(Command.Txn(fill client)))
                        ()
                    elif client.Rng.Next 2 = 0 then
                        let query = randomQuery ()
                        let! _ = Client.call client (mode (CallMode.plain "range") query) (Request.Read query)
                        ()
                    else
                        let query = randomQuery ()
                        let node = Client.anyNode client (Client.anySite client)
                        let! _ = client.Caller.Call(node, mode (CallMode.local "range") query, Request.LocalRead query)
                        ()
                }
                :> Task) }

let deletes =
    { Name = "delete-range"
      Description = "ranges of few or many of those keys are deleted, with and without returning the previous records"
      Clients = 1
      Run =
        fun _ client ->
            Client.repeat client (fun () ->
                task {
                    let first = client.Rng.Next keyCount
                    let range = KeyRange.between (key first) (key (first + 1 + client.Rng.Next 20))

                    let request =
                        Request.Write(Command.Delete { Range = range; PrevKv = client.Rng.Next 2 = 0; Count = client.Rng.Next 2 = 0 })

                    let! _ = Client.call client (CallMode.plain "delete-range") request
                    do! Task.Delay(System.TimeSpan.FromMilliseconds 60.0, System.TimeProvider.System)
                }
                :> Task) }
