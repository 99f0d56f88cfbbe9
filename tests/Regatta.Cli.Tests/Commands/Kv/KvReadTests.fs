module KvReadTests

open System
open Expecto
open Google.Protobuf
open Regatta.Cli.Running
open FakeSite
open CommandOutput

let private get =
    testList
        "kv get"
        [ taskCase "prints the exact bytes of the value and a line feed" (fun () ->
              task {
                  use! site = withKeys ()
                  let! result = Run.at site [ "kv"; "get"; "b" ]
                  Expect.equal (result.Code, result.Bytes) (ExitCode.Ok, [| 0xFFuy; 0uy; 10uy |]) "bytes"
              })

          taskCase "--raw prints the bytes of the value and nothing else, and refuses any other output" (fun () ->
              task {
                  use! site = withKeys ()
                  let! result = Run.at site [ "kv"; "get"; "b"; "--raw" ]
                  Expect.equal (result.Code, result.Bytes) (ExitCode.Ok, [| 0xFFuy; 0uy |]) "bytes"
                  let! missing = Run.at site [ "kv"; "get"; "nope"; "--raw" ]
                  Expect.equal (missing.Code, missing.Bytes) (ExitCode.NotFound, [||]) "a missing key"

                  for arguments in [ "--all"; "a z"; "b -o json"; "b --keys-only"; "b --count-only"; "b --show-ttl" ] do
                      let! refused = Run.at site [ "kv"; "get"; "--raw"; yield! arguments.Split ' ' ]
                      Expect.equal (refused.Code, refused.Bytes) (ExitCode.Usage, [||]) arguments
                      Expect.stringContains refused.Errors "--raw writes only the value of one key" arguments
              })

          taskCase "repeats a count that timed out, unless one key times out too, or the user has set the timeout" (fun () ->
              task {
                  for failures, extraArgs, expected in [ 1, [], (true, 3); 2, [], (false, 2); 1, [ "--timeout"; "1m" ], (false, 1) ] do
                      use! site = withKeys ()
                      let late = Grpc.Core.RpcException(Grpc.Core.Status(Grpc.Core.StatusCode.DeadlineExceeded, "late"))
                      let ranges () = site.State.Calls |> Seq.filter ((=) "Range") |> Seq.length
                      site.State.Fault <- fun _ _ -> if ranges () <= failures then raise late else Threading.Tasks.Task.CompletedTask

                      let setup =
                          { Run.defaultSetup with
                              Environment = [ "REGATTA_ENDPOINTS", site.Endpoint; "REGATTA_TIMEOUT", "" ] }

                      let! result = Run.withSetup setup ([ "kv"; "get"; "--all"; "--count-only" ] @ extraArgs)
                      Expect.equal (result.Code = ExitCode.Ok, ranges ()) expected $"success and calls after {failures} failures"
              })

          taskCase "sends the bound on staleness, and prints the answer's site and staleness" (fun () ->
              task {
                  use! site = withKeys ()
                  site.State.Trailers <- [ "regatta-staleness-ms", "84"; "regatta-site", "far%20away" ]
                  let! json = Run.at site [ "kv"; "get"; "nope"; "--count-only"; "--max-staleness"; "1.5s"; "-o"; "json" ]
                  expectOutput "{\"revision\":4,\"count\":0,\"more\":false,\"staleness_ms\":84,\"site\":\"far away\"}\n" json
                  Expect.equal site.State.MaxStalenessMs 1500UL "the bound"
                  site.State.Trailers <- [ "regatta-site", "home" ]
                  let! json = Run.at site [ "kv"; "get"; "nope"; "--count-only"; "-o"; "json" ]
                  expectOutput "{\"revision\":4,\"count\":0,\"more\":false,\"site\":\"home\"}\n" json
                  Expect.equal site.State.MaxStalenessMs 0UL "none was asked for"

                  for wrong in [ "soon"; "0s"; "366d" ] do
                      let! refused = Run.at site [ "kv"; "get"; "b"; "--max-staleness"; wrong ]
                      Expect.equal refused.Code ExitCode.Usage wrong
                      Expect.stringContains refused.Errors $"--max-staleness: \"{wrong}\" is not a duration from 1ms to 365d" wrong
              })

          taskCase "escapes control characters in values on a terminal" (fun () ->
              task {
                  use! site = withKeys ()
                  site.State.Put(ByteString.CopyFromUtf8 "evil", ByteString.CopyFromUtf8 "\u001b[2J\tback\\slash\nline") |> ignore

                  let setup =
                      { Run.defaultSetup with
                          Environment = [ "REGATTA_ENDPOINTS", site.Endpoint ]
                          Terminal = true }

                  for options in [ []; [ "--raw" ] ] do
                      let! result = Run.withSetup setup ([ "kv"; "get"; "evil" ] @ options)
                      expectOutput "\\x1b[2J\tback\\slash\nline\n" result
              })

          taskCase "of a missing key is exit code 3, with nothing on standard output" (fun () ->
              task {
                  use! site = withKeys ()

                  for format in [ []; [ "-o"; "table" ]; [ "--keys-only" ] ] do
                      let! result = Run.at site ([ "kv"; "get"; "nope" ] @ format)
                      Expect.equal result.Code ExitCode.NotFound "exit code"
                      Expect.equal result.Errors "regatta: nope is not in table default\n" "error"

                  for key, hint in [ "lib/", "to list a folder"; "/lib/x", "a leading slash" ] do
                      let! result = Run.at site [ "kv"; "get"; key ]
                      Expect.stringContains result.Errors hint key

                  let! range = Run.at site [ "kv"; "get"; "x"; "y" ]

                  Expect.equal
                      (range.Code, range.Errors)
                      (ExitCode.NotFound, "regatta: table default has no key in this range\n")
                      "a range"
              })

          taskCase "prints one pair in every format" (fun () ->
              task {
                  use! site = withKeys ()
                  let! table = Run.at site [ "kv"; "get"; "b"; "-o"; "table" ]

                  expectOutput
                      (lines [ "KEY   CREATED   MODIFIED   VERSION   VALUE"; "b     2         2          1         \\xff\\x00" ])
                      table

                  let! json = Run.at site [ "kv"; "get"; "b"; "-o"; "json" ]

                  expectOutput
                      (lines
                          [ "{\"revision\":4,\"kvs\":[{\"key\":\"b\",\"value_b64\":\"/wA=\",\"create_revision\":2,\"mod_revision\":2,\"version\":1}],\"count\":1,\"more\":false}" ])
                      json

                  let! jsonl = Run.at site [ "kv"; "get"; "b"; "-o"; "jsonl" ]

                  expectOutput
                      (lines [ "{\"key\":\"b\",\"value_b64\":\"/wA=\",\"create_revision\":2,\"mod_revision\":2,\"version\":1}" ])
                      jsonl

                  let! keys = Run.at site [ "kv"; "get"; "b"; "--keys-only" ]
                  expectOutput "b\n" keys
                  let! count = Run.at site [ "kv"; "get"; "b"; "--count-only" ]
                  expectOutput "1\n" count
                  let! none = Run.at site [ "kv"; "get"; "nope"; "--count-only" ]
                  expectOutput "0\n" none
              }) ]

