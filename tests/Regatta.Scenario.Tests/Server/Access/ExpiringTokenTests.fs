/// Tokens that expire, and calls for which no token suffices.
module Regatta.Scenario.Tests.ExpiringTokenTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Client
open Regatta.Scenario.Tests.Inviting
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private runWithToken (token: string) (node: Node) (line: string) = node.Run $"{line} --token={token}"

/// A leader site with two administrators: root has a permanent token, and guest has one for an hour.
let private startWithAdmins (fleet: Fleet) =
    task {
        let! leader = fleet.Leader()
        let! root = leader.Run "access token create root" |> output
        do! runAll (runWithToken root leader) [ "access grant root * admin"; "access grant guest * admin"; "kv put a 1" ]
        let! guest = runWithToken root leader "access token create guest --ttl 1h" |> output
        return leader, root, guest
    }

/// Opens a watch. The inner task completes when the node ends it.
let watch (invoker: CallInvoker) (headers: Metadata) =
    task {
        let call = Etcd.Watch.WatchClient(invoker).Watch(headers, deadlineIn testTimeout)
        do! call.RequestStream.WriteAsync(Etcd.WatchRequest(CreateRequest = Etcd.WatchCreateRequest(Key = bytes "quiet")))
        let! _ = call.ResponseStream.MoveNext CancellationToken.None
        Expect.isFalse call.ResponseStream.Current.Canceled "the watch is refused"

        return
            task {
                use _ = call
                let! status = statusOf (call.ResponseStream.MoveNext CancellationToken.None)
                Expect.notEqual status StatusCode.DeadlineExceeded "the end of the watch"
                Expect.isTrue (status <> StatusCode.OK || call.ResponseStream.Current.Canceled) "the watch has ended"
            }
            :> Task
    }

let private rotation =
    simulated "a token with a successor causes no warning, and can be deleted alone" (fun fleet ->
        task {
            let! leader, root, old = startWithAdmins fleet

            let expiries () =
                task {
                    use request = new Net.Http.HttpRequestMessage(Net.Http.HttpMethod.Get, $"{leader.Rest}/metrics")
                    request.Headers.Add("Authorization", $"Bearer {root}")
                    use! reply = http.SendAsync request
                    let! text = reply.Content.ReadAsStringAsync()
                    let found = Text.RegularExpressions.Regex.Matches(text, "regatta_token_expiry_seconds{.*used=\"(\\w+)\".*} (\\d+)")

                    return
                        [ for line in found ->
                              line.Groups[1].Value, (int64 line.Groups[2].Value - now().ToUnixTimeSeconds() + 600L) / 3600L ]
                }

            do! eventually "the metric has the unused token" ((=) [ "false", 1L ]) expiries
            do! runWithToken old leader "kv get a" |> succeeds
            do! eventually "the metric has the used token" ((=) [ "true", 1L ]) expiries
            let! successor = runWithToken root leader "access token create guest --ttl 30d" |> output
            do! eventually "the metric has the successor" ((=) [ "true", 720L ]) expiries
            let! status = runWithToken root leader "status --wait 1m"
            Expect.isFalse (status.Errors.Contains "expire") status.Errors

            let id = Convert.ToHexStringLower(Security.Cryptography.SHA256.HashData(Text.Encoding.UTF8.GetBytes old)).Substring(0, 16)
            let! credentials = runWithToken root leader "access list --credentials" |> output
            Expect.stringContains credentials id "the list"
            let! wrongOwner = runWithToken root leader $"access token delete root --id {id}"
            Expect.stringContains wrongOwner.Errors "root has no token with that id" "another identity's token"
            let! own = runWithToken old leader $"access token delete guest --id {id}"
            Expect.stringContains own.Errors "you are using that token" "the caller's token"
            do! runWithToken root leader $"access token delete guest --id {id}" |> succeeds
            let! retired = runWithToken old leader "kv get a"
            Expect.stringContains retired.Errors "the token is unknown" "the old token"
            do! runWithToken successor leader "kv get a" |> succeeds
        })

let private expiry =
    onlySimulated "status warns before a token expires, and then a site that is cut off refuses it and ends its watch" (fun fleet ->
        task {
            let! leader, root, guest = startWithAdmins fleet
            let! other = runWithToken root leader "access token create other --ttl 8d" |> output
            let! edge = fleet.Follower leader
            let! status = runWithToken root leader "status --wait 1m"
            Expect.equal status.Code 0 "a warning is no problem"
            Expect.isMatch status.Errors "tokens expire soon: 'guest' at [^,]*;" "the warning"
            let! status = runWithToken other leader "status"
            Expect.isFalse (status.Errors.Contains "guest") "a caller without rights sees the tokens of others"

            let headers = Metadata()
            headers.Add("token", guest)
            let! ended = watch edge.Etcd headers
            do! leader.Stop()
            edge.SetClock(TimeSpan.FromHours 1.)
            do! ended
            do! runWithToken guest edge "kv get a" |> expectFailure "the token expired at"
            edge.SetClock TimeSpan.Zero
            do! runWithToken guest edge "kv get a" |> succeeds
        })

