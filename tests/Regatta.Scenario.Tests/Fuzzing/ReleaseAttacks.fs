/// Attacks of a table's owner on what evaluates plans, schemas and values.
module Regatta.Scenario.Tests.Fuzzing.ReleaseAttacks

open System
open Google.Protobuf
open Google.Protobuf.Reflection
open Regatta.Scenario.Tests.Fuzzing.Draw
open Regatta.Scenario.Tests.Fuzzing.Fields
open Regatta.Scenario.Tests.Fuzzing.Requests
open Regatta.Protocol
open Regatta.Protocol.V1Ext
open Regatta.Testing.Sites

let private table = "staged"

let private call (service: ServiceDescriptor) (method: string) (message: byte array) =
    grpc "planner" Clients (service.FindMethodByName method) [] (frame 0uy message)

let private step method (request: IMessage) = call Releases.Descriptor method (request.ToByteArray())

let private put (key: int) (value: string) =
    call V1.KV.Descriptor "Put" (V1.PutRequest(Table = bytes $"{table}@draft", Key = bytes $"k{key}", Value = bytes value).ToByteArray())

let private init (fields: Field list) repetition =
    let field (name: string) = known (InitReleasesRequest.Descriptor.FindFieldByName name)
    call Releases.Descriptor "Init" (toProtobuf repetition [ field "table" (Bytes(utf8 table)); field "plan" (Message fields) ])

let private planField (name: string) = known (ReleasePlan.Descriptor.FindFieldByName name)

let private rings =
    let text (name: string) value = known (RingPlan.Descriptor.FindFieldByName name) (Bytes(utf8 value))

    [ planField "rings" (Message [ text "name" "first"; text "sites" "home" ])
      planField "rings" (Message [ text "name" "rest" ]) ]

/// Installs a schema, writes values to the draft, and has them checked.
let schema (draw: Random) =
    let kind = draw.Of Documents.types
    let keywords, text = Documents.schema draw kind
    let guards = ReleaseGuards()
    guards.Schemas.Add(ValueSchema(Prefix = bytes "k", Schema = text))

    let requests =
        lazy
            [ init (planField "guards" (Bytes(guards.ToByteArray())) :: rings) 0
              for key in 1..5 do
                  put key (Documents.value draw (draw.UpTo 1_500_000) kind)
              step "Diff" (ReleaseDiffRequest(Table = table)) ]

    { Name = $"""planner at Clients: schema ({kind}: {String.concat ", " keywords})"""
      Requests = fun _ -> requests.Value }

/// Installs a mutated plan, and starts a release with it.
let plan (knowledge: Messages.Knowledge) (draw: Random) =
    let kind = ReleasePlan.Descriptor

    let others =
        Messages.plausible draw knowledge 3 kind |> List.filter (fun field -> field.Tag <> rings.Head.Tag && draw.Percent 40)

    let mutation, fields = Mutations.mutate draw knowledge kind (rings @ others)

    let release =
        [ put 1 (string (draw.Next()))
          step "Start" (StartReleaseRequest(Table = table, OverrideGuards = true, Insist = true))
          step "Status" (ReleaseStatusRequest(Table = table))
          step "Abort" (ReleaseStepRequest(Table = table)) ]

    { Name = $"planner at Clients: plan ({mutation})"
      Requests = fun repetition -> init rings 0 :: init fields repetition :: release }
