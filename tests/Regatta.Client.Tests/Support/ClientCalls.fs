/// Calls of the client library, and their errors.
module ClientCalls

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Regatta.Client
open Regatta.Protocol.V1

let private endpointOf (text: string) =
    let mutable endpoint = null
    let mutable error = null
    if Endpoint.TryParse(text, &endpoint, &error) then nonNull endpoint else failtestf "%s is no endpoint" text

let connectWithSession (session: Session | null) (timeout: TimeSpan) (endpoints: string list) =
    new RegattaClient(
        ClientOptions(
            Endpoints = [| for text in endpoints -> endpointOf text |],
            Timeout = timeout,
            // On a busy machine a connection may take long. It is limited by its share of the timeout.
            ConnectTimeout = TimeSpan.FromHours 1.0,
            Session = session
        )
    )

let connect = connectWithSession null

let longTimeout = TimeSpan.FromSeconds 30.0
let shortTimeout = TimeSpan.FromMilliseconds 300.0
let table = ByteString.CopyFromUtf8 "default"
let bytes (text: string) = ByteString.CopyFromUtf8 text
let get key = RangeRequest(Table = table, Key = bytes key)
let put key value = PutRequest(Table = table, Key = bytes key, Value = bytes value)
let noCancellation = CancellationToken.None

let catchFailure (call: Task<'a>) =
    task {
        try
            let! _ = call
            return failtest "the call succeeded"
        with :? RegattaException as e ->
            return e
    }
