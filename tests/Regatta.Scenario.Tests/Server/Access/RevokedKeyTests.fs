/// Certificates that are revoked, or that expire while they are in use.
module Regatta.Scenario.Tests.RevokedKeyTests

open System
open System.IO
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Scenario.Tests.Inviting
open Regatta.Protocol
open Regatta.Security
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

/// A certificate of the group home, with a new key. It is a node's if it has hosts.
let private issue (tls: SecuredFleet) name hosts lifetime =
    use issuer = CertificateAuthority.Load(tls.File "ca.crt", tls.File "ca.key")
    let struct (certificate, key) = issuer.Issue(name, hosts, DateTimeOffset.UtcNow, lifetime, "home")
    let file = tls.File $"{Guid.NewGuid()}.pem"
    File.WriteAllText(file, certificate + key)
    CertificateFiles(Certificate = file, Key = file, Authorities = tls.File "ca.crt")

let private day = TimeSpan.FromDays 1.
let private issueForNode tls name = issue tls name [| "127.0.0.1" |] day
let private options (files: CertificateFiles) = [ "--tls.cert"; files.Certificate; "--tls.key"; files.Key; "--tls.ca"; files.Authorities ]
let private revoke (files: CertificateFiles) = $"access revoke --certificate {files.Certificate} *"

let private listAs (invoker: CallInvoker) =
    statusOf (V1.Tables.TablesClient(invoker).ListAsync(V1.ListTablesRequest(), withTestTimeout ()).ResponseAsync)

let private admits (node: Node) files =
    task {
        use channel = connect node.Ports.Clients files
        let! status = listAs channel.Current.Invoker
        return status = StatusCode.OK
    }

let private clients =
    onRealNodes "a client's watch ends when its certificate is revoked or expires, and its name stays valid" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Leader [ "--tables.names"; "default" ]
            let stolen = issue tls "root" [||] day
            use thief = connect home.Ports.Etcd stolen
            let! revoked = ExpiringTokenTests.watch thief.Current.Invoker (Metadata())
            use late = connect home.Ports.Etcd (issue tls "root" [||] (TimeSpan.FromSeconds 8.))
            let! expired = ExpiringTokenTests.watch late.Current.Invoker (Metadata())

            use opened = connect home.Ports.Clients stolen
            let! before = listAs opened.Current.Invoker
            let! revocation = tls.Run(home, revoke stolen)
            Expect.stringContains revocation.Errors "still accept this key" "the warning"
            let! after = listAs opened.Current.Invoker
            Expect.equal (before, after = StatusCode.OK) (StatusCode.OK, false) "calls on an open connection"
            let identity = $"--cacert {stolen.Authorities} --cert {stolen.Certificate} --key {stolen.Key}"
            do! home.Run $"table list {identity}" |> expectFailure "refused the client certificate"

            for file, error in [ "root.crt", "would lock you out"; "127.0.0.1.crt", "the key of the node"; "ca.crt", "of a CA" ] do
                do! tls.Run(home, $"access revoke --certificate {tls.File file} *") |> expectFailure error

            do! Task.WhenAll(revoked, expired)
        })

let private encodings =
    onRealNodes "a key is refused in an encoding that its revocation would not match" (fun fleet ->
        task {
            for name in [ "openssl"; "curl" ] do
                Machine.needsCommand "certificates in other encodings" name

            let tls = SecuredFleet fleet
            let! home = tls.Leader [ "--tables.names"; "default" ]
            do! tls.Run(home, "kv put a secret") |> succeeds
            let openssl (arguments: string) = Machine.runOrFail "openssl" (List.ofArray (arguments.Split ' ')) |> ignore
            let ca, caKey, rootKey = tls.File "ca.crt", tls.File "ca.key", tls.File "root.key"

            let readWith (name: string) (makeKey: string) =
                let certificate, key = tls.File $"{name}.crt", tls.File $"{name}.key"
                openssl $"{makeKey} -out {key}"
                let subject = "-subj /CN=root -addext basicConstraints=CA:false"
                openssl $"req -x509 -key {key} -out {certificate} -CA {ca} -CAkey {caKey} {subject}"
                let url = $"https://127.0.0.1:{home.Ports.Rest}/v1/kv/default/a"
                (Machine.run (TimeSpan.FromMinutes 1.) "curl" [ "-s"; "--cacert"; ca; "--cert"; certificate; "--key"; key; url ]).Out

            Expect.equal (readWith "usual" $"ec -in {rootKey}") "secret" "an EC key in the usual encoding"
            Expect.equal (readWith "rsa" "genrsa") "secret" "an RSA key in the usual encoding"

            for name, encoding in [ "compressed", "-conv_form"; "hybrid", "-conv_form"; "explicit", "-param_enc" ] do
                Expect.notEqual (readWith name $"ec -in {rootKey} {encoding} {name}") "secret" $"the {name} encoding"
                do! tls.Run(home, $"""access revoke --certificate {tls.File $"{name}.crt"} *""") |> expectFailure "unusual encoding"
        })

