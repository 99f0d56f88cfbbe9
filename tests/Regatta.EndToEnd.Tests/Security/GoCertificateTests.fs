/// Sites whose certificates Go's library has issued, as cert-manager's are.
module Regatta.EndToEnd.Tests.GoCertificateTests

open System.IO
open Expecto
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let tests =
    onRealNodes "sites form and replicate with Go's certificates from an intermediate CA, and refuse those of its sibling" (fun fleet ->
        task {
            Machine.needsCommand "certificates of Go's library" "go"
            let certs = Directory.CreateDirectory(fleet.Path "certs").FullName
            Machine.runOrFail "go" [ "run"; Path.Combine(__SOURCE_DIRECTORY__, "issue.go"); certs ] |> ignore

            let site name =
                named name @ [ "--tls.ca"; $"{certs}/ca.crt"; "--tls.cert"; $"{certs}/{name}.crt"; "--tls.key"; $"{certs}/{name}.key" ]

            let run name (node: Node) line = node.Run $"{line} --cacert {certs}/ca.crt --cert {certs}/{name}.crt --key {certs}/{name}.key"
            let leaders = fleet.LeaderSite(3, site "eu")
            do! Fleet.Start leaders
            do! runAll (run "root" leaders[0]) [ "access grant root * admin,read,write"; "access grant group:us * follow,forward" ]
            let! follower = fleet.Follower(leaders[0], site "us")
            do! run "root" follower "kv put color blue" |> succeeds
            do! untilPrints "blue" (fun () -> run "root" leaders[2] "kv get color")
            do! untilPrints "blue" (fun () -> run "root" follower "kv get color")

            for name, reason in [ "stranger", "is not signed by a trusted CA"; "server", "has the wrong extended key usage" ] do
                let! refused = run name leaders[(if name = "server" then 1 else 2)] "kv get color"
                Expect.notEqual refused.Code 0 name
                do! fleet.WaitForLog reason
        })
