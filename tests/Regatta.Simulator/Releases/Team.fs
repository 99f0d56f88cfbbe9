namespace Regatta.Simulator.Releases

open System
open System.IO
open System.Text.RegularExpressions
open System.Threading.Tasks
open Regatta.Chaos.Operators
open Regatta.Protocol
open Regatta.Simulator
open Regatta.Testing.Simulation

/// The people who release changes to the staged table, with their applications and all checks. Create it before any node starts.
type Team(fleet: Fleet, oracle: Oracle) =
    static let schema =
        """{ "$schema": "https://json-schema.org/draft/2020-12/schema", "$defs": { "digits": { "pattern": "^[0-9]+$" } },
             "required": ["n"], "properties": { "n": { "$ref": "#/$defs/digits" } }, "patternProperties": { "^mal": false } }"""

    /// In seconds: the deadlines of all rings and the largest skew of clocks, or a webhook's longest backoff.
    static let bound = 100.0

    let world, journal = fleet.World, fleet.Journal
    let ledger = Ledger fleet
    let checks = RingChecks(fleet, ledger)
    let readers = Readers(fleet, ledger, checks)
    let monitoring = Monitoring(fleet, ledger)
    let mutable colleague = ""
    let mutable viewer = ""
    let mutable lastNumber = 0

    let unique () =
        lastNumber <- lastNumber + 1
        $"%04d{lastNumber}"

    let leader () = oracle.Leader
    let current () = leader().Nodes |> Seq.collect ledger.At |> Seq.tryFind (fun version -> version.Ring = "")
    let decision () = Option.bind _.Decision (current ())

    let textOf value =
        let padding = if value = Large then String(' ', 70_000) else ""
        $"""{{"n":"{unique ()}","{(string value).ToLowerInvariant()}":true{padding}}}"""

    let write (site: Site) (table: string) (key: string, value) : Task =
        let client: ITableClient = V1Table(fleet.EndpointOf site.Nodes[0], table, fleet.Tokens.Admin)

        if value = Deleted then
            fleet.Run(site, $"kv del {key} --table {table}")
        else
            Calls.tryCall (fun () -> client.Put(key, textOf value))

    let run (site: Site) (token: string) (command: string) : Task =
        task {
            let id pick = decision () |> Option.fold (fun _ known -> string (pick known.Releases: V1Ext.Release).Id) "1"
            let words = command.Replace("$latest", id Seq.last).Replace("$oldest", id Seq.head).TrimEnd().Split ' '
            let message = $"command-{unique ()}"

            let line =
                [ "release"
                  words[0]
                  Flags.table
                  yield! words[1..]
                  if words[0] = "abort" || words[0] = "rollback" then $"--message {message}" ]

            let! outcome = fleet.Run(site, String.concat " " line, token)

            if outcome.Code = 0 then
                journal.Reach $"regatta release {words[0]}"
                checks.Acknowledged message
        }

    let isAdvancing (decision: Peer.Decision) =
        decision.Release <> 0L
        && not decision.IsReportedStuck
        && (decision.Phase = V1Ext.ReleasePhase.Baking || decision.IsApproved)

    let expect check (problem: unit -> Task<string option>) : Task =
        task {
            let! remaining = fleet.Await(bound, problem)
            remaining |> Option.iter (fun text -> journal.Fail(check, text))
        }

    let findUnfinishedRelease () =
        task {
            match decision () with
            | Some known when known.Release <> 0L && (known.IsReportedStuck || known.Phase = V1Ext.ReleasePhase.Interrupted) ->
                let! status = fleet.Run(leader (), "status --all")
                let isNamed = Regex.IsMatch(status.Output + status.Errors, $@"\(id {known.Release}\) (is stuck|was interrupted)")
                return if isNamed then None else Some $"`regatta status` does not name release {known.Release}"
            | Some known when known.Phase <> V1Ext.ReleasePhase.Idle -> return Some $"release {known.Release} is still {known.Phase}"
            | _ -> return None
        }

    /// Without a release in progress, all rings and all applications have the content of the staged table.
    let findOutdatedCopy () =
        [ for table in Option.toList (current ()) do
              for node in fleet.Nodes do
                  let own = ledger.At node |> List.filter (fun one -> one.Content = table.Content) |> List.map _.Ring

                  let planned =
                      ""
                      :: [ for known in Option.toList table.Decision do
                               for ring in known.Rings -> ring.Name ]

                  if set own <> set planned then $"{node.Name} has the stable content in %A{own}, not in %A{planned}"

              for { Service = { Key = key } } as run in readers.Processes do
                  let isCurrent = run.Copy |> Option.exists (fun copy -> copy.Content.TryFind key = table.Content.TryFind key)
                  if run.Ended = infinity && not isCurrent then $"{run.Client.Name} lacks the stable value of {key}" ]
        |> List.tryHead

    let findPendingEvents () =
        decision ()
        |> Option.filter (fun known -> not (isNull known.Webhook) && known.Webhook.Done < (Seq.last known.Log).Sequence)
        |> Option.map (fun known -> $"events are still pending: {known.Webhook}")

    do
        fleet.Sites |> List.iter (fun site -> site.Options["replication.max-send-message-size-bytes"] <- "64KiB")
        ledger.Decided.Add(PromiseChecks.check fleet ledger readers monitoring)

    member _.Ledger = ledger

    /// Gives the table its first content, and people their rights. The leader site must run.
    member _.Begin() : Task =
        task {
            let admit (name: string) (rights: string) =
                task {
                    let! _ = fleet.Run(leader (), $"access grant {name} {Flags.table} {rights}")
                    let! created = fleet.Run(leader (), $"access token create {name}")
                    return created.Output.Trim()
                }

            let! tokens = Task.WhenAll(admit "colleague" "release", admit "viewer" "read")
            colleague <- tokens[0]
            viewer <- tokens[1]
            File.WriteAllText(Path.Combine(world.Files, "schema.json"), schema)
            do! Task.WhenAll [ for key in Flags.keys -> write (leader ()) Flags.table (key, Good) ]
            readers.Roam()
        }

    member _.Perform(site: Site, step: TeamStep) : Task =
        let admin = fleet.Tokens.Admin

        match step with
        | Init lines ->
            let path = Path.Combine(world.Files, $"plan-{unique ()}.yaml")
            File.WriteAllLines(path, lines)
            run site admin $"init --plan {path}"
        | Ship(changes, options) ->
            task {
                do! Task.WhenAll(List.map (write site Flags.draft) changes)
                do! run site admin $"start --yes {options}"
            }
        | Hotfix(key, value) -> run site admin ($"hotfix {key} " + if value = Deleted then "--delete" else textOf value)
        | Command command -> run site admin command
        | Colleague command -> run site colleague command
        | Await -> fleet.Await(20.0, fun () -> Task.FromResult(Option.filter isAdvancing (decision ())))
        | Scale(service, count) -> Task.FromResult(readers.Scale(service, count, if service.Style = Answers false then viewer else admin))
        | Monitor(health, seconds) -> Task.FromResult(monitoring.Set(health, seconds))
        | Stall(table, stall, seconds) ->
            site.Stall(table, stall, TimeSpan.FromSeconds(float seconds))
            fleet.Sleep(float seconds)

    /// The sites must agree. The last release must end or be reported as stuck, and an abort must then remove it everywhere.
    member _.Conclude() : Task =
        task {
            do! expect "release ends" findUnfinishedRelease
            do! run (leader ()) fleet.Tokens.Admin "abort --release $latest"
            do! expect "stable content" (findOutdatedCopy >> Task.FromResult)
            do! expect "webhook" (findPendingEvents >> Task.FromResult)
            do! readers.Failures
        }
