/// Faults with every toxic on every kind of link.
module Regatta.Chaos.Toxics

open System
open Regatta.Toxiproxy

let private kindOf (link: Link) =
    match link.From with
    | Clients -> "client"
    | Node _ -> "node"
    | Follower _
    | OtherSites -> "site"

let private kinds =
    [ "client", "a client and a node"
      "node", "two nodes of a site"
      "site", "a node of a follower site and all of the leader site" ]

/// The toxics by name, for one direction of a link; none: the proxy is disabled.
let private toxics: (string * string * (Random -> Toxic list)) list =
    [ "latency",
      "all data is delayed by up to half a second, with jitter",
      (fun rng -> [ Toxic.Latency(int64 (20 + rng.Next 400), int64 (rng.Next 100)) ])
      "bandwidth", "bandwidth is low or zero", (fun rng -> [ Toxic.Bandwidth(int64 (rng.Next 40)) ])
      // Connections between nodes never end by themselves, so close them.
      "slow-close",
      "closing a connection is delayed",
      (fun rng -> [ Toxic.LimitData(int64 (1 + rng.Next 20_000)); Toxic.SlowClose(int64 (100 + rng.Next 3000)) ])
      "timeout",
      "all data is lost, and connections are closed late or never",
      (fun rng -> [ Toxic.Timeout(int64 (if rng.Next 2 = 0 then 0 else 200 + rng.Next 3000)) ])
      "reset", "connections are reset", (fun rng -> [ Toxic.ResetPeer(int64 (rng.Next 500)) ])
      "slicer",
      "data arrives in small pieces with pauses",
      (fun rng -> [ Toxic.Slicer(int64 (20 + rng.Next 1000), 10L, int64 (rng.Next 3000)) ])
      "limit",
      "connections are closed after some bytes, also within a message",
      (fun rng -> [ Toxic.LimitData(int64 (1 + rng.Next 200_000)) ])
      "down", "no connection is possible", (fun _ -> []) ]

let private addToxics (context: FaultContext) (links: Link list) (makeToxics: Random -> Toxic list) toxicity =
    task {
        let undos = ResizeArray<unit -> System.Threading.Tasks.Task<unit>>()

        for link in links do
            match makeToxics context.Rng with
            | [] ->
                do! context.Fleet.Links.Cut link
                undos.Add(fun () -> context.Fleet.Links.Restore link)
            | chosen ->
                let stream = if context.Rng.Next 2 = 0 then Upstream else Downstream

                for toxic in chosen do
                    let! undo = context.Fleet.Links.AddToxic(link, stream, toxic, toxicity)
                    undos.Add undo

        // Remove the last toxic first. Otherwise Toxiproxy 2.12 keeps a slow_close on a connection that limit_data has ended, and crashes
        // when the next toxic is added.
        return Nemesis.healWith (Nemesis.inOrder (List.rev (List.ofSeq undos)))
    }

/// Selects links of a kind. A node of a follower site uses only one link to the leader site at a time, so all of them are selected;
/// otherwise most faults would hit unused ones.
let private pickLinks (context: FaultContext) kind =
    let links = context.Fleet.Links.All |> List.filter (fun link -> kindOf link = kind)

    if kind = "site" then
        links |> List.groupBy _.From |> Nemesis.pick context.Rng |> snd
    else
        Nemesis.sample context.Rng (1 + context.Rng.Next 3) links

let all =
    [ for kind, ends in kinds do
          for name, description, makeToxics in toxics do
              { Name = $"{kind}-{name}"
                Description = $"between {ends}: {description}"
                Lane = Network
                SkipReason =
                  fun fleet ->
                      match kind with
                      | _ when name = "reset" && not fleet.Links.CanReset -> Some "this Toxiproxy server has no toxic reset_peer"
                      | "node" -> Nemesis.needsProxies Nemesis.needsThreeNodes fleet
                      | "site" -> Nemesis.needsProxies Nemesis.needsFollowers fleet
                      | _ -> None
                Inject =
                  fun context ->
                      task {
                          let targets = pickLinks context kind
                          let! heal = addToxics context targets makeToxics (if context.Rng.Next 3 = 0 then 0.5 else 1.0)

                          return
                              { Target = targets |> List.map Link.name |> String.concat ", "
                                HoldTime = Nemesis.randomDuration context.Rng 1.0 6.0
                                Heal = heal }
                      } } ]
