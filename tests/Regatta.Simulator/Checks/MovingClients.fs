namespace Regatta.Simulator

open System.Threading
open System.Threading.Tasks
open Regatta.Chaos.Operators

/// Sessions and watchers that move between all nodes of all sites.
type MovingClients(fleet: Fleet, oracle: Oracle) =
    let random = fleet.World.Scheduler.Random
    let mutable clients: IMovingClient list = []

    member _.Start(stop: CancellationToken) =
        let anyTable () = List.randomChoiceWith random (Layout.permanentTable :: Layout.tables)

        clients <-
            [ for table in Layout.tables -> MovingSession(fleet, oracle, table)
              for resumption in [ ByChainHash; ByEpoch; ByRevision ] -> MovingWatcher(fleet, oracle, anyTable (), resumption, stop) ]

        Task.WhenAll [ for client in clients -> fleet.Repeat(0.4, stop, fun () -> client.Visit(Seq.randomChoiceWith random fleet.Nodes)) ]

    /// Describes a client that no node has served since a time, or that is still in a history which the leader site lacks.
    member _.FindStranded(since: float) =
        let problemOf (client: IMovingClient) =
            // The operator may have given up the table.
            match oracle.Lineage.At(oracle.Leader, client.Table), client.Position with
            | Some led, Some seen when not (led.Contains seen) -> Some $"{client.Name} stays at revision {seen.Revision} of another history"
            | Some _, _ when client.ServedAt < since -> Some $"no node serves {client.Name}"
            | _ -> None

        List.tryPick problemOf clients
