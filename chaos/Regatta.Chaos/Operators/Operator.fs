namespace Regatta.Chaos.Operators

open System
open System.Collections.Generic
open System.Text.Json
open System.Threading.Tasks
open Grpc.Core
open Regatta.Chaos
open Regatta.Protocol
open Regatta.Testing.Nodes

/// A command that has ended with exit code 0.
type SuccessfulCommand = { Line: string; During: Period; Output: string }

/// Performs steps with the real command line, and records what each command printed and what came of it. Only the two steps of
/// Step.Together run concurrently.
type Operator(sites: Deployment, tokens: Tokens, backupLocation: string, history: History, journal: Journal) =
    let gate = obj ()
    let backups = List<string * SuccessfulCommand>()
    /// The sites that may have led since all sites agreed, and those of them that a forced promotion may have replaced.
    let mutable possibleLeaders = set [ 0 ]
    let mutable replaced: Set<int> = Set.empty
    let mutable revocations = 0
    /// Only after that may tables be fenced.
    let mutable wasRolledBack = false

    let table site name = V1Table(sites.Endpoints[site], name, tokens.Admin)
    let record (event: Event) = history.Add("operator", history.Now, event)

    /// Repeats a question for some time, until it has an answer.
    let poll (seconds: float) (probe: unit -> Task<'a option>) : Task<'a option> =
        task {
            let deadline = journal.Clock.Seconds + seconds
            let mutable result = None

            while result.IsNone && journal.Clock.Seconds < deadline do
                let! attempted = Calls.tryCall probe
                result <- Option.flatten attempted
                if result.IsNone then do! Wait.pause ()

            return result
        }

    let retry (seconds: float) (call: unit -> Task<'a>) =
        poll seconds (fun () ->
            task {
                let! result = call ()
                return Some result
            })

    /// For what must follow from a command at once, on a busy machine.
    let effectTimeout = 30.0
    let readGlobal site name = retry effectTimeout (fun () -> (table site name).List V1.Consistency.Global)

    let execute (args: string list) =
        let start args = Machine.run (TimeSpan.FromMinutes 5.0) "setsid" (sites.Regatta :: args)

        Task.Run(fun () ->
            let result = start args
            // Commit 9ce5c7b does not know --yes for all commands. Exit code 2 means that nothing was sent.
            if result.ExitCode = 2 && result.Error.Contains "--yes" then start (List.except [ "--yes" ] args) else result)

    let runWith (label: string) (line: string) (options: string list) =
        task {
            let startedAt = history.Now
            let! result = execute (List.ofArray (line.Split ' ') @ options)
            let during = { Began = startedAt; Ended = history.Now }
            history.Add(label, during, Ran(result.ExitCode, result.Out + result.Error))
            journal.Log $"{label}: exit code {result.ExitCode}"
            return if result.ExitCode = 0 then Some { Line = label; During = during; Output = result.Out } else None
        }

    let connection site = [ "--endpoints"; $"127.0.0.1:{sites.Endpoints[site].Port}"; "--token"; tokens.Admin; "-o"; "json" ]

    let run site (line: string) =
        runWith $"site {site}: {line.Replace(backupLocation, String.Empty)}" line (connection site @ [ "--timeout"; "10s" ])

    /// Records what came of a command, if it succeeded and nothing else was done meanwhile.
    let verify isAlone (command: SuccessfulCommand option) (observe: unit -> Task<CommandEffect>) =
        task {
            match command with
            | Some command when isAlone ->
                let! effect = observe ()
                history.Add(command.Line, command.During, Verified effect)
            | _ -> ()
        }

    let observeUndo site name since () =
        task {
            let! after = readGlobal site name
            return Undid(name, since, after)
        }

    let following site =
        V1Ext.Site.SiteClient(sites.Endpoints[site].V1).FollowingAsync(V1Ext.FollowingRequest(), Calls.options tokens.Admin).ResponseAsync

    let isLeader site =
        task {
            let! reply = following site
            return not reply.IsFollower
        }

    let observeLeadership site () =
        task {
            let! accepted =
                poll effectTimeout (fun () ->
                    task {
                        let! _ = (table site Layout.permanentTable :> ITableClient).Put("promoted", "")
                        let! isLeader = isLeader site
                        return if isLeader then Some() else None
                    })

            return Leads accepted.IsSome
        }

    let observeDeletion site () =
        task {
            let! gone =
                poll effectTimeout (fun () ->
                    task {
                        try
                            let! _ = (table site Layout.recreatedTable).List V1.Consistency.Global
                            return None
                        with :? RpcException as e when e.StatusCode = StatusCode.NotFound ->
                            return Some()
                    })

            return IsGone gone.IsSome
        }

    let recordPromotion site isForced =
        lock gate (fun () ->
            if isForced then replaced <- replaced + possibleLeaders.Remove site
            // A planned promotion may give the lead to a site that a concurrent forced one replaces.
            elif not replaced.IsEmpty then replaced <- replaced.Add site

            possibleLeaders <- possibleLeaders.Add site
            if replaced |> Set.exists (fun site -> sites.Hosts[site].IsRunning) then record Split)

    let start site =
        if replaced.Contains site then record Split
        sites.Start site

    let promote isAlone site isForced =
        task {
            recordPromotion site isForced
            // The sequences also force a promotion while the leader site runs.
            let forced = "site promote --force --old-leader-stopped --accept-loss --yes"
            let! command = run site (if isForced then forced else "site promote")
            do! verify isAlone command (observeLeadership site)
        }

    let backUp site =
        task {
            let! command = run site $"backup create {backupLocation}"

            for command in Option.toList command do
                use json = JsonDocument.Parse command.Output
                let id = json.RootElement.GetProperty("backup").ToString()
                lock gate (fun () -> backups.Add((id, command)))
        }

    let restore isAlone site =
        task {
            match lock gate (fun () -> Seq.tryLast backups) with
            | Some(id, backup) ->
                let! command = run site $"backup restore {backupLocation} --backup {id} --replace --yes"
                do! verify isAlone command (observeUndo site Layout.permanentTable backup.During.Ended)
            | None -> ()
        }

    let recreate isAlone site =
        task {
            let! deleted = run site $"table delete {Layout.recreatedTable} --yes"
            do! verify isAlone deleted (observeDeletion site)
            let! created = run site $"table create {Layout.recreatedTable}"
            do! verify isAlone created (observeUndo site Layout.recreatedTable 0L)
        }

    /// Gives the clients time for some writes. They may be impossible now.
    let waitForWrites () =
        task {
            let goal = history.WriteCount + 10
            let! _ = poll 1.5 (fun () -> Task.FromResult(if history.WriteCount >= goal then Some() else None))
            ()
        }

    let revert isAlone site =
        task {
            match! retry 2.0 (fun () -> (table site Layout.permanentTable).List V1.Consistency.Local) with
            | Some before ->
                let since = history.Now
                do! waitForWrites ()
                let! command = run site $"table revert {Layout.permanentTable} --to {before.Revision} --yes"
                history.Add("operator", since, Reverted Layout.permanentTable)
                do! verify isAlone command (observeUndo site Layout.permanentTable since)
            | None -> ()
        }

    let revoke site =
        task {
            let owner = fst tokens.Guests[Threading.Interlocked.Increment &revocations % tokens.Guests.Length]
            let! command = run site $"access token delete {owner}"
            command |> Option.iter (fun command -> history.Add(command.Line, command.During, Revoked owner))
        }

    let recover isAlone site =
        task {
            do! sites.Hosts[site].Kill()
            let wasLeader = possibleLeaders = set [ site ]
            if possibleLeaders.Contains site then recordPromotion site true
            let! command = runWith $"site {site}: site recover" "site recover --yes" [ "--data-dir"; sites.Hosts[site].DataDirectory ]
            do! start site
            do! verify (isAlone && wasLeader) command (observeLeadership site)
        }

    let rebuild site leader =
        task {
            do! sites.Hosts[site].Kill()
            sites.Wipe(site, leader)
            record (Wiped site)
            do! start site
        }

    let rollBack site =
        task {
            use scratch = new TempDirectory()
            let host = sites.Hosts[site]
            let copy (source: string) (target: string) = Machine.runOrFail "cp" [ "-a"; source; target ] |> ignore
            do! host.Kill()
            copy host.DataDirectory (scratch.PathOf "data")
            do! start site
            let! _ = observeLeadership site ()
            do! waitForWrites ()
            do! host.Kill()
            host.Wipe()
            copy (scratch.PathOf "data") host.DataDirectory
            wasRolledBack <- true
            do! start site
        }

    let adopt site (name: string) = run site $"table adopt {name} --yes"

    /// Does what the operations guide says about fenced tables.
    let adoptFenced site =
        task {
            let! status = following site

            for followed in status.Tables do
                if followed.Following.State = V1.Following.Types.State.Fenced then
                    let! _ = adopt site followed.Name
                    ()
        }

    let rec perform (siteOf: Role -> int) isAlone (step: Step) : Task =
        match step with
        | Cut role -> sites.Cut(siteOf role)
        | Partition ->
            task {
                for site in sites.Endpoints do
                    do! sites.Cut site.Site
            }
        | Slow role -> sites.Throttle(siteOf role, 100L)
        | Kill role ->
            task {
                // Beside a command: when that has had time to start.
                if not isAlone then do! waitForWrites ()
                do! sites.Hosts[siteOf role].Kill()
            }
        | Start role -> start (siteOf role)
        | Pause role -> Task.FromResult(sites.Hosts[siteOf role].Pause())
        | Resume role -> Task.FromResult(sites.Hosts[siteOf role].Resume())
        | Rebuild role -> rebuild (siteOf role) (siteOf Leader)
        | Promote role -> promote isAlone (siteOf role) false
        | Force role -> promote isAlone (siteOf role) true
        | Backup role -> backUp (siteOf role)
        | Restore role -> restore isAlone (siteOf role)
        | Recreate role -> recreate isAlone (siteOf role)
        | Revert role -> revert isAlone (siteOf role)
        | Adopt role -> adopt (siteOf role) Layout.permanentTable
        | Revoke role -> revoke (siteOf role)
        | Recover role -> recover isAlone (siteOf role)
        | RollBack role -> rollBack (siteOf role)
        | Together(first, second) -> Task.WhenAll(perform siteOf false first, perform siteOf false second)

    /// Writes a new value to each table at the only leader site. Returns that site if all sites show the values soon.
    let tryConverge () =
        task {
            let! leading = sites.Endpoints |> List.map (fun site -> isLeader site.Site) |> Task.WhenAll

            match List.filter (fun site -> leading[site]) [ 0 .. leading.Length - 1 ] with
            | [ leader ] ->
                let key, value = Layout.prefix + "agreed", $"at {history.Now}"
                let mutable isAgreed = true

                for name in Layout.tables do
                    try
                        let! _ = (table leader name :> ITableClient).Put(key, value)
                        ()
                    with :? RpcException as e when e.StatusCode = StatusCode.NotFound && name = Layout.recreatedTable ->
                        let request = V1.CreateTableRequest(Name = name)

                        let! _ =
                            V1.Tables
                                .TablesClient(sites.Endpoints[leader].V1)
                                .CreateAsync(request, Calls.options tokens.Admin)
                                .ResponseAsync

                        isAgreed <- false

                    for site in sites.Endpoints do
                        if isAgreed then
                            let! seen =
                                poll 3.0 (fun () ->
                                    task {
                                        let! listing = (table site.Site name).List V1.Consistency.Local
                                        return listing.Content.TryFind key |> Option.filter ((=) value)
                                    })

                            isAgreed <- seen.IsSome
                            if wasRolledBack && not isAgreed then do! adoptFenced site.Site

                return if isAgreed then Some leader else None
            | _ -> return None
        }

    member _.WaitForWrites() = waitForWrites ()

    /// Makes all sites witnesses.
    member _.SetWitnesses(leader: int) : Task =
        let names = sites.Endpoints |> List.map (_.Site >> NodeId.siteName) |> String.concat ","
        Wait.until journal "the first witnesses" (fun () -> run leader $"site witnesses {names} --yes")

    /// Performs the steps of an episode that begins with this leader site.
    member _.Run(steps: Step list, leader: int) =
        let siteOf role =
            match role with
            | Leader -> leader
            | Role.Follower -> (leader + 1) % 3
            | Third -> (leader + 2) % 3

        task {
            for step in steps do
                journal.Log(Steps.show [ step ])
                do! perform siteOf true step
                do! waitForWrites ()
        }

    /// Heals all faults, and waits until all sites follow one leader site. Returns that; None and a finding if they do not.
    member _.Converge() =
        task {
            do! sites.Heal()
            do! Task.WhenAll [ for site in sites.Endpoints -> start site.Site ]
            let! leader = Wait.until journal "the agreement of all sites on one leader site and its writes" tryConverge

            for leader in Option.toList leader do
                journal.Log $"all sites follow site {leader}"
                possibleLeaders <- set [ leader ]
                replaced <- Set.empty
                record Met

            return leader
        }

    /// Records the final state of caches, tokens and backups. All sites must agree, and only the caches may still run.
    member _.RecordFinalState(leader: int, caches: Cache list, libraryCaches: RecordedCache list) =
        task {
            let deadline = journal.Clock.Seconds + effectTimeout

            /// Records an observation when it is as expected, or when the time is up.
            let recordFinal (actor: string) (observe: unit -> Task<Event * bool>) =
                task {
                    let! event =
                        poll (2.0 * effectTimeout) (fun () ->
                            task {
                                let! event, isExpected = observe ()
                                return if isExpected || journal.Clock.Seconds > deadline then Some event else None
                            })

                    match event with
                    | Some event -> history.Add(actor, history.Now, event)
                    | None -> journal.AddFinding $"{actor}: no answer in the end"
                }

            let compareCache (name: string) (readCopy: unit -> Listing option) =
                task {
                    let! actual = (table leader name).List V1.Consistency.Global
                    let copy = readCopy ()
                    return CacheAtEnd(name, copy, actual), copy |> Option.exists (fun copy -> copy.Content = actual.Content)
                }

            for cache in caches do
                do! recordFinal cache.Name (fun () -> compareCache cache.Table (fun () -> cache.Copy))

            for cache in libraryCaches do
                do!
                    recordFinal cache.Name (fun () ->
                        match cache.Problem with
                        | Some problem -> Task.FromResult((NotCurrentAtEnd problem, false))
                        | None -> compareCache cache.Table (fun () -> cache.Copy))

            for site in sites.Endpoints do
                for owner, token in tokens.Guests do
                    if history.Entries |> List.exists (fun entry -> entry.Event = Revoked owner) then
                        do!
                            recordFinal site.Name (fun () ->
                                task {
                                    let! isAccepted = Tokens.isAccepted site token
                                    return TokenAtEnd(site.Site, owner, isAccepted), not isAccepted
                                })

            // The first backup is made without faults, and restores use it.
            for id, backup in List.ofSeq (Seq.indexed backups |> Seq.filter (fst >> (<) 0) |> Seq.map snd) do
                let name = $"copy-{backup.During.Began}"

                let line =
                    [ "backup"
                      "restore"
                      backupLocation
                      "--backup"
                      id
                      "--tables"
                      Layout.permanentTable
                      "--as"
                      name
                      "--timeout"
                      "60s" ]

                let! result = execute (line @ connection leader)
                let! listing = if result.ExitCode = 0 then readGlobal leader name else Task.FromResult None
                history.Add(backup.Line, backup.During, Verified(Restores listing))
        }
