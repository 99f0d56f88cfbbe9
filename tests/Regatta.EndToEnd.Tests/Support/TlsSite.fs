namespace Regatta.EndToEnd.Tests

open Regatta.Testing.Sites
open Regatta.EndToEnd.Tests.Http

/// The leader site `eu`, with one node, TLS and access rules. Its commands run as an administrator, and block.
type TlsSite(fleet: Fleet, options: string list) =
    let certs = fleet.Path "certs"
    let authority = $"{certs}/ca.crt"
    do await (output (regatta $"certs create --dir {certs} --site eu --nodes 127.0.0.1 --clients root")) |> ignore
    let tls = [ "--tls.ca"; authority; "--tls.cert"; $"{certs}/127.0.0.1.crt"; "--tls.key"; $"{certs}/127.0.0.1.key" ]
    let node = await (fleet.Leader(named "eu" @ tls @ options))
    let run (line: string) = node.Run $"{line} --cacert {authority} --cert {certs}/root.crt --key {certs}/root.key"
    do await (output (run "access grant root * admin")) |> ignore

    member _.Node = node

    /// The path of the CA's certificate.
    member _.Authority = authority

    member _.Output(line: string) = await (output (run line))
    member site.Run(line: string) = site.Output line |> ignore
    member _.WaitFor(text: string, line: string) = await (untilPrints text (fun () -> run line))
