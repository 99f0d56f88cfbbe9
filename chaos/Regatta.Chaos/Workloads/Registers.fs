/// Single keys: written, read and deleted, and changed with compare-and-swap.
module Regatta.Chaos.Registers

open System.Threading.Tasks
open Regatta.Spec

let private register number = Client.key $"reg/{number:D2}"
let private keyCount = 12

/// Other workloads read all registers as one page, which has room for one large value.
let private valueFor (client: Client) key = if key = register 5 then Client.valueOfAnySize client 3 else Client.value client ""

let registers =
    { Name = "register"
      Description = "puts, linearizable reads and deletes of a few keys, at any node of the leader site"
      Clients = 6
      Run =
        fun _ client ->
            let mode = CallMode.plain "register"

            Client.repeat client (fun () ->
                task {
                    let key = register (client.Rng.Next keyCount)

                    let request =
                        match client.Rng.Next 20 with
                        | roll when roll < 8 -> Request.Write(Command.Put { Key = key; Value = valueFor client key; PrevKv = roll < 3 })
                        | roll when roll < 10 -> Request.Write(Command.Delete { Range = KeyRange.single key; PrevKv = true; Count = true })
                        | _ -> Client.read (KeyRange.single key)

                    let! _ = Client.call client mode request
                    ()
                }
                :> Task) }

let compareAndSwap =
    { Name = "cas"
      Description = "keys are read and then written if they have not changed, by concurrent clients"
      Clients = 3
      Run =
        fun _ client ->
            let mode = CallMode.plain "cas"

            Client.repeat client (fun () ->
                task {
                    let key = Client.key $"cas/{client.Rng.Next 3}"

                    match! Client.call client mode (Client.read (KeyRange.single key)) with
                    | None -> ()
                    | Some before ->
                        let change =
                            { Compares = [ Client.unchanged key (List.tryHead (Client.kvs before)) ]
                              Success = [ Client.put key (Client.value client ""); Client.get key ]
                              Failure = [ Client.get key ] }

                        let! _ = Client.call client mode (Request.Write(Command.Txn change))
                        ()
                }
                :> Task) }
