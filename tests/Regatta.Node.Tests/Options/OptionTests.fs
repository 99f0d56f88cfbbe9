module Regatta.Node.Tests.OptionTests

open System
open System.Collections.Generic
open Expecto
open FsCheck.FSharp
open Regatta.Node.Options
open Regatta.Server.Options
open Regatta.Testing

let private apply (settings: (string * string) list) = Nodes.outcome (("data-dir", "/tmp/x") :: settings)

let private error (settings: (string * string) list) =
    let outcome = apply settings
    Expect.isNull outcome.Options "there must be no options beside errors"
    String.Join("; ", outcome.Errors)

let private applied (settings: (string * string) list) =
    match (apply settings).Options with
    | null -> failtestf "%s" (String.Join("; ", (apply settings).Errors))
    | options -> options

let private find (name: string) = OptionCatalog.All |> Seq.find (fun option -> option.Name = name)
let private value (name: string) (options: NodeOptions) = (find name).FormatValue options

let private set (option: OptionDefinition) (text: string) =
    match option.TrySet(NodeOptions(), text) with
    | true, Null, _
    | false, _, Null -> failtestf "%s: neither a value nor an error" option.Name
    | true, NonNull changed, _ -> Ok changed
    | false, _, NonNull problem -> Error problem

let private setOrFail (option: OptionDefinition) (text: string) =
    match set option text with
    | Ok changed -> changed
    | Error problem -> failtestf "%s" problem

let private anyText = Gen.listOf (Gen.choose (0, 0xffff)) |> Gen.map (fun codes -> String.Join("", codes |> List.map char))

/// Setting, and what it is written as afterwards.
let private accepted =
    [ "limits.max-value-bytes", "1MiB", "1048576"
      "limits.max-value-bytes", "64 kib", "65536"
      "limits.max-value-bytes", "0", "0"
      "api.default-deadline", "1m30s", "1m30s"
      "api.default-deadline", "90s", "1m30s"
      "api.default-deadline", "250ms", "250ms"
      "changelog.max-age", "0s", "0s"
      "changelog.max-age", "36h", "1d12h"
      "api.address", "http://localhost:9000", "http://127.0.0.1:9000"
      "api.address", "http://[::1]:9000", "http://[::1]:9000"
      "replication.connect-to", "DB:80=[::1]:2, a:1=b:2", "a:1=b:2,db:80=[::1]:2"
      "access.oidc-issuers", "ci.client-id=c, ci.issuer=https://a", "ci.issuer=https://a,ci.client-id=c"
      "tables.enabled", "False", "false"
      "log-level", "warn", "WARN"
      "tables.names", "b, a", "b,a"
      "raft.initial-members", "1=host-a:8445", "1=host-a:8445"
      "raft.initial-members", "3=c:1, 1=a:1 ,2=[::1]:1", "1=a:1,2=[::1]:1,3=c:1"
      "raft.address", "localhost:9001", "localhost:9001"
      "raft.rate-limit-bytes", "50MiB", "52428800"
      "raft.election-timeout", "3s", "3s"
      "raft.heartbeat-interval", "20ms", "20ms"
      "raft.node-id", "7", "7" ]

