/// Generates valid histories of a table's clients from a seed. Checkers must accept them, and corrupted ones are derived from them.
module Regatta.Spec.Tests.SimulatedHistory

open System
open System.Collections.Generic
open Regatta.Spec
open Regatta.Spec.Tests.Build

type Simulated =
    { Records: (Revision * Effect list) list
      Calls: Observation list
      Sessions: SessionCall list }

let private chance (random: Random) percent = random.Next 100 < percent
let private single key = KeyRange.single (b key)

[<RequireQualifiedAccess>]
type private Phase =
    | Idle
    | Invoked of Request * startedAt: int64
    | Done of Request * startedAt: int64 * Reply

let run (keys: int) (clients: int) (calls: int) (seed: int) =
    let random = Random seed
    let states = List [ empty ]
    let committed = List [ 0L ]
    let phases = Array.create clients Phase.Idle
    let observations = List<Observation>()
    let late = List<Command>()
    let mutable now = 0L
    let mutable requestCount = 0
    let last () = states[states.Count - 1]

    let change command =
        let state, reply = Table.apply (last ()) command

        if state.Revision > (last ()).Revision then
            states.Add state
            committed.Add now

        reply

    let effect =
        function
        | Request.Write command -> change command
        | Request.Read query -> Table.query (last ()) query
        | Request.LocalRead query -> Table.query states[random.Next(max 0 (states.Count - 5), states.Count)] query

    let recordOutcome client request startedAt outcome =
        phases[client] <- Phase.Idle
        observations.Add { Client = client; Request = request; Began = startedAt; Ended = now; Outcome = outcome }

    let step client =
        match phases[client] with
        | Phase.Idle when requestCount < calls ->
            requestCount <- requestCount + 1
            phases[client] <- Phase.Invoked(Requests.generate random keys requestCount, now)
        | Phase.Idle -> ()
        | Phase.Invoked(Request.Write command as request, startedAt) when chance random 3 ->
            // The client has given up, and its call is on its way, or lost.
            if chance random 50 then late.Add command
            recordOutcome client request startedAt Outcome.Unknown
        | Phase.Invoked(request, startedAt) when chance random 2 -> recordOutcome client request startedAt Outcome.Refused
        | Phase.Invoked(request, startedAt) -> phases[client] <- Phase.Done(request, startedAt, effect request)
        | Phase.Done(Request.Write _ as request, startedAt, _) when chance random 3 ->
            recordOutcome client request startedAt Outcome.Unknown
        | Phase.Done(request, startedAt, reply) -> recordOutcome client request startedAt (Outcome.Answered reply)

    while requestCount < calls || phases |> Array.exists ((<>) Phase.Idle) do
        now <- now + 1L

        if late.Count > 0 && chance random 5 then
            let index = random.Next late.Count
            change late[index] |> ignore
            late.RemoveAt index

        step (random.Next clients)

    /// By client: the greatest revision of its writes that ended before a given time; times only increase.
    let written number =
        let clientWrites =
            [ for call in observations do
                  match call.Request, Observation.reply call with
                  | Request.Write command, Some reply when call.Client = number && Command.mutates command -> call, reply.Revision
                  | _ -> () ]

        let last = Observation.lastBefore snd (fun (call, _) -> call.Ended) clientWrites
        fun timestamp -> last timestamp |> Option.map snd |> Option.defaultValue 0L

    // Clients switch between sites and read the local state, which is never older than their earlier reads and writes. At the end the table
    // is recreated.
    let session number =
        let lastWriteBefore = written number

        [ let mutable sessionRevision = 0L
          let mutable timestamp = int64 number

          while timestamp < now do
              let startedAt = timestamp
              let ended = startedAt + 1L + int64 (random.Next 10)
              timestamp <- ended + 1L + int64 (random.Next 100)
              let newest = committed.FindLastIndex(fun time -> time <= startedAt)
              sessionRevision <- max sessionRevision (lastWriteBefore startedAt)
              let readRevision = max (int sessionRevision) (newest - random.Next 4)

              if readRevision <= newest then
                  sessionRevision <- int64 readRevision
                  let query = Query.Range(rangeOp (single $"k{random.Next keys:D4}"), RevisionFilter.None)
                  // What came next makes it stale from then on.
                  let stale = if readRevision = newest then 0L else ended - committed[readRevision + 1]

                  { Call =
                      { Client = number
                        Request = Request.LocalRead query
                        Began = startedAt
                        Ended = ended
                        Outcome = Outcome.Answered(Table.query states[readRevision] query) }
                    Incarnation = empty.Incarnation
                    Staleness = if chance random 80 then Some(stale + int64 (random.Next 5)) else None }

          for later in 1L .. 3L do
              { Call =
                  { Client = number
                    Request = Request.LocalRead(Query.Range(rangeOp KeyRange.all, RevisionFilter.None))
                    Began = now + 10L * later
                    Ended = now + 10L * later + 1L
                    Outcome = Outcome.Answered { Revision = later; Response = Response.Range { Kvs = []; More = false; Count = 0L } } }
                Incarnation = { empty.Incarnation with Number = empty.Incarnation.Number + 1L }
                Staleness = None } ]

    let writes =
        [ for call in observations do
              match call.Request with
              | Request.Write command when Command.mutates command -> { Call = call; Incarnation = empty.Incarnation; Staleness = None }
              | _ -> () ]

    { Records = [ for state in Seq.skip 1 states -> state.Revision, state.Changelog.Records[state.Revision] ]
      Calls = List.ofSeq observations
      Sessions = writes @ List.collect session [ 0 .. min 2 (clients - 1) ] }
