/// Makes requests for any method from its descriptor, as an attacker would who knows the catalogue.
module Regatta.Scenario.Tests.HostileCalls

open System
open System.Collections
open System.Runtime.CompilerServices
open System.Text
open System.Text.Json.Nodes
open System.Threading
open Google.Protobuf
open Google.Protobuf.Reflection
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing.Sites

let private declared =
    [ for kind in typeof<V1.RangeRequest>.Assembly.GetTypes() do
          for property in kind.GetProperties() do
              if property.PropertyType = typeof<ServiceDescriptor> then
                  yield! (unbox<ServiceDescriptor>(property.GetValue null)).Methods ]

/// Describes a dry run, which is in no .proto file, as a renamed copy of its real method.
let private describeDryRun (service: string) (name: string) =
    let real = declared |> List.find (fun method -> method.FullName + "DryRun" = $"{service}.{name}")
    let dependencies = Array.distinct [| real.InputType.File; real.OutputType.File |]
    let file = FileDescriptorProto(Name = $"{name}.proto", Package = real.File.Package, Syntax = "proto3")
    file.Dependency.AddRange(Array.map (fun (dependency: FileDescriptor) -> dependency.Name) dependencies)
    file.Service.Add(ServiceDescriptorProto(Name = real.Service.Name))
    file.Service[0].Method.Add(MethodDescriptorProto(real.ToProto(), Name = name))
    FileDescriptor.FromGeneratedCode(file.ToByteArray(), dependencies, GeneratedClrTypeInfo(null, null, null)).Services[0].Methods[0]

type private DryRunCollector(found: ResizeArray<MethodDescriptor>) =
    inherit ServiceBinderBase()

    override _.AddMethod<'a, 'b when 'a: not struct and 'a: not null and 'b: not struct and 'b: not null>
        (method: Method<'a, 'b>, _: UnaryServerMethod<'a, 'b> | null)
        : unit =
        found.Add(describeDryRun method.ServiceName method.Name)

/// The dry runs that a node binds. Their handlers are never called, so the services need no state.
let private dryRuns =
    let found = ResizeArray()
    let blank () : 'service = unbox (RuntimeHelpers.GetUninitializedObject typeof<'service>)
    let options: Regatta.Server.Options.ServerOptions = blank ()
    (nonNull (options.GetType().GetProperty(nameof options.TablesEnabled))).SetValue(options, true)

    let features =
        [ for service in typeof<Regatta.Api.V1.IFeatureService>.Assembly.GetTypes() do
              if service.IsClass && service.IsAssignableTo typeof<Regatta.Api.V1.IFeatureService> then
                  RuntimeHelpers.GetUninitializedObject service :?> Regatta.Api.V1.IFeatureService ]

    Regatta.Api.V1.DryRunMethods(blank (), blank (), blank (), blank (), features, options).BindAll(DryRunCollector found)
    List.ofSeq found

/// The methods of all .proto files, and their dry runs.
let methods = declared @ dryRuns

/// Bytes as text in which they can be searched for.
let toLatin1 (data: ByteString) = Encoding.Latin1.GetString(data.ToByteArray())

/// A message whose fields have the given values, at any depth. Of a oneof it has `choice`, or else the first field.
let rec buildMessage
    (values: FieldDescriptor -> string option)
    depth
    (choice: FieldDescriptor option)
    (kind: MessageDescriptor)
    : IMessage =
    let message = kind.Parser.ParseFrom ByteString.Empty

    for field in kind.Fields.InDeclarationOrder() do
        let value =
            match field.FieldType, values field with
            | _ when not (isNull field.RealContainingOneof) && field <> defaultArg choice field.RealContainingOneof.Fields[0] -> None
            | FieldType.Message, _ when depth > 0 && not field.IsMap -> Some(box (buildMessage values (depth - 1) None field.MessageType))
            | FieldType.String, Some text -> Some(box text)
            | FieldType.Bytes, Some text -> Some(box (ByteString.CopyFrom(text, Encoding.Latin1)))
            | FieldType.UInt64, Some text -> Some(box (uint64 text))
            | FieldType.UInt32, Some text -> Some(box (uint32 text))
            | FieldType.Int64, Some text -> Some(box (int64 text))
            | FieldType.Bool, Some text -> Some(box (Boolean.Parse text))
            | _ -> None

        match value with
        | Some fieldValue when field.IsRepeated -> (unbox<IList>(field.Accessor.GetValue message)).Add fieldValue |> ignore
        | Some fieldValue -> field.Accessor.SetValue(message, fieldValue)
        | None -> ()

    message

