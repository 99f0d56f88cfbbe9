namespace Regatta.Testing.Sites

open System
open System.IO
open System.Net.Http
open System.Threading
open System.Threading.Tasks
open Regatta.Client
open Regatta.Protocol.Channels
open Regatta.Security
open Regatta.Tables.Hosting
open Regatta.Testing

/// A port that leads to another one, and that a test can cut.
[<AbstractClass>]
type Link() =
    abstract Address: string
    /// For new connections.
    abstract ForwardTo: port: int option -> unit
    /// In each direction.
    abstract Delay: TimeSpan -> unit
    abstract ResetConnections: unit -> unit
    /// To count or limit bytes. Only a real link has one.
    abstract Relay: Relay

    /// Refuses connections until ForwardTo is called.
    member link.Close() =
        link.ForwardTo None
        link.ResetConnections()

/// The machine of one node.
type internal IMachine =
    abstract Data: string
    /// Lets the node create a leader site without access rules, if its directory is empty.
    abstract PrepareFirstStart: options: string list -> unit
    /// Runs `regatta leader` or `regatta follower` with these options until it is interrupted. Returns the exit code.
    abstract Run: options: string list * clockSkew: TimeSpan * log: TextWriter * CancellationToken -> Task<int>
    /// Returns a function that puts the copy back.
    abstract CopyDisk: isImage: bool -> (unit -> unit)
    abstract Recover: unit -> Task
    /// For the faults that only the simulator can inject.
    abstract Simulated: Regatta.Testing.Simulation.Node
    /// Only the Raft groups of a node. `own` gets what must be disposed after them.
    abstract OpenGroups: GroupHostOptions * own: (IDisposable -> unit) -> Task<IGroupHost>

/// Everything that differs between real sites and simulated ones. In both, all ports are on 127.0.0.1.
type internal IBackend =
    abstract Clock: TimeProvider
    abstract Run: arguments: string list * output: Stream * errors: TextWriter * CancellationToken -> Task<int>
    abstract Dial: port: int * CertificateStore option -> ChannelSet
    abstract Connect: ClientOptions -> RegattaClient
    abstract Send: HttpRequestMessage * CancellationToken -> Task<HttpResponseMessage>
    /// Starts to record the log of the nodes that start from now on, possibly also those of other tests.
    abstract RecordLog: TextWriter -> IDisposable
    abstract TakePorts: unit -> Ports
    /// `own` gets what must be disposed after the test.
    abstract NewLink: own: (IAsyncDisposable -> unit) -> Link
    abstract NewSite: command: string * size: int * directory: string -> IMachine list