let private peers =
    onRealNodes "the nodes of a site close their connections to a revoked peer, and go on without it" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            do! regatta $"""certs create --dir {tls.File ""} --clients root""" |> succeeds
            File.Copy(tls.File "ca.crt", tls.File "both.crt")
            let site = fleet.LeaderSite(3, named "home")
            let files = List.map (issueForNode tls) [ "first"; "second"; "stolen-peer" ]
            let! _ = Task.WhenAll [ for node, nodeFiles in List.zip site files -> node.Start(options nodeFiles) ]
            do! runAll (fun line -> tls.Run(site[0], line)) [ "access grant root * admin"; revoke files[2] ]
            do! fleet.WaitForLog "'stolen-peer' has a revoked key"
            do! eventually "a write succeeds" (fun outcome -> outcome.Code = 0) (fun () -> tls.Run(site[0], "kv put a 1"))
        })

let private servers =
    onRealNodes "a site that starts refuses a server whose key is revoked, and a joined node cannot renew a revoked key" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Leader []
            let stolen = issueForNode tls "stolen-server"
            let! edge = tls.Join(home, "edge")
            do! tls.Run(home, revoke stolen) |> succeeds
            do! until "the site has saved the key" (fun () -> Task.FromResult(File.Exists(Path.Combine(edge.Data, "revoked-keys"))))
            do! edge.Stop()
            do! home.Stop()

            // The thief takes over the address of the leader site.
            let impostor = fleet.LeaderSite(1, options stolen).Head
            do! impostor.Start()
            home.Link.ForwardTo(Some impostor.Ports.Replication)
            edge.Launch()

            for call in [ "Certificate renewal failed"; "(?i)replicat|pull" ] do
                let line = Text.RegularExpressions.Regex $"({call}).*'stolen-server' has a revoked key"
                do! until $"the log has {line}" (fun () -> Task.FromResult(line.IsMatch fleet.Log))

            do! edge.Stop()
            do! home.Start()
            do! tls.Run(home, revoke (joinedFiles edge)) |> succeeds
            let! status = listTables home (joinedFiles edge)
            Expect.notEqual status.StatusCode StatusCode.OK "a call of the revoked node"
            edge.Launch()
            do! fleet.WaitForLog "this node's key was revoked"
            do! edge.Stop()
            let! token = tls.Invite(home, "edge --add")
            do! edge.Start [ "--join"; token ]
            let! status = listTables home (joinedFiles edge)
            Expect.equal status.StatusCode StatusCode.OK "a call with the new key"
        })

let private recoveries =
    onRealNodes "a key stays revoked after a forced promotion, and after a restore at a site with or without rules" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Leader []
            let! standby = fleet.Follower(home, named "standby" @ tls.Options)
            do! waitForOutput "standby" (fun () -> tls.Run(home, "site list"))
            do! standby.Stop()
            let stolen, backups = issue tls "root" [||] day, fleet.Path "backups"
            do! runAll (fun line -> tls.Run(home, line)) [ revoke stolen; $"backup create {backups}" ]
            do! home.Stop()
            do! standby.Start()
            do! tls.Run(standby, "site promote --force --yes") |> succeeds
            let! isAdmitted = admits standby stolen
            Expect.isTrue isAdmitted "the new leader site has missed the revocation"
            home.Launch()
            do! eventually "the new leader site refuses the key" not (fun () -> admits standby stolen)
            do! waitForOutput "revoked key" (fun () -> tls.Run(standby, "access list --credentials"))

            for rules in [ []; [ "access grant root * admin" ] ] do
                let! rebuilt = fleet.Leader tls.Options
                do! runAll (fun line -> tls.Run(rebuilt, line)) (rules @ [ $"backup restore {backups} --replace --yes" ])
                let! isAdmitted = admits rebuilt stolen
                Expect.isFalse isAdmitted $"the key is accepted after %A{rules} and a restore"
        })

let tests = testList "revoked keys" (List.map Tier.medium [ clients; encodings; peers; servers; recoveries ])