/// Requests with and without `for_promotion`, and for each alternative of a method that is not a stream.
let requestsOf (values: Map<string, string>) (method: MethodDescriptor) =
    // A put cannot have both a lease and a TTL.
    let values = if method.Name = "Put" then values.Remove "lease" else values
    // In other messages, this field is a count.
    let values = if method.Name = "Freeze" then values.Add("tables", values["table"]) else values

    let choices =
        [ for oneof in method.InputType.Oneofs do
              if not (oneof.IsSynthetic || method.IsClientStreaming) then yield! oneof.Fields ]

    List.distinct
        [ for choice in None :: List.map Some choices do
              // A revert names a key or a prefix.
              let isOfPrefix = choice |> Option.exists (fun field -> field.Name = "of_prefix")
              let values = if isOfPrefix then values.Remove("key").Add("prefix", "k").Add("revision", "1") else values

              for variant in [ values; values.Add("for_promotion", "true") ] do
                  buildMessage (fun field -> variant.TryFind field.Name) 3 choice method.InputType ]

/// The routes of an OpenAPI document: a name, the verb, and a target in the table `default`.
let routesOf (document: string) =
    let fieldsOf (parent: JsonNode | null) = [ for KeyValue(name, child) in (nonNull parent).AsObject() -> name, child ]

    [ for path, operations in fieldsOf ((nonNull (JsonNode.Parse document))["paths"]) do
          let query =
              if path.Contains "acknowledge" then "?revision=1&application=a"
              elif not (path.Contains "{key}") then "?prefix=k"
              else ""

          for verb, _ in fieldsOf operations do
              $"{verb} {path}", verb.ToUpperInvariant(), path.Replace("{table}", "default").Replace("{key}", "key") + query ]

let private firstReply (replies: IAsyncStreamReader<byte array>) =
    task {
        try
            let! hasReply = replies.MoveNext CancellationToken.None
            return StatusCode.OK, (if hasReply then Encoding.Latin1.GetString replies.Current else "")
        with :? RpcException as e ->
            return e.StatusCode, e.Status.Detail
    }

/// The status, and the first reply or the error.
let callWithin (limit: TimeSpan) (port: CallInvoker) (headers: Metadata) (method: MethodDescriptor) (request: IMessage) =
    task {
        let raw = Marshallers.Create<byte array>(id, id)
        let sent = Marshallers.Create<IMessage>((fun (message: IMessage) -> message.ToByteArray()), fun _ -> request)
        let called = Method<IMessage, byte array>(MethodType.DuplexStreaming, method.Service.FullName, method.Name, sent, raw)
        let options = CallOptions(headers, deadlineIn limit)

        if method.IsClientStreaming then
            use running = port.AsyncDuplexStreamingCall(called, null, options)

            try
                do! running.RequestStream.WriteAsync request
                if not method.IsServerStreaming then do! running.RequestStream.CompleteAsync()
            with :? RpcException ->
                // The node has not waited for the request. The next read has its status.
                ()

            return! firstReply running.ResponseStream
        else
            use running = port.AsyncServerStreamingCall(called, null, options, request)
            return! firstReply running.ResponseStream
    }

let call port headers method request = callWithin testTimeout port headers method request
