module Regatta.Server.Tests.TableNameTests

open Expecto
open FsCheck.FSharp
open Regatta.Server
open Regatta.Testing

let private isValid (name: string) = isNull (TableName.Validate name)

let tests =
    testList
        "table names"
        [ test "valid names are accepted" {
              for name in [ "a"; "0"; "default"; "A.b_c-9"; System.String('x', 128) ] do
                  Expect.isTrue (isValid name) name
          }

          test "invalid names are refused" {
              for name in [ ""; ".a"; "_a"; "-a"; "a b"; "a/b"; "a\\b"; "a\n"; "\u00e4"; "\U0001F600"; System.String('x', 129) ] do
                  Expect.isFalse (isValid name) name
          }

          Property.test
              "errors have only printable characters, whatever the name"
              1000
              (Gen.listOf (Gen.choose (0, 0xffff)) |> Gen.map (fun codes -> System.String.Join("", codes |> List.map char)))
              (fun _ -> Seq.empty)
              (fun name ->
                  match TableName.Validate name with
                  | null -> ()
                  | problem -> Expect.all problem (fun letter -> letter >= ' ' && letter <= '~') "printable") ]
