namespace Regatta.Toxiproxy.Server

open System.Net.Sockets
open System.Threading.Tasks

/// An open connection: a client, its server, and the links between them. If one link ends, so does the other: there are no half-closed
/// connections, as in the original.
[<Sealed>]
type internal Connection(chain: ToxicChain, client: Socket, server: Socket) =
    let clientPeer = Peer client
    let serverPeer = Peer server
    let up, down = chain.Open(clientPeer, serverPeer)

    let runAsync (link: Link) =
        task {
            link.Start()
            do! link.WaitForCloseAsync()
            chain.RemoveLink link
            do! link.WaitForStagesAsync()
        }

    /// Forwards data until the connection ends.
    member _.RunAsync() : Task = Task.WhenAll [| runAsync up; runAsync down |]

    /// Closes both sides; data in flight is lost.
    member _.Abort() =
        up.Abort()
        down.Abort()
