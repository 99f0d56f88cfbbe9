/// A blocking client of the HTTP API, and the node that its tests share.
module Regatta.EndToEnd.Tests.Http

open System
open System.IO
open System.Net.Http
open System.Text
open System.Text.Json
open System.Text.RegularExpressions
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Protocol.V1
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private timeout = TimeSpan.FromMinutes 2.0
let private client = new HttpClient(new SocketsHttpHandler(UseProxy = false, MaxResponseDrainSize = 0), Timeout = timeout)

/// Options of a node on a busy machine.
let longDeadlineOptions = [ "--api.default-deadline"; "1m" ]

let await (pending: Task<'a>) = pending.WaitAsync(timeout).GetAwaiter().GetResult()
let until description (condition: unit -> bool) = Expect.isTrue (SpinWait.SpinUntil(condition, timeout)) description
let (?) (json: JsonElement) (name: string) = json.GetProperty name

[<NoComparison>]
type Event = { Id: string; Type: string; Data: JsonElement }

/// The body is read on demand: either as a whole, or as events.
type Response(message: HttpResponseMessage) =
    let lines = lazy (new StreamReader(message.Content.ReadAsStream()))
    member _.Status = int message.StatusCode
    member _.Bytes = await (message.Content.ReadAsByteArrayAsync())
    member this.Text = Encoding.UTF8.GetString this.Bytes
    member this.Json = JsonElement.Parse this.Text
    member this.Items = List.ofSeq (this.Json?items.EnumerateArray())
    member this.EventId = string this.Json?event_id
    member this.ETag = this.Header "etag"

    member _.Header(name: string) : string =
        Seq.append message.Headers.NonValidated message.Content.Headers.NonValidated
        |> Seq.filter _.Key.Equals(name, StringComparison.OrdinalIgnoreCase)
        |> Seq.map (fun header -> string header.Value)
        |> String.concat ""

    member _.Next() =
        let fields =
            Seq.initInfinite (fun _ -> nonNull (await (lines.Value.ReadLineAsync())))
            |> Seq.takeWhile ((<>) "")
            |> Seq.map (fun line -> let parts = line.Split(": ", 2) in parts[0], parts[1])
            |> Map

        { Id = defaultArg (fields.TryFind "id") ""
          Type = fields["event"]
          Data = JsonElement.Parse fields["data"] }

    /// The next event that is not about progress.
    member this.NextChange() = Seq.init 12 (fun _ -> this.Next()) |> Seq.find (fun event -> event.Type <> "progress")

    interface IDisposable with
        member _.Dispose() = message.Dispose()

let expectStatus status (response: Response) =
    if response.Status <> status then failtest $"{response.Status} instead of {status}: {response.Text}"

let expectProblem status code (response: Response) =
    expectStatus status response
    Expect.equal (response.Header "content-type") "application/problem+json" "the type"
    Expect.equal (response.Json?status.GetInt32(), string response.Json?code) (status, code) response.Text
    Expect.isMatch (string response.Json?reason) "^[A-Z_]+$" "the reason"

/// Requests about one table. Paths are sent exactly as they are given.
type Table(ports: Ports, name: string, ?headers: (string * string) list) =
    let headers = defaultArg headers []
    member _.Name = name
    member _.Host = $"http://127.0.0.1:{ports.Rest}"
    member _.With(header: string, value: string) = Table(ports, name, (header, value) :: headers)
    member _.Grpc() = new Client(ports.Clients, name)

    member this.Start(verb: string, path: string, body: byte array) =
        task {
            let exact = UriCreationOptions(DangerousDisablePathAndQueryCanonicalization = true)
            use request = new HttpRequestMessage(HttpMethod verb, Uri(this.Host + path, &exact))
            if verb = "PUT" then request.Content <- new ByteArrayContent(body)

            headers
            |> List.iter (fun (header, value) -> Expect.isTrue (request.Headers.TryAddWithoutValidation(header, value)) header)

            let! response = client.SendAsync(request, HttpCompletionOption.ResponseHeadersRead)
            return new Response(response)
        }

    member this.Send(verb, path) = await (this.Start(verb, path, [||]))
    member this.Get(key: string) = this.Send("GET", $"/v1/kv/{name}/{key}")
    member this.Put(key: string, value: byte array) = await (this.Start("PUT", $"/v1/kv/{name}/{key}", value))
    member this.Put(key: string, value: string) = this.Put(key, Encoding.UTF8.GetBytes value)
    member this.Delete(key: string) = this.Send("DELETE", $"/v1/kv/{name}/{key}")
    member this.List(query: string) = this.Send("GET", $"/v1/kv/{name}?{query}")
    member this.Watch(query: string) = this.Send("GET", $"/v1/watch/{name}?{query}")

    /// How many requests of the HTTP API the node has received, for any table.
    member this.RequestCount() =
        Regex.Matches(this.Send("GET", "/metrics").Text, """grpc_server_started.*regatta\.v1\.HTTP.*\} (\d+)""")
        |> Seq.sumBy (fun regexMatch -> int regexMatch.Groups[1].Value)

    /// Starts a GET, and returns once the node's metrics count it. Nobody else may use the node meanwhile.
    member this.StartWaitingGet(afterTable: string) =
        let before = this.RequestCount()
        let pending = this.Start("GET", $"/v1/kv/{name}{afterTable}", [||])
        until "the node has the request" (fun () -> this.RequestCount() > before)
        pending

    member this.Create() =
        use grpc = this.Grpc()
        grpc.Tables.Create(CreateTableRequest(Name = name)) |> ignore

    member this.Recreate() =
        use grpc = this.Grpc()
        grpc.Tables.Delete(DeleteTableRequest(Name = name)) |> ignore
        this.Create()

module Shared =
    let private fleet = lazy (Fleet.Real OwnProcesses)
    let private node = lazy (await (fleet.Value.Leader longDeadlineOptions))

    let lifetime =
        { new IDisposable with
            member _.Dispose() = if fleet.IsValueCreated then (fleet.Value :> IDisposable).Dispose() }

    let newTable () =
        let table = Table(node.Value.Ports, $"t{Guid.NewGuid():N}")
        table.Create()
        table

    /// A test that has the node to itself, with a new table.
    let case name (body: Table -> unit) = testSequencedGroup "http" (testCase name (newTable >> body))
