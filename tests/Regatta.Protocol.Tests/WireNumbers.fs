/// All names, numbers and types of the protocol must match tests/baselines/wire.txt. Numbers below 100 are those of Go Regatta and etcd.
/// Those from 100 on, regatta.v1ext and regatta.peer are ours.
module WireNumbers

open Expecto
open Google.Protobuf.Reflection
open Regatta.Testing

/// Every compiled .proto file.
let files =
    [ for generated in typeof<Regatta.Protocol.V1.PutRequest>.Assembly.GetTypes() |> Array.sortBy _.Name do
          match generated.GetProperty("Descriptor", typeof<FileDescriptor>) with
          | null -> ()
          | property -> unbox<FileDescriptor>(property.GetValue null) ]

let rec private withNested (message: MessageDescriptor) : MessageDescriptor list =
    [
      // A map's entry type is an artefact of the map field, which is checked itself.
      if not (message.GetOptions() <> null && message.GetOptions().MapEntry) then
          yield message

          for nested in message.NestedTypes do
              yield! withNested nested ]

/// Every message type of the files, nested ones too.
let messageTypes (files: FileDescriptor list) =
    [ for file in files do
          for message in file.MessageTypes do
              yield! withNested message ]

let private typeOf (field: FieldDescriptor) =
    match field.FieldType with
    | FieldType.Message -> field.MessageType.FullName
    | FieldType.Enum -> field.EnumType.FullName
    | simple -> (string simple).ToLowerInvariant()

let private describe (field: FieldDescriptor) =
    let kind =
        if field.IsMap then
            let entry = field.MessageType
            $"map<{typeOf (entry.FindFieldByNumber 1)}, {typeOf (entry.FindFieldByNumber 2)}>"
        elif field.IsRepeated then
            $"repeated {typeOf field}"
        elif not (isNull field.RealContainingOneof) then
            $"oneof {field.RealContainingOneof.Name} {typeOf field}"
        elif field.ToProto().Proto3Optional then
            $"optional {typeOf field}"
        else
            typeOf field

    $"{field.FieldNumber} {field.Name} {kind}"

let private compiledMessages files =
    [ for message in messageTypes files -> message.FullName, [ for field in message.Fields.InFieldNumberOrder() -> describe field ] ]

let private compiledEnums files =
    let all =
        [ for file: FileDescriptor in files do
              yield! file.EnumTypes

              for message in messageTypes [ file ] do
                  yield! message.EnumTypes ]

    [ for enum in all -> enum.FullName, [ for value in enum.Values -> $"{value.Number} {value.Name}" ] ]

let private compiledServices files =
    let stream isStream = if isStream then "stream " else ""

    [ for file: FileDescriptor in files do
          for service in file.Services do
              service.FullName,
              [ for m in service.Methods ->
                    $"{m.Name}({stream m.IsClientStreaming}{m.InputType.FullName}) -> {stream m.IsServerStreaming}{m.OutputType.FullName}" ] ]

let tests =
    test "files, messages, enums and services match the baseline" {
        Baseline.check
            "wire"
            [ for file in files do
                  $"{file.Package}: file {file.Name}"

              for name, members in compiledMessages files @ compiledEnums files @ compiledServices files do
                  for line in members do
                      $"{name}: {line}" ]
    }
