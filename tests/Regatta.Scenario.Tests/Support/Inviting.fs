/// A leader site that invites other sites, and ways to use its join tokens.
module Regatta.Scenario.Tests.Inviting

open System
open System.IO
open System.Security.Cryptography
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Protocol
open Regatta.Security
open Regatta.Server.Membership.Joining
open Regatta.Testing
open Regatta.Testing.Sites

let expectFailure (text: string) (running: Task<Outcome>) : Task =
    task {
        let! outcome = running.WaitAsync(testTimeout, clock ())
        Expect.notEqual outcome.Code 0 $"the exit code of a command that should say: {text}"
        Expect.stringContains outcome.Errors text "the error"
    }

let connect (port: int) (files: CertificateFiles) = dial port (Some(CertificateStore(files, TimeProvider.System, NullLogger.Instance)))

/// The status of a request for the list of tables at a node's replication port.
let listTables (node: Node) (files: CertificateFiles) =
    task {
        use channel = connect node.Ports.Replication files
        let client = Replication.Metadata.MetadataClient channel.Current.Invoker
        return! fullStatusOf (client.GetAsync(Replication.MetadataRequest(), withTestTimeout ()).ResponseAsync)
    }

/// The certificate that a node got for its token.
let joinedFiles (node: Node) = (nonNull (JoinCredentialFiles.Find node.Data)).SiteCertificates

/// Starts a node with an empty directory, which must end with this error.
let expectStartFailure (fleet: Fleet) (text: string) (options: string) =
    regatta $"follower --data-dir {fleet.Path(Guid.NewGuid().ToString())} {options}" |> expectFailure text

/// A fleet with TLS and a join CA. Its leader site is called home, and the client root is its administrator.
type SecuredFleet(fleet: Fleet) =
    let file name = Path.Combine(fleet.Path "certs", name)

    member _.File name = file name

    /// Trusts the leader site, and has no certificate.
    member _.AnonymousFiles = CertificateFiles(Authorities = file "ca.crt")

    member _.Options =
        [ for option, name in
              [ "tls.cert", "127.0.0.1.crt"
                "tls.key", "127.0.0.1.key"
                "tls.ca", "ca.crt"
                "tls.join-ca", "join-ca.crt"
                "tls.join-ca-key", "join-ca.key" ] do
              yield! [ $"--{option}"; file name ] ]

    member _.Run(node: Node, line: string) =
        node.Run $"""{line} --cacert {file "both.crt"} --cert {file "root.crt"} --key {file "root.key"}"""

    member this.Bootstrap(size: int, options: string list) =
        task {
            do! regatta $"""certs create --dir {file ""} --nodes 127.0.0.1 --site home --clients root --join-ca""" |> succeeds
            File.WriteAllText(file "both.crt", File.ReadAllText(file "ca.crt") + File.ReadAllText(file "join-ca.crt"))
            let nodes = fleet.Site("leader", size, [ "--site-name"; "home" ] @ this.Options @ options)
            let! _ = Task.WhenAll [ for node in nodes -> node.Start() ]
            return nodes
        }

    /// A leader site of one node, with access rules.
    member this.Leader(options: string list) =
        task {
            let! nodes = this.Bootstrap(1, options)
            do! this.Run(nodes.Head, "access grant root * admin,read,write") |> succeeds
            do! this.Run(nodes.Head, "access grant group:home * follow,forward,promote") |> succeeds
            return nodes.Head
        }

    /// The loosest rules under which a site can be invited.
    member this.AllowEverything(leader: Node) = this.Run(leader, "access grant * * admin,follow,forward,promote") |> succeeds

    member this.Invite(leader: Node, arguments: string) = this.Run(leader, $"site invite {arguments}") |> output

    /// The nodes of a site without any options, not started yet.
    member _.Site(size: int) =
        let nodes = fleet.Site("follower", size, [])
        nodes |> List.iter _.ExpectTls()
        nodes

    member this.Join(leader: Node, arguments: string) =
        task {
            let! token = this.Invite(leader, arguments)
            let node = this.Site(1).Head
            do! node.Start [ "--join"; token ]
            return node
        }

    /// Redeems a token for the key in this file, or for a new key.
    member this.Redeem(leader: Node, token: string, ?keyFile: string) =
        task {
            use key = ECDsa.Create ECCurve.NamedCurves.nistP256
            keyFile |> Option.iter (fun path -> key.ImportFromPem(File.ReadAllText(path).AsSpan()))
            use channel = connect leader.Ports.Replication this.AnonymousFiles
            let publicKey = ByteString.CopyFrom(key.ExportSubjectPublicKeyInfo())
            let request = Replication.RedeemRequest(Secret = JoinTokenText.Parse(token).Secret, PublicKey = publicKey)
            let client = Replication.Invitations.InvitationsClient channel.Current.Invoker
            return! fullStatusOf (client.RedeemAsync(request, withTestTimeout ()).ResponseAsync)
        }
