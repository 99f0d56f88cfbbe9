/// Clients of follower sites, and clients that switch between sites.
module Regatta.Chaos.Sites

open System
open System.Threading.Tasks
open Regatta.Protocol.V1
open Regatta.Spec

let sessions =
    { Name = "session"
      Description =
        "each call goes to another node of any site, with the session's token and sometimes with another session's: reads are monotonic and include the session's own writes"
      Clients = 6
      Run =
        fun number client ->
            let tokens = SessionTokens()
            let mode = { CallMode.local "session" with Session = Some tokens }
            let key n = Client.key $"session/{n}"

            Client.repeat client (fun () ->
                task {
                    client.NodeId <- Client.anyNode client (Client.anySite client)

                    if client.Rng.Next 20 < 7 then
                        let put = Command.Put { Key = key number; Value = Client.valueOfAnySize client 40; PrevKv = false }
                        let! _ = Client.call client mode (Request.Write put)
                        client.SharedTokens[number] <- (tokens.Token, tokens.SeenRevision)
                    else
                        let n = client.Rng.Next 6

                        // A session that received another one's token reads at least its revision.
                        match client.SharedTokens.TryGetValue n with
                        | true, shared when n <> number && client.Rng.Next 2 = 0 -> tokens.SharedToken <- Some shared
                        | _ -> ()

                        let! _ = Client.call client mode (Client.readLocally (KeyRange.single (key n)))
                        tokens.SharedToken <- None
                }
                :> Task) }

let bounded =
    { Name = "staleness"
      Description = "LOCAL reads at follower sites, some with a staleness bound; each answer has its maximum staleness"
      Clients = 8
      Run =
        fun _ client ->
            Client.repeat client (fun () ->
                task {
                    client.NodeId <- Client.anyNode client (Client.anyFollowerSite client)

                    let bound =
                        if client.Rng.Next 3 = 0 then TimeSpan.FromMilliseconds(float (client.Rng.Next(50, 3000))) else TimeSpan.Zero

                    let mode = { CallMode.local "staleness" with MaxStaleness = bound }
                    let! _ = Client.call client mode (Client.readLocally (KeyRange.prefix (Client.key "reg/")))
                    ()
                }
                :> Task) }

let globals =
    { Name = "global"
      Description = "GLOBAL reads at follower sites, which must see all acknowledged writes"
      Clients = 2
      Run =
        fun _ client ->
            let mode = { CallMode.plain "global" with Consistency = Consistency.Global }

            Client.repeat client (fun () ->
                task {
                    client.NodeId <- Client.anyNode client (Client.anyFollowerSite client)
                    let! _ = Client.call client mode (Client.read (KeyRange.prefix (Client.key "reg/")))
                    ()
                }
                :> Task) }

let forwarded =
    { Name = "forwarded"
      Description = "puts, deletes and transactions at follower sites, which forward them"
      Clients = 4
      Run =
        fun number client ->
            let mode = CallMode.plain "forwarded"
            let key n = Client.key $"reg/{n:D2}"

            Client.repeat client (fun () ->
                task {
                    client.NodeId <- Client.anyNode client (Client.anyFollowerSite client)

                    let command =
                        match client.Rng.Next 4 with
                        | 0 ->
                            let clientKey = Client.key $"forwarded/{number}"

                            Command.Txn
                                { Compares = []
                                  Success =
                                    [ Client.get clientKey
                                      Client.put clientKey (Client.value client "")
                                      Client.put (key (client.Rng.Next 12)) (Client.value client "") ]
                                  Failure = [] }
                        | 1 -> Command.Delete { Range = KeyRange.single (key (client.Rng.Next 12)); PrevKv = true; Count = true }
                        | _ ->
                            Command.Put
                                { Key = key (client.Rng.Next 12)
                                  Value = Client.value client ""
                                  PrevKv = client.Rng.Next 2 = 0 }

                    let! _ = Client.call client mode (Request.Write command)
                    ()
                }
                :> Task) }