/// Setting, and the whole error.
let private refused =
    [ "raft.node-id", "0", "raft.node-id must be from 1 to 63, not 0"
      "raft.node-id", "one", "raft.node-id must be a whole number, not \"one\""
      "limits.max-key-bytes", "1e3", "limits.max-key-bytes must be a size in bytes, such as 1048576, 64KiB, 4MiB or 1GiB, not \"1e3\""
      "limits.max-key-bytes",
      "9223372036854775807KiB",
      "limits.max-key-bytes must be a size in bytes, such as 1048576, 64KiB, 4MiB or 1GiB, not \"9223372036854775807KiB\""
      "limits.max-key-bytes", "1GiB", "limits.max-key-bytes must be from 1 to 65536, not 1073741824"
      "api.max-concurrent-streams", "0", "api.max-concurrent-streams must be from 1 to 1000000 calls, not 0"
      "api.default-deadline", "0s", "api.default-deadline must be from 1ms to 1h, not 0s"
      "api.default-deadline", "1.5h", "api.default-deadline must be from 1ms to 1h, not 1h30m"
      "api.default-deadline", "5", "api.default-deadline must be a duration, such as 100ms, 5s, 1m30s or 7d, not \"5\""
      "api.address",
      "https://127.0.0.1:8443",
      "api.address https://127.0.0.1:8443 asks for TLS, and there is no certificate: set tls.cert and tls.key"
      "api.address",
      "http://0.0.0.0:9000",
      "api.address http://0.0.0.0:9000 can be reached from other machines, and has no TLS, so anyone on that network could read and write all data: set tls.cert, tls.key and tls.ca (`regatta certs create` makes them for a trial), or --insecure if nobody else is on that network"
      "tls.cert",
      "node.crt",
      "tls.key must be set together with tls.cert; tls.ca must be set: it verifies the certificates of clients and follower sites; or set tls.client-auth and replication.client-cert-auth to false"
      "tls.key", "node.key", "tls.cert must be set together with tls.key"
      "api.address",
      "127.0.0.1:8443",
      "api.address must be http://ADDRESS:PORT or https://ADDRESS:PORT with a numeric address or localhost, such as http://127.0.0.1:8443, not \"127.0.0.1:8443\""
      "api.address",
      "http://example.org:1",
      "api.address must be http://ADDRESS:PORT or https://ADDRESS:PORT with a numeric address or localhost, such as http://127.0.0.1:8443, not \"http://example.org:1\""
      "replication.leader-address",
      "http://a:1,b:2",
      "replication.leader-address must be a list of http://HOST:PORT or https://HOST:PORT separated by commas (\"b:2\" is wrong), not \"http://a:1,b:2\""
      "replication.leader-address",
      "http://a:1",
      "replication.leader-address is for follower sites, but this node was started as a leader site; start it with `regatta follower`, or remove the option"
      "log-level", "loud", "log-level must be DEBUG, INFO, WARN or ERROR, not \"loud\""
      "tables.enabled", "yes", "tables.enabled must be true or false, not \"yes\""
      "raft.initial-members",
      "1:a",
      "raft.initial-members must be a list of ID=HOST:PORT separated by commas, with ids from 1 up, not \"1:a\""
      "raft.initial-members", "1=a:1,1=b:1", "raft.initial-members names the member 1 twice, not \"1=a:1,1=b:1\""
      "raft.initial-members", "2=a:1", "raft.initial-members must contain this node, whose raft.node-id is 1"
      "raft.initial-members",
      "1=a:1,2=::1:1,3=c:1",
      "raft.initial-members must be a list of ID=HOST:PORT separated by commas, with ids from 1 up, not \"1=a:1,2=::1:1,3=c:1\""
      "raft.initial-members",
      "1=a:1,2=b:1",
      "raft.initial-members names 2 nodes; a site has 1, 3 or 5, because an even number tolerates no more failures than one node less"
      "raft.initial-members", "1=a:1,2=b:1,64=c:1", "raft.initial-members names node 64; ids are from 1 to 63"
      "raft.engine", "etcd", "raft.engine must be raft or dotnext, not \"etcd\""
      "raft.initial-members", "1=a:1,2=b:1,3=A:1", "raft.initial-members: nodes 1 and 3 have the same address a:1"
      "raft.initial-members",
      "1=a:1,2=b:0,3=c:1",
      "raft.initial-members: node 2 has the address b:0; it must have a port from 1 to 65535, so that the other nodes can connect"
      "raft.initial-members",
      "1=a:1,2=b:1,3=0.0.0.0:1",
      "raft.initial-members: node 3 has the address 0.0.0.0:1, which means all interfaces; use an address that the other nodes can connect to"
      "raft.initial-members",
      "1=10.0.0.1:1,2=b:1,3=c:1",
      "raft.address 127.0.0.1:8445 accepts connections from this machine only, but the other nodes connect to 10.0.0.1:1; set it to that address, or to 0.0.0.0:8445"
      "raft.address", "nowhere", "raft.address must be ADDRESS:PORT with a numeric address or localhost, not \"nowhere\""
      "raft.address", "host-a:8445", "raft.address must be ADDRESS:PORT with a numeric address or localhost, not \"host-a:8445\""
      "raft.rate-limit-bytes", "-1", "raft.rate-limit-bytes must be a size in bytes, such as 1048576, 64KiB, 4MiB or 1GiB, not \"-1\""
      "raft.election-timeout", "99ms", "raft.election-timeout must be from 100ms to 1m, not 99ms"
      "raft.election-timeout",
      "400ms",
      "raft.heartbeat-interval must be less than half of raft.election-timeout, which is 400ms; otherwise healthy leaders would be replaced"
      "raft.heartbeat-interval",
      "500ms",
      "raft.heartbeat-interval must be less than half of raft.election-timeout, which is 1s; otherwise healthy leaders would be replaced"
      "data-dir", "", "data-dir must be set: the directory for the node's data"
      "tables.names",
      "a/b",
      "tables.names: table name must be 1 to 128 characters of A-Z, a-z, 0-9, '.', '_' and '-', the first one a letter or a digit; character 2 is '/'"
      "limits.max-request-bytes",
      "64KiB",
      "limits.max-request-bytes must be at least limits.max-key-bytes + limits.max-value-bytes + 1024, which is 2099200, so that the largest key and value fit in a request"
      "limits.page-bytes",
      "8KiB",
      "limits.page-bytes must be at least limits.max-key-bytes + limits.max-value-bytes + 256, which is 2098432, so that the largest key and value fit in a response"
      "replication.advertise-address",
      "db1:8444",
      "replication.advertise-address must be http://HOST:PORT or https://HOST:PORT, not \"db1:8444\""
      "replication.connect-to", "a:1", "replication.connect-to must be a list of HOST:PORT=HOST:PORT separated by commas, not \"a:1\""
      "access.oidc-issuers",
      "a:b.issuer=x",
      "access.oidc-issuers must be a list of ISSUER.SETTING=VALUE, where ISSUER has up to 32 characters of a-z, 0-9 and '-', not \"a:b.issuer=x\""
      "access.oidc-issuers", "ci.issuer=https://a", "access.oidc-issuers must set both ci.issuer and ci.client-id"
      "access.oidc-issuers",
      "ci.issuer=http://a,ci.client-id=c",
      "ci.issuer in access.oidc-issuers must be an https:// URL, not 'http://a'; http:// is only allowed for localhost"
      "access.oidc-issuers",
      "a.issuer=https://a,a.client-id=c,b.issuer=https://a,b.client-id=c",
      "b.client-id in access.oidc-issuers must differ from a.client-id in access.oidc-issuers: both have the same issuer"
      "api.adress", "x", "api.adress is not an option; did you mean api.address?"
      "nonsense", "x", "nonsense is not an option" ]

