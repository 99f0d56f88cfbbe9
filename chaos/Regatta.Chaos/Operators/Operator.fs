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
type Succeeded = { Line: string; During: Period; Output: string }

/// Performs steps with the real command line, and records what each command printed and what came of it. Only the two steps of
/// Step.Together run concurrently.
type Operator(sites: Deployment, tokens: Tokens, backupPlace: string, history: History, journal: Journal) =
    let gate = obj ()
    let backups = List<string * Succeeded>()
    /// The sites that may have led since all sites agreed, and those of them that a forced promotion may have replaced.
    let mutable mayLead = set [ 0 ]
    let mutable replaced: Set<int> = Set.empty
    let mutable revocations = 0
    /// Only after that may tables be fenced.
    let mutable wasRolledBack = false

    let table site name = V1Table(sites.Endpoints[site], name, tokens.Admin)
    let note (event: Event) = history.Add("operator", history.Now, event)

    /// Repeats a question for some time, until it has an answer.
    let ask (seconds: float) (question: unit -> Task<'a option>) : Task<'a option> =
        task {
            let limit = journal.Clock.Seconds + seconds
            let mutable answer = None

            while answer.IsNone && journal.Clock.Seconds < limit do
                let! attempted = Calls.attempt question
                answer <- Option.flatten attempted
                if answer.IsNone then do! Patience.pause ()

            return answer
        }

    let answered (seconds: float) (call: unit -> Task<'a>) =
        ask seconds (fun () ->
            task {
                let! result = call ()
                return Some result
            })

    /// For what must follow from a command at once, on a busy machine.
    let soon = 30.0
    let current site name = answered soon (fun () -> (table site name).List V1.Consistency.Global)

    let execute (words: string list) =
        let start words = Machine.run (TimeSpan.FromMinutes 5.0) "setsid" (sites.Regatta :: words)

        Task.Run(fun () ->
            let result = start words
            // Commit 9ce5c7b does not know --yes for all commands. Exit code 2 means that nothing was sent.
            if result.ExitCode = 2 && result.Error.Contains "--yes" then start (List.except [ "--yes" ] words) else result)

    let runWith (shown: string) (line: string) (options: string list) =
        task {
            let began = history.Now
            let! result = execute (List.ofArray (line.Split ' ') @ options)
            let during = { Began = began; Ended = history.Now }
            history.Add(shown, during, Ran(result.ExitCode, result.Out + result.Error))
            journal.Say $"{shown}: exit code {result.ExitCode}"
            return if result.ExitCode = 0 then Some { Line = shown; During = during; Output = result.Out } else None
        }

    let connection site = [ "--endpoints"; $"127.0.0.1:{sites.Endpoints[site].Port}"; "--token"; tokens.Admin; "-o"; "json" ]

    let run site (line: string) =
        runWith $"site {site}: {line.Replace(backupPlace, String.Empty)}" line (connection site @ [ "--timeout"; "10s" ])

    /// Records what came of a command, if it succeeded and nothing else was done meanwhile.
    let verify isAlone (command: Succeeded option) (look: unit -> Task<Evidence>) =
        task {
            match command with
            | Some command when isAlone ->
                let! evidence = look ()
                history.Add(command.Line, command.During, Verified evidence)
            | _ -> ()
        }

    let undid site name since () =
        task {
            let! after = current site name
            return Undid(name, since, after)
        }

    let following site =
        V1Ext.Site.SiteClient(sites.Endpoints[site].V1).FollowingAsync(V1Ext.FollowingRequest(), Calls.options tokens.Admin).ResponseAsync

    let isLeader site =
        task {
            let! reply = following site
            return not reply.IsFollower
        }

    let leads site () =
        task {
            let! accepted =
                ask soon (fun () ->
                    task {
                        let! _ = (table site Layout.kept :> ITableClient).Put("promoted", "")
                        let! isLeader = isLeader site
                        return if isLeader then Some() else None
                    })

            return Leads accepted.IsSome
        }

    let isGone site () =
        task {
            let! gone =
                ask soon (fun () ->
                    task {
                        try
                            let! _ = (table site Layout.recreated).List V1.Consistency.Global
                            return None
                        with :? RpcException as e when e.StatusCode = StatusCode.NotFound ->
                            return Some()
                    })

            return IsGone gone.IsSome
        }

    let promoting site isForced =
        lock gate (fun () ->
            if isForced then replaced <- replaced + mayLead.Remove site
            // A planned promotion may give the lead to a site that a concurrent forced one replaces.
            elif not replaced.IsEmpty then replaced <- replaced.Add site

            mayLead <- mayLead.Add site
            if replaced |> Set.exists (fun site -> sites.Hosts[site].Runs) then note Split)

    let start site =
        if replaced.Contains site then note Split
        sites.Start site

    let promote isAlone site isForced =
        task {
            promoting site isForced
            let! command = run site (if isForced then "site promote --force --yes" else "site promote")
            do! verify isAlone command (leads site)
        }

    let backUp site =
        task {
            let! command = run site $"backup create {backupPlace}"

            for command in Option.toList command do
                use printed = JsonDocument.Parse command.Output
                let id = printed.RootElement.GetProperty("backup").ToString()
                lock gate (fun () -> backups.Add((id, command)))
        }

    let restore isAlone site =
        task {
            match lock gate (fun () -> Seq.tryLast backups) with
            | Some(id, backup) ->
                let! command = run site $"backup restore {backupPlace} --backup {id} --replace --yes"
                do! verify isAlone command (undid site Layout.kept backup.During.Ended)
            | None -> ()
        }

    let recreate isAlone site =
        task {
            let! deleted = run site $"table delete {Layout.recreated} --yes"
            do! verify isAlone deleted (isGone site)
            let! created = run site $"table create {Layout.recreated}"
            do! verify isAlone created (undid site Layout.recreated 0L)
        }

    /// Gives the clients time for some writes. They may be impossible now.
    let letClientsWork () =
        task {
            let goal = history.Writes + 10
            let! _ = ask 1.5 (fun () -> Task.FromResult(if history.Writes >= goal then Some() else None))
            ()
        }

    let revert isAlone site =
        task {
            match! answered 2.0 (fun () -> (table site Layout.kept).List V1.Consistency.Local) with
            | Some before ->
                let since = history.Now
                do! letClientsWork ()
                let! command = run site $"table revert {Layout.kept} --to {before.Revision} --yes"
                history.Add("operator", since, Reverted Layout.kept)
                do! verify isAlone command (undid site Layout.kept since)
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
            let wasLeader = mayLead = set [ site ]
            if mayLead.Contains site then promoting site true
            let! command = runWith $"site {site}: site recover" "site recover --yes" [ "--data-dir"; sites.Hosts[site].DataDirectory ]
            do! start site
            do! verify (isAlone && wasLeader) command (leads site)
        }

    let rebuild site leader =
        task {
            do! sites.Hosts[site].Kill()
            sites.Wipe(site, leader)
            note (Wiped site)
            do! start site
        }

    let rollBack site =
        task {
            use scratch = new Scratch()
            let host = sites.Hosts[site]
            let copy (source: string) (target: string) = Machine.must "cp" [ "-a"; source; target ] |> ignore
            do! host.Kill()
            copy host.DataDirectory (scratch.Sub "data")
            do! start site
            let! _ = leads site ()
            do! letClientsWork ()
            do! host.Kill()
            host.Wipe()
            copy (scratch.Sub "data") host.DataDirectory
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
        | Slow role -> sites.Slow(siteOf role, 100L)
        | Kill role ->
            task {
                // Beside a command: when that has had time to start.
                if not isAlone then do! letClientsWork ()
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
        | Adopt role -> adopt (siteOf role) Layout.kept
        | Revoke role -> revoke (siteOf role)
        | Recover role -> recover isAlone (siteOf role)
        | RollBack role -> rollBack (siteOf role)
        | Together(first, second) -> Task.WhenAll(perform siteOf false first, perform siteOf false second)

    /// Writes a new value to each table at the only leader site. Returns that site if all sites show the values soon.
    let agreement () =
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
                    with :? RpcException as e when e.StatusCode = StatusCode.NotFound && name = Layout.recreated ->
                        let request = V1.CreateTableRequest(Name = name)

                        let! _ =
                            V1.Tables
                                .TablesClient(sites.Endpoints[leader].V1)
                                .CreateAsync(request, Calls.options tokens.Admin)
                                .ResponseAsync

                        isAgreed <- false

                    for site in sites.Endpoints do
                        if isAgreed then
                            let! shown =
                                ask 3.0 (fun () ->
                                    task {
                                        let! listing = (table site.Site name).List V1.Consistency.Local
                                        return listing.Content.TryFind key |> Option.filter ((=) value)
                                    })

                            isAgreed <- shown.IsSome
                            if wasRolledBack && not isAgreed then do! adoptFenced site.Site

                return if isAgreed then Some leader else None
            | _ -> return None
        }

    member _.LetClientsWork() = letClientsWork ()

    /// Makes all sites witnesses.
    member _.NameWitnesses(leader: int) : Task =
        let names = sites.Endpoints |> List.map (_.Site >> Place.siteName) |> String.concat ","
        Patience.until journal "the first witnesses" (fun () -> run leader $"site witnesses {names} --yes")

    /// Performs the steps of an episode that begins with this leader site.
    member _.Play(steps: Step list, leader: int) =
        let siteOf role =
            match role with
            | Leader -> leader
            | Role.Follower -> (leader + 1) % 3
            | Third -> (leader + 2) % 3

        task {
            for step in steps do
                journal.Say(Steps.show [ step ])
                do! perform siteOf true step
                do! letClientsWork ()
        }

    /// Heals all faults, and waits until all sites follow one leader site. Returns that; None and a finding if they do not.
    member _.Settle() =
        task {
            do! sites.Heal()
            do! Task.WhenAll [ for site in sites.Endpoints -> start site.Site ]
            let! leader = Patience.until journal "the agreement of all sites on one leader site and its writes" agreement

            for leader in Option.toList leader do
                journal.Say $"all sites follow site {leader}"
                mayLead <- set [ leader ]
                replaced <- Set.empty
                note Met

            return leader
        }

    /// Records the final state of caches, tokens and backups. All sites must agree, and only the caches may still run.
    member _.Conclude(leader: int, caches: Cache list) =
        task {
            let limit = journal.Clock.Seconds + soon

            /// Records an observation when it is as expected, or when the time is up.
            let conclude (by: string) (look: unit -> Task<Event * bool>) =
                task {
                    let! event =
                        ask (2.0 * soon) (fun () ->
                            task {
                                let! event, isExpected = look ()
                                return if isExpected || journal.Clock.Seconds > limit then Some event else None
                            })

                    match event with
                    | Some event -> history.Add(by, history.Now, event)
                    | None -> journal.Finds $"{by}: no answer in the end"
                }

            for cache in caches do
                do!
                    conclude cache.Name (fun () ->
                        task {
                            let! actual = (table leader cache.Table).List V1.Consistency.Global
                            let copy = cache.Copy
                            return CacheAtEnd(cache.Table, copy, actual), copy |> Option.exists (fun copy -> copy.Content = actual.Content)
                        })

            for site in sites.Endpoints do
                for owner, token in tokens.Guests do
                    if history.Entries |> List.exists (fun entry -> entry.Event = Revoked owner) then
                        do!
                            conclude site.Name (fun () ->
                                task {
                                    let! isAccepted = Tokens.isAccepted site token
                                    return TokenAtEnd(site.Site, owner, isAccepted), not isAccepted
                                })

            // The first backup is made without faults, and restores use it.
            for id, backup in List.ofSeq (Seq.indexed backups |> Seq.filter (fst >> (<) 0) |> Seq.map snd) do
                let name = $"copy-{backup.During.Began}"
                let line = [ "backup"; "restore"; backupPlace; "--backup"; id; "--tables"; Layout.kept; "--as"; name; "--timeout"; "60s" ]
                let! result = execute (line @ connection leader)
                let! listing = if result.ExitCode = 0 then current leader name else Task.FromResult None
                history.Add(backup.Line, backup.During, Verified(Restores listing))
        }
