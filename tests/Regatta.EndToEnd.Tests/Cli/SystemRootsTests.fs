/// When the command loads the operating system's trusted CAs.
module Regatta.EndToEnd.Tests.SystemRootsTests

open System.IO
open System.Text.RegularExpressions
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let tests =
    onProcesses "with --cacert, only child processes and connections to other servers use the system's roots" (fun fleet ->
        task {
            Needs.linux "/proc"
            let certificates = fleet.Certificates "certs"
            certificates.CreateAuthority "ca"
            certificates.Issue("ca", "node", [ "127.0.0.1" ])
            let files = certificates.Files(Some "node", "ca")
            let tls = [ "--tls.cert"; files.Certificate; "--tls.key"; files.Key; "--tls.ca"; files.Authorities ]
            let node = fleet.LeaderSite(1, "--tls.client-auth=false" :: tls).Head
            do! node.Start()

            // So large that the kernel's count of the bytes that a process has read shows whether it has read this file.
            let roots = fleet.Path "roots.pem"
            File.WriteAllText(roots, String.replicate 100_000 (String.replicate 99 "#" + "\n") + File.ReadAllText files.Authorities)
            let environment = [ $"SSL_CERT_FILE={roots}"; $"REGATTA_ENDPOINTS=https://{node.Endpoint}" ]
            let run arguments = Machine.runOrFail "env" (environment @ Build.regatta :: arguments)
            let cacert = [ "--cacert"; files.Authorities ]

            let readsRoots options =
                let printed = run ([ "lock"; "one" ] @ options @ [ "--"; "sh"; "-c"; "echo $SSL_CERT_FILE; cat /proc/$PPID/io" ])
                Expect.stringContains printed roots "the child's variable"
                int64 (Regex.Match(printed, @"rchar: (\d+)").Groups[1].Value) > FileInfo(roots).Length

            Expect.equal (readsRoots [], readsRoots cacert) (true, false) "whether the roots are read without and with --cacert"
            run ([ "migrate"; "start"; "copy"; "--once"; "--from"; $"https://127.0.0.1:{node.Ports.Etcd}" ] @ cacert) |> ignore
        })