let private uploads =
    simulated "an import that is under way ends when its token is deleted" (fun fleet ->
        task {
            let! leader, root, guest = startWithAdmins fleet
            let headers = Metadata()
            headers.Add("authorization", $"Bearer {guest}")
            let imports = V1Ext.Import.ImportClient leader.V1
            use load = imports.Load(headers, deadlineIn testTimeout)
            use apply = imports.Apply(headers, deadlineIn testTimeout)

            let send hasMore =
                task {
                    do! load.RequestStream.WriteAsync(V1Ext.ImportLoadRequest(Table = "new", Source = "s", Revision = 5L, More = hasMore))
                    do! apply.RequestStream.WriteAsync(V1Ext.ImportApplyRequest(Table = "new", More = hasMore))
                    let replies = [ load.ResponseStream; apply.ResponseStream ]
                    return! Task.WhenAll [ for replyStream in replies -> statusOf (replyStream.MoveNext CancellationToken.None) ]
                }

            let! before = send true
            Expect.allEqual before StatusCode.OK "with the token"
            do! runWithToken root leader "access token delete guest" |> succeeds
            let! after = send false
            Expect.allEqual after StatusCode.Unauthenticated "without it"
        })

let private restoreUnderWay =
    simulated "a restore that is under way ends when its token is deleted" (fun fleet ->
        task {
            let! leader, root, guest = startWithAdmins fleet
            let headers = Metadata()
            headers.Add("authorization", $"Bearer {guest}")
            use call = Maintenance.Maintenance.MaintenanceClient(leader.V1).Restore(headers, deadlineIn testTimeout)
            do! call.RequestStream.WriteAsync(Maintenance.RestoreMessage(Info = Maintenance.RestoreInfo(Table = bytes "default")))
            do! runAll (runWithToken root leader) [ "kv put a 2"; "access token delete guest" ]
            do! call.RequestStream.WriteAsync(Maintenance.RestoreMessage(Chunk = Replication.SnapshotChunk()))
            do! call.RequestStream.CompleteAsync()
            let! status = statusOf call.ResponseAsync
            Expect.equal status StatusCode.Unauthenticated "the restore"
            do! runWithToken root leader "kv get a" |> succeeds
        })

let private backupUnderWay =
    onlySimulated "a backup that is under way ends with its token or its right, and continues with a renewed token" (fun fleet ->
        task {
            let! leader, root, guest = startWithAdmins fleet
            let! renewed = runWithToken root leader "access token create guest --ttl 3h" |> output
            let token = ref guest
            let endpoints = [| Endpoint("127.0.0.1", leader.Ports.Clients) |]
            use client = newClient (ClientOptions(Endpoints = endpoints, TokenSource = Func<string>(fun () -> token.Value)))
            use! expiring = client.Backups.CopyAsync("default", CancellationToken.None)
            use! renewing = client.Backups.CopyAsync("default", CancellationToken.None)

            let expectRead expected (what: string) (copy: CopiedTable) =
                task {
                    try
                        let! _ = copy.ReadAsync(V1Ext.FilePart(Count = 1u), CancellationToken.None)
                        Expect.equal StatusCode.OK expected what
                    with :? RegattaException as e ->
                        Expect.equal e.Status expected what
                }

            do! expiring |> expectRead StatusCode.OK "with a valid token"
            leader.SetClock(TimeSpan.FromHours 2.)
            do! expiring |> expectRead StatusCode.Unauthenticated "with an expired token"
            token.Value <- renewed
            do! renewing |> expectRead StatusCode.OK "with a renewed token"
            do! runWithToken root leader "access revoke guest *" |> succeeds
            do! renewing |> expectRead StatusCode.PermissionDenied "without the right"
        })

let private withdrawn =
    simulated "a follower site ends the watch of a deleted token or revoked rule, and refuses further calls" (fun fleet ->
        task {
            let! leader, root, guest = startWithAdmins fleet
            do! runWithToken root leader "access grant reader * read" |> succeeds
            let! reader = runWithToken root leader "access token create reader" |> output
            let! edge = fleet.Follower leader

            for token, line, error in [ guest, "access token delete guest", "unknown"; reader, "access revoke reader *", "may not" ] do
                let headers = Metadata()
                headers.Add("token", token)
                let! ended = watch edge.Etcd headers
                do! runWithToken root leader line |> succeeds
                do! ended
                do! runWithToken token edge "kv get a" |> expectFailure error
        })

