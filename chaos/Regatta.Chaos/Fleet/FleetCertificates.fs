namespace Regatta.Chaos

open System
open System.IO
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Security

/// A CA, and certificates for the nodes and for the clients. No fault of a clock makes them invalid, and no alert calls them expiring.
type FleetCertificates(directory: string, nodes: NodeId list) =
    let file (name: string) = Path.Combine(directory, name)

    let filesOf (name: string) = CertificateFiles(Certificate = file $"{name}.crt", Key = file $"{name}.key", Authorities = file "ca.crt")

    let issueAll () =
        let notBefore, lifetime = DateTimeOffset.UtcNow.AddYears -31, TimeSpan.FromDays(62.0 * 365.0)
        use authority = CertificateAuthority.Create("chaos", notBefore, lifetime)
        File.WriteAllText(file "ca.crt", authority.Certificate)

        let issue (name: string) (hosts: string array) (group: string) =
            let struct (certificate, key) = authority.Issue(name, hosts, notBefore, lifetime, group)
            File.WriteAllText((filesOf name).Certificate, certificate)
            File.WriteAllText((filesOf name).Key, key)

        issue "client" [||] ""

        for node in nodes do
            issue (NodeId.name node) [| Router.hostName node; "127.0.0.1" |] (NodeId.siteName node.Site)

    do issueAll ()

    member _.AuthorityFile = file "ca.crt"
    member _.ClientFiles = filesOf "client"
    member val Client = CertificateStore(filesOf "client", TimeProvider.System, NullLogger.Instance)

    /// The options that turn on TLS at a node.
    member _.Options(node: NodeId) =
        let files = filesOf (NodeId.name node)
        [ "--tls.cert"; files.Certificate; "--tls.key"; files.Key; "--tls.ca"; files.Authorities ]
