/// `regatta certs` and `regatta context`. The commands for access rules are part of docs/how-to/security.md, which is tested as a whole.
module SecurityCommandTests

open System
open System.IO
open Expecto
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Cli.Running
open Regatta.Security
open Launched

let private certificates =
    taskCase "certs create makes certificates that nodes and clients can use, and replaces none" (fun () ->
        withTempDirectory (fun directory ->
            task {
                let create extraArgs = Run.regatta ([ "certs"; "create"; "--dir"; directory ] @ extraArgs)
                let path name = Path.Combine(directory, name)

                let files names =
                    [ for name in names do
                          path (name + ".crt")
                          path (name + ".key") ]

                let! created = create [ "--nodes"; "10.0.0.1,node-2.example+*.db.example"; "--clients"; "alice" ]
                expectOutput (files [ "ca"; "10.0.0.1"; "node-2.example"; "alice" ]) created
                let! added = create [ "--clients"; "bob" ]
                expectOutput (files [ "bob" ]) added

                for name in [ "10.0.0.1"; "node-2.example"; "alice"; "bob" ] do
                    let files =
                        CertificateFiles(Certificate = path (name + ".crt"), Key = path (name + ".key"), Authorities = path "ca.crt")

                    let loaded = CertificateStore(files, TimeProvider.System, NullLogger.Instance).Current
                    Expect.isTrue (loaded.NotAfter.Value > DateTimeOffset.UtcNow.AddDays 364.0) $"{name} is valid for a year"

                    use certificate =
                        Security.Cryptography.X509Certificates.X509CertificateLoader.LoadCertificateFromFile files.Certificate

                    let hasSharedName = certificate.MatchesHostname("default.regatta.internal", allowCommonName = false)
                    Expect.equal hasSharedName (name.Contains '.') $"whether {name} has the name that the site's nodes share"

                    if not (OperatingSystem.IsWindows()) then
                        Expect.equal
                            (File.GetUnixFileMode files.Key)
                            (UnixFileMode.UserRead ||| UnixFileMode.UserWrite)
                            $"who can read the key of {name}"

                let before = File.ReadAllText(path "alice.crt")
                let! again = create [ "--clients"; "carol,alice" ]
                Expect.equal again.Code ExitCode.Usage "alice has one"
                Expect.stringContains again.Errors $"""{path "alice.crt"} already exists, so no certificates were created""" "the reason"
                Expect.equal (File.ReadAllText(path "alice.crt"), File.Exists(path "carol.crt")) (before, false) "what is there"
            }))

let private refusedCases =
    [ [], "no certificates were requested"
      [ "--nodes"; "10.0.0.1:8445" ], "\"10.0.0.1:8445\" is not a valid host name or address"
      [ "--clients"; "a/b" ], "\"a/b\" is not a valid file name for a certificate"
      [ "--clients"; "ca" ], "\"ca\" is reserved for a certificate authority"
      [ "--clients"; "a"; "--days"; "0" ], "--days must be from 1 to 3650, not 0" ]

let private mistakes =
    taskCase "certs create names a mistake, and creates nothing" (fun () ->
        withTempDirectory (fun directory ->
            task {
                for arguments, reason in refusedCases do
                    let! result = Run.regatta ([ "certs"; "create"; "--dir"; directory ] @ arguments)
                    Expect.stringContains result.Errors reason $"%A{arguments}"
                    Expect.equal result.Code ExitCode.Usage $"%A{arguments}"

                Expect.isEmpty (Directory.GetFileSystemEntries directory) "files"
            }))

let private contexts =
    taskCase "context saves how to reach a site; options and variables go first" (fun () ->
        withTempDirectory (fun directory ->
            task {
                let! site = FakeSite.start ()
                site.State.Put(Google.Protobuf.ByteString.CopyFromUtf8 "a", Google.Protobuf.ByteString.CopyFromUtf8 "1") |> ignore

                let regatta extraVariables arguments =
                    Run.withSetup { Run.defaultSetup with Environment = ("XDG_CONFIG_HOME", directory) :: extraVariables } arguments

                let! saved = regatta [] [ "context"; "set"; "here"; "--endpoints"; site.Endpoint ]
                Expect.equal (saved.Code, saved.Output) (ExitCode.Ok, "") "nothing to say"
                let! _ = regatta [] [ "context"; "set"; "nowhere"; "--endpoints"; "127.0.0.1:1"; "--table"; "t" ]
                let! listing = regatta [] [ "context"; "list"; "--output"; "json" ]
                Expect.stringContains listing.Output "nowhere" "both"
                let get extraVariables arguments = regatta extraVariables ([ "kv"; "get"; "a" ] @ arguments)
                let! other = get [] [ "--timeout"; "1s" ]
                Expect.notEqual other.Code ExitCode.Ok "the last one that was set is in use"

                for description, environment, arguments in
                    [ "an option", [], [ "--context"; "here" ]
                      "an option before a variable", [ "REGATTA_ENDPOINTS", "127.0.0.1:1" ], [ "--context"; "here" ]
                      "a variable", [ "REGATTA_CONTEXT", "here" ], []
                      "the endpoints themselves", [ "REGATTA_ENDPOINTS", site.Endpoint ], [ "--table"; "default" ] ] do
                    let! actual = get environment arguments
                    Expect.equal (actual.Code, actual.Output) (ExitCode.Ok, "1\n") description

                let! _ = regatta [] [ "context"; "set"; "here" ]
                let! actual = get [] []
                Expect.equal actual.Output "1\n" "after context set"
                let! _ = regatta [] [ "context"; "delete"; "here" ]
                let! unknown = get [] [ "--context"; "here" ]
                Expect.equal unknown.Code ExitCode.Usage "it is gone"
                Expect.stringContains unknown.Errors "there is no context here" "the reason"
                do! site.Stop()
            }))

let all = testList "certs and context" [ certificates; mistakes; contexts ]