let tests =
    testList
        "options"
        [ for name, text, written in accepted do
              yield test $"{name} takes \"{text}\"" { Expect.equal (value name (applied [ name, text ])) written "what it is written as" }

          for name, text, message in refused do
              yield test $"{name} refuses \"{text}\"" { Expect.equal (error [ name, text ]) message "the error" }

          yield
              test "every default can be parsed" {
                  for option in OptionCatalog.All do
                      Expect.equal (option.FormatValue(setOrFail option option.Default)) option.Default option.Name
              }

          yield
              test "every option has a unique name and environment variable, and a description" {
                  let distinct (values: string seq) = Seq.length (Seq.distinct values)
                  let count = OptionCatalog.All.Length
                  Expect.equal (distinct (OptionCatalog.All |> Seq.map _.Name)) count "names"
                  Expect.equal (distinct (OptionCatalog.All |> Seq.map _.EnvironmentNames[0])) count "environment"

                  for option in OptionCatalog.All do
                      Expect.isTrue (option.Description.EndsWith '.' && Char.IsUpper option.Description[0]) $"the sentence of {option.Name}"
              }

          yield
              test "setting one option changes that one only" {
                  let changes =
                      dict
                          [ "text", "other:1"
                            "flag", "false"
                            "number", "17"
                            "bytes", "5000000"
                            "duration", "11s"
                            "address", "http://127.0.0.1:1"
                            "level", "ERROR"
                            "list", "x,y"
                            "url", "http://a:1"
                            "urls", "http://a:1,http://b:2"
                            "issuers", "ci.client-id=a"
                            "routes", "a:1=b:2"
                            "members", "1=h:1" ]

                  for option in OptionCatalog.All do
                      let text =
                          match option.Name with
                          | "raft.address" -> "localhost:1"
                          | "raft.engine" -> "dotnext"
                          | "log-format" -> "json"
                          | "etcd.reads" -> "site"
                          | "etcd.has-leader" -> "global"
                          | "etcd.listen" -> "2379=t"
                          | "limits.max-key-bytes" -> "2048"
                          | _ when option.Range = "1024 to 1048576" -> "2048"
                          | _ -> changes[option.Type]

                      let changed = setOrFail option text

                      for other in OptionCatalog.All do
                          if other.Name <> option.Name then
                              Expect.equal (other.FormatValue changed) other.Default $"{other.Name} after {option.Name} was set"
              }

          yield
              test "the members of a site are the configured ones, or only this node" {
                  let members settings = [ for node in (applied settings).Members -> node.NodeId, node.Address ]
                  let three = "3=c:1,1=a:1,2=b:2"
                  Expect.equal (members [ "raft.initial-members", three ]) [ 1L, "a:1"; 2L, "b:2"; 3L, "c:1" ] "three"
                  Expect.equal (members [ "raft.node-id", "7"; "raft.address", "[::1]:9" ]) [ 7L, "[::1]:9" ] "alone"
              }

          yield
              test "a node must have a fixed port in a site of several nodes, and any port in a single-node site" {
                  let three = [ "raft.initial-members", "1=a:1,2=b:1,3=c:1"; "raft.address", "127.0.0.1:0" ]

                  Expect.equal
                      (error three)
                      "raft.address must have a port from 1 to 65535 in a site of several nodes: the one in raft.initial-members"
                      "port 0"

                  applied [ "raft.initial-members", "1=a:0"; "raft.address", "127.0.0.1:0" ] |> ignore

                  applied [ "raft.initial-members", "1=10.0.0.1:1,2=b:1,3=c:1"; "raft.address", "0.0.0.0:1"; "insecure", "true" ]
                  |> ignore
              }

          yield
              test "a node of a follower site requires the leader site's addresses, and must not create tables" {
                  let problems settings =
                      (Nodes.outcomeAs Regatta.Storage.DataDirectory.NodeRole.Follower ([ "data-dir", "/data" ] @ settings)).Errors
                      |> List.ofSeq

                  Expect.equal
                      (problems [])
                      [ "replication.leader-address must be set: the replication addresses of the leader site's nodes, such as https://10.0.0.1:8444" ]
                      "none given"

                  Expect.equal
                      (problems [ "replication.leader-address", "http://a:1"; "tables.names", "t" ])
                      [ "tables.names is for leader sites; a follower site gets its tables from the leader site" ]
                      "tables of its own"

                  Expect.isEmpty (problems [ "replication.leader-address", "http://a:1,http://[::1]:2" ]) "two nodes"
              }

          yield
              test "setting the election timeout also sets its upper bound" {
                  let groups = (applied [ "raft.election-timeout", "4s" ]).Groups

                  Expect.equal
                      (groups.ElectionTimeout, groups.MaxElectionTimeout)
                      (TimeSpan.FromSeconds 4.0, TimeSpan.FromSeconds 6.0)
                      "both"
              }

          yield
              test "secrets are masked wherever settings are shown, and in errors" {
                  let options = applied [ "tables.token", "very secret" ]
                  let effective = OptionCatalog.GetEffectiveValues options |> Seq.map (fun pair -> pair.Key, pair.Value) |> Map.ofSeq
                  Expect.equal effective["tables.token"] "**********" "the token"
                  Expect.isFalse (effective.Values |> Seq.exists (fun text -> text.Contains "secret")) "no other option shows it"
                  let empty = OptionCatalog.GetEffectiveValues(applied []) |> Seq.find (fun pair -> pair.Key = "tables.token")
                  Expect.equal empty.Value "" "no token is no secret"
              }

          yield
              test "the last setting of a name wins, and all errors are reported together" {
                  Expect.equal (value "raft.node-id" (applied [ "raft.node-id", "2"; "raft.node-id", "3" ])) "3" "the last"
                  Expect.equal ((apply [ "raft.node-id", "x"; "nonsense", "1" ]).Errors.Length) 2 "both errors"
              }

          yield
              Property.test
                  "durations are formatted so that they can be parsed"
                  1000
                  (Gen.choose (0, Int32.MaxValue))
                  (fun _ -> Seq.empty)
                  (fun milliseconds ->
                      let span = TimeSpan.FromMilliseconds(float milliseconds)
                      let read, parsed, _ = Regatta.Protocol.DurationText.TryParse(Regatta.Protocol.DurationText.Format span)
                      Expect.equal (read, parsed) (true, span) "read back")

          yield
              Property.test "no text makes an option throw" 1000 anyText (fun _ -> Seq.empty) (fun text ->
                  for option in OptionCatalog.All do
                      set option text |> ignore) ]
