/// Transactions over several keys.
module Regatta.Chaos.Transactions

open System.Threading.Tasks
open Regatta.Spec

let accounts = 6
let total = accounts * 100
let private account number = Client.key $"bank/{number}"
let bankKeys = KeyRange.prefix (Client.key "bank/")
let balance (kv: KeyValue) = int (Client.valuePrefix kv.Entry.Value)

/// Creates all accounts if there are none.
let private openBank (client: Client) =
    { Compares = [ Client.unchanged (account 0) None ]
      Success = [ for number in 0 .. accounts - 1 -> Client.put (account number) (Client.value client "100") ]
      Failure = [] }

let private transfer (client: Client) (accounts: KeyValue list) =
    let from = client.Rng.Next accounts.Length
    let target = (from + 1 + client.Rng.Next(accounts.Length - 1)) % accounts.Length
    let amount = 1 + client.Rng.Next(max 1 (balance accounts[from]))
    let compares = [ for i in [ from; target ] -> Client.unchanged accounts[i].Key (Some accounts[i]) ]
    let adjust i change = Client.put accounts[i].Key (Client.value client (string (balance accounts[i] + change)))

    { Compares = compares
      Success = [ adjust from -amount; adjust target amount ]
      Failure = [] }

let bank =
    { Name = "bank"
      Description = "money is transferred between accounts in transactions; every read of all accounts, at any site, sees the whole amount"
      Clients = 4
      Run =
        fun number client ->
            let mode = CallMode.plain "bank"

            Client.repeat client (fun () ->
                task {
                    if number = 3 then
                        // This client only reads, at any site.
                        let node = Client.anyNode client (Client.anySite client)

                        let txnRead =
                            Request.LocalRead(
                                Query.Txn { Compares = []; Success = List.init accounts (account >> Client.get); Failure = [] }
                            )

                        let request = if client.Rng.Next 2 = 0 then txnRead else Client.readLocally bankKeys
                        let! _ = client.Caller.Call(node, CallMode.local "bank", request)
                        do! Task.Delay(System.TimeSpan.FromMilliseconds 10.0, System.TimeProvider.System)
                    else
                        match! Client.call client mode (Client.read bankKeys) with
                        | None -> ()
                        | Some reply ->
                            let kvs = Client.kvs reply
                            let change = if kvs.Length = accounts then transfer client kvs else openBank client
                            let! _ = Client.call client mode (Request.Write(Command.Txn change))
                            ()
                }
                :> Task) }

let private maxListLength = 40

let append =
    { Name = "append"
      Description = "transactions append one element at a time to lists, and reset full ones"
      Clients = 3
      Run =
        fun _ client ->
            let mode = CallMode.plain "append"

            Client.repeat client (fun () ->
                task {
                    let key = Client.key $"list/{client.Rng.Next 3}"
                    let lengthKey = Client.key $"list/{client.Rng.Next 3}/length"

                    match! Client.call client mode (Client.read (KeyRange.single key)) with
                    | None -> ()
                    | Some reply ->
                        let before = List.tryHead (Client.kvs reply)

                        let text = before |> Option.map (fun kv -> Client.text kv.Entry.Value) |> Option.defaultValue ""

                        let elements = text.Split(',', System.StringSplitOptions.RemoveEmptyEntries)
                        client.ValueCount <- client.ValueCount + 1
                        let element = $"{client.Caller.Number}.{client.ValueCount}"
                        let list = if elements.Length >= maxListLength then [| element |] else Array.append elements [| element |]

                        let change =
                            { Compares = [ Client.unchanged key before ]
                              Success =
                                [ Client.put key (Bytes.OfText(String.concat "," list))
                                  Client.put lengthKey (Client.value client (string list.Length)) ]
                              Failure = [ Client.get key; Client.get lengthKey ] }

                        let! _ = Client.call client mode (Request.Write(Command.Txn change))
                        ()
                }
                :> Task) }