let private range =
    testList
        "kv get of a range"
        [ taskCase "prints all pages in every format" (fun () ->
              task {
                  use! site = withKeys ()
                  let! simple = Run.at site [ "kv"; "get"; "--all" ]
                  let v = String('v', 100)
                  expectOutput (lines [ "a\t1"; "b\t\\xff\\x00"; "lib/x\ttwo\\nlines \"quoted\""; $"\\xfe\t{v}" ]) simple
                  let! table = Run.at site [ "kv"; "get"; "--all"; "-o"; "table" ]

                  expectOutput
                      (lines
                          [ "KEY     CREATED   MODIFIED   VERSION   VALUE"
                            "a       1         1          1         1"
                            "b       2         2          1         \\xff\\x00"
                            "lib/x   3         3          1         two\\nlines \"quoted\""
                            $"\\xfe    4         4          1         {String('v', 57)}..." ])
                      table

                  let! json = Run.at site [ "kv"; "get"; "--all"; "-o"; "json"; "--keys-only"; "--limit"; "3" ]

                  expectOutput
                      (lines
                          [ "{\"revision\":4,\"kvs\":["
                            + "{\"key\":\"a\",\"create_revision\":1,\"mod_revision\":1,\"version\":1},"
                            + "{\"key\":\"b\",\"create_revision\":2,\"mod_revision\":2,\"version\":1},"
                            + "{\"key\":\"lib/x\",\"create_revision\":3,\"mod_revision\":3,\"version\":1}],\"count\":3,\"more\":true}" ])
                      json

                  let! jsonl = Run.at site [ "kv"; "get"; "--prefix"; "\\xfe"; "--escaped"; "-o"; "jsonl" ]

                  expectOutput
                      (lines [ $"{{\"key_b64\":\"/g==\",\"value\":\"{v}\",\"create_revision\":4,\"mod_revision\":4,\"version\":1}}" ])
                      jsonl
              })

          taskCase "selects by prefix, by bounds, or from a key on" (fun () ->
              task {
                  use! site = withKeys ()

                  for arguments, expected in
                      [ [ "--prefix"; "lib" ], [ "lib/x" ]
                        [ "b"; "c" ], [ "b" ]
                        [ "--from"; "b" ], [ "b"; "lib/x"; "\\xfe" ]
                        [ "--all" ], [ "a"; "b"; "lib/x"; "\\xfe" ] ] do
                      let! result = Run.at site ([ "kv"; "get"; "--keys-only" ] @ arguments)
                      expectOutput (String.concat "" [ for key in expected -> key + "\n" ]) result
              })

          taskCase "prints an empty range as an empty one" (fun () ->
              task {
                  use! site = withKeys ()
                  let! json = Run.at site [ "kv"; "get"; "x"; "y"; "-o"; "json" ]
                  Expect.equal json.Output "{\"revision\":4,\"kvs\":[],\"count\":0,\"more\":false}\n" "JSON"
                  let! table = Run.at site [ "kv"; "get"; "x"; "y"; "-o"; "table" ]
                  Expect.equal (table.Code, table.Output) (ExitCode.NotFound, "KEY   CREATED   MODIFIED   VERSION   VALUE\n") "a table"
              })

          taskCase "counts without reading" (fun () ->
              task {
                  use! site = withKeys ()
                  let! simple = Run.at site [ "kv"; "get"; "--all"; "--count-only" ]
                  expectOutput "4\n" simple
                  let! json = Run.at site [ "kv"; "get"; "--all"; "--count-only"; "-o"; "json" ]
                  expectOutput "{\"revision\":4,\"count\":4,\"more\":false}\n" json
                  let! jsonl = Run.at site [ "kv"; "get"; "--all"; "--count-only"; "-o"; "jsonl" ]
                  expectOutput "{\"count\":4}\n" jsonl
              })

          taskCase "repeats the heading of a table after a thousand rows, and buffers no more than that" (fun () ->
              task {
                  use! site = start ()

                  for i in 1..1001 do
                      site.State.Put(ByteString.CopyFromUtf8 $"k%04d{i}", ByteString.CopyFromUtf8 "v") |> ignore

                  let! result = Run.at site [ "kv"; "get"; "--all"; "-o"; "table" ]
                  let headings = result.Output.Split '\n' |> Array.filter (fun line -> line.StartsWith "KEY") |> Array.length
                  Expect.equal (headings, result.Output.Split('\n').Length) (2, 1004) "headings, lines"
              }) ]

let all = testList "commands" [ get; range ]