let private successors =
    simulated "an expiring token creates nothing that outlives it, and cannot remove the last lasting administrator" (fun fleet ->
        task {
            let! leader, root, guest = startWithAdmins fleet
            let! edge = fleet.Follower leader

            for line in [ "access token create x"; "access token create x --ttl 61m"; "site invite x"; "access grant * * admin" ] do
                for node in [ leader; edge ] do
                    do! runWithToken guest node line |> expectFailure "would outlive your own token"

            do! runWithToken root leader "site invite shop" |> succeeds
            do! runWithToken guest leader "site invite shop --admit --yes" |> expectFailure "would outlive your own token"
            do! runWithToken guest leader "access token create x --ttl 30m" |> succeeds

            for line in [ "access token delete root"; "access revoke root *"; "access grant root * read" ] do
                do! runWithToken guest leader line |> expectFailure "could lock all administrators out"

            do! runAll (runWithToken root leader) [ "access token create heir"; "access grant heir * admin" ]
            do! runAll (runWithToken guest leader) [ "access token delete root"; "access token delete x" ]

            let! fresh = fleet.Leader()
            let! shortLivedToken = fresh.Run "access token create root --ttl 1h" |> output
            do! runWithToken shortLivedToken fresh "access grant root * admin" |> expectFailure "could lock all administrators out"
        })

let private pruning =
    onlySimulated "a new token deletes all but 16 of its owner's expired tokens" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            do! runAll leader.Run ("access token create ci" :: List.replicate 20 "access token create ci --ttl 1h")
            leader.SetClock(TimeSpan.FromHours 2.)
            do! leader.Run "access token create ci --ttl 1h" |> succeeds
            let! listing = leader.Run "access list --credentials -o jsonl" |> output
            Expect.hasLength (listing.Split '\n') 18 "with the permanent token and the new one"
        })

let private restore =
    onRealNodes "a restore keeps the expiry of tokens, and an expiring token cannot restore a permanent one" (fun fleet ->
        task {
            let! leader, root, guest = startWithAdmins fleet
            let backups = fleet.Path "backups"
            do! runWithToken root leader $"backup create {backups}" |> succeeds
            let! rebuilt = fleet.Leader()
            let! local = rebuilt.Run "access token create root --ttl 1h" |> output
            let restore token = runWithToken token rebuilt $"backup restore {backups} --replace --yes"

            for token in [ guest; local ] do
                do! restore token |> expectFailure "would outlive your own token"

            do! restore root |> succeeds
            do! runWithToken guest rebuilt "kv get a" |> succeeds
            do! rebuilt.Stop()
            rebuilt.ClockSkew <- TimeSpan.FromHours 1.
            do! rebuilt.Start()
            do! runWithToken guest rebuilt "kv get a" |> expectFailure "the token expired at"
        })

let private forgottenAdministrator =
    onRealNodes "an expiring token cannot forget the site whose certificates are the only lasting administrators" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Leader [ "--tls.client-auth=false" ]
            do! tls.Run(home, "access grant group:ops * admin") |> succeeds
            let! token = tls.Run(home, "access token create root --ttl 1h") |> output
            let forget site = runWithToken token home $"""site forget %s{site} --force --yes --cacert {tls.File "ca.crt"}"""
            do! forget "ops" |> expectFailure "could lock all administrators out"
            do! forget "shop" |> succeeds
        })

let private certificateRequired =
    onRealNodes
        "with access.require-admin-cert, a token changes no access and promotes no site, even with a node's certificate"
        (fun fleet ->
            task {
                let tls = SecuredFleet fleet
                let options = [ "--access.require-admin-cert"; "--tls.client-auth=false" ]
                let! home = tls.Leader options
                let! token = tls.Run(home, "access token create root") |> output
                let run node line = runWithToken token node $"""{line} --cacert {tls.File "ca.crt"}"""
                let refused = expectFailure "needs an administrator's client certificate"

                for certificate in [ ""; $"""--cert {tls.File "127.0.0.1.crt"} --key {tls.File "127.0.0.1.key"}""" ] do
                    for line in
                        [ "access grant x * admin"
                          "access revoke group:home *"
                          "access token create x"
                          "access token delete root"
                          $"""access revoke --certificate {tls.File "root.crt"} *"""
                          "site invite x"
                          "site forget x --force --yes"
                          "limit set site-tables x default --yes"
                          "site witnesses --off --yes"
                          "site promote"
                          "site promote --force --yes" ] do
                        do! run home $"{line} {certificate}" |> refused

                let backups = fleet.Path "backups"
                let restore = $"backup restore {backups} --replace --yes"

                do!
                    runAll
                        (run home)
                        [ "table create t"; "limit set table-size t 1GiB"; "access list"; $"backup create {backups}"; restore ]

                do! tls.Run(home, "site promote") |> succeeds

                // The command must not restore the tables without their rules.
                let! rebuilt = fleet.Leader(tls.Options @ options)
                do! run rebuilt restore |> refused
            })

let tests =
    testList
        "stolen tokens"
        ([ expiry; rotation; uploads; restoreUnderWay; backupUnderWay; successors; pruning ]
         @ List.map Tier.medium [ withdrawn; restore; forgottenAdministrator; certificateRequired ])
