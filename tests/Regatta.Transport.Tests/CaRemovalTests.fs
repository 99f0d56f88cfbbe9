/// Which open TLS connections a server closes when a CA is removed from its CA file.
module Regatta.Transport.Tests.CaRemovalTests

open System.Net
open System.Net.Security
open System.Net.Sockets
open System.Threading.Tasks
open Expecto
open Regatta.Security
open Regatta.Testing.TaskFixtures
open Regatta.Transport.Tests.PeerTlsTests

/// The server's end of a connection that has finished its handshake. The server calls `close` when it no longer trusts the connection.
let private accept (server: CertificateStore) (client: CertificateStore) (close: unit -> unit) =
    task {
        use listener = new TcpListener(IPAddress.Loopback, 0)
        listener.Start()
        use dialer = new TcpClient()
        do! dialer.ConnectAsync(listener.LocalEndpoint :?> IPEndPoint)
        let! accepted = listener.AcceptTcpClientAsync()
        let serverEnd = new SslStream(accepted.GetStream())
        use clientEnd = new SslStream(dialer.GetStream())

        do!
            Task.WhenAll(
                serverEnd.AuthenticateAsServerAsync(server.Current.ForServer(false, ignore, close)),
                clientEnd.AuthenticateAsClientAsync(client.Current.ForClient "node")
            )

        return serverEnd
    }

let private closesWithServerCa (client: string) (certificate: string option) =
    taskCase $"the connection of {client} outlives the server's old certificate, and is closed once that certificate's CA is removed"
    <| fun () ->
        withCertificates (fun issued ->
            task {
                issued.Trust("server", [ "ours"; "another" ])
                issued.Trust("both", [ "ours"; "another" ])
                issued.Issue("ours", "node", [ "node" ])
                issued.Issue("another", "client", [])
                let server = issued.Store(Some "node", "server")
                let closed = ResizeArray()

                let checkConnections () =
                    server.Reload()
                    server.CloseUntrusted()
                    server.CloseUntrusted()

                use! _old = accept server (issued.Store(certificate, "both")) (fun () -> closed.Add "old")
                issued.Issue("another", "node", [ "node" ])
                checkConnections ()
                Expect.isEmpty closed "the connections closed while both CAs are trusted"

                use! _new = accept server (issued.Store(certificate, "both")) (fun () -> closed.Add "new")
                issued.Trust("server", [ "another" ])
                checkConnections ()
                Expect.sequenceEqual closed [ "old" ] "the connections closed after the removal"
            })

let tests =
    testList
        "removing a CA"
        [ closesWithServerCa "a client without a certificate" None
          closesWithServerCa "a client of the new CA" (Some "client") ]
