/// Strangers and edge sites can neither flush, forge nor read the audit log.
module Regatta.Scenario.Tests.AuditTests

open System
open System.IO
open Expecto
open Grpc.Core
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Protocol
open Regatta.Protocol.Replication
open Regatta.Scenario.Tests.EdgeTrustTests
open Regatta.Server.Access
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

/// Makes a sparse file that this many further bytes would rotate.
let private createNearlyFull (path: string) (freeBytes: int64) =
    use file = File.Create path
    file.SetLength((64L <<< 20) - freeBytes)

let private hostile =
    onRealNodes "an edge site neither rotates the audit log nor chooses the names in it" (fun fleet ->
        task {
            let ca, audit = Authority(fleet.Certificates "certificates"), fleet.Path "audit"
            createNearlyFull audit 3000L
            let! home = fleet.Leader(ca.Tls "home" @ [ "--audit.file"; audit; "--audit.writes=true" ])

            for rule in [ "root * admin"; "edge * follow"; "relay * follow,forward"; "innocent default write" ] do
                do! ca.RunAsRoot home $"access grant {rule}" |> succeeds

            let before = FileInfo(audit).Length

            for site in [ "thief"; "edge"; "relay" ] do
                use port = ca.Dial(site, home.Ports.Replication)

                for n in 1..30 do
                    let headers = Metadata()
                    headers.Add("regatta-caller-bin", "innocent"B)
                    if site <> "relay" && n % 2 = 0 then headers.Add("regatta-sites-bin", "innocent\n"B)
                    let options, invoker = CallOptions headers, port.Current.Invoker
                    let put = V1.KV.KVClient(invoker).PutAsync(V1.PutRequest(Table = bytes "default", Key = bytes "k"), options)
                    let breaking = Replication.Metadata.MetadataClient(invoker).BreakAsync(BreakRequest(Table = bytes "t"), options)
                    do! Threading.Tasks.Task.WhenAll(put.ResponseAsync, breaking.ResponseAsync).ContinueWith ignore

            do! home.Stop()
            Expect.equal (FileInfo(audit).Length) before "bytes in the main file"
            let refused, untrusted = File.ReadAllLines $"{audit}.refused", File.ReadAllLines $"{audit}.untrusted"
            let matching (pattern: string) = Array.filter (fun (line: string) -> Text.RegularExpressions.Regex.IsMatch(line, pattern))
            Expect.isEmpty (matching "\"(who|site)\":\"innocent" refused) "forged names"
            Expect.hasLength (matching "\"who\":\"innocent" untrusted) 30 "the relay's writes"
            Expect.hasLength (matching "Break.*InvalidArgument.*edge" untrusted) 1 "lines for the edge's failed calls"
        })

let private stranger =
    onRealNodes "a stranger can neither state a name nor add a line of its own" (fun fleet ->
        task {
            let audit = fleet.Path "audit"
            let! home = fleet.Leader [ "--audit.file"; audit ]
            let! token = home.Run "access token create root" |> output
            do! home.Run $"access grant root * admin --token={token}" |> succeeds
            let headers = Metadata()
            headers.Add("regatta-caller-bin", "innocent"B)
            let call = V1Ext.Access.AccessClient(home.V1).CreateTokenAsync(V1Ext.CreateTokenRequest(Who = "a\nforged"), headers)
            let! _ = statusOf call.ResponseAsync
            do! home.Stop()
            let line = File.ReadAllLines audit |> Array.find _.Contains("forged")
            Expect.stringStarts line "{" "the line with the stranger's text"
            Expect.isFalse (line.Contains "innocent") "the log has the stated name"
        })

let private files =
    taskCase "only the owner can read existing, rotated and new audit files, and long names hide no site" (fun () ->
        task {
            use scratch = new TempDirectory()
            let path = Path.Combine(Directory.CreateDirectory(scratch.Path).FullName, "audit")

            let expectPrivate count =
                Expect.hasLength (Directory.GetFiles scratch.Path) count "files"

                for file in Directory.GetFiles scratch.Path do
                    if not (OperatingSystem.IsWindows()) then
                        Expect.equal (File.GetUnixFileMode file) (UnixFileMode.UserRead ||| UnixFileMode.UserWrite) file

            createNearlyFull path 1L
            File.WriteAllText($"{path}.1", "old")
            let log = new AuditLog(path, false, NullLogger<AuditLog>.Instance)
            expectPrivate 2
            // Shortening this name splits a surrogate pair.
            let long = "a" + String.replicate 200 "\U0001F600"
            let entry = AuditEntry(DateTimeOffset.UnixEpoch, "1", long, "", "KV.Put", "t", "OK", null, null, Site = long + " via edge")
            log.AddRefused entry

            for isTrusted in [ false; true; true ] do
                do! log.AddAsync(entry, true, isTrusted)

            do! log.DisposeAsync()
            expectPrivate 4
            Expect.stringContains (File.ReadAllText path) "via edge" "the authenticated site"
        })

let tests = testList "audit log" [ Tier.medium hostile; Tier.medium stranger; files ]
