module BulkTests

open System
open System.Collections.Generic
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open FsCheck.FSharp
open Google.Protobuf
open Grpc.Core
open Regatta.Cli.Running
open Regatta.Testing
open FakeSite

let private withTempDirectory (body: string -> Task<unit>) =
    task {
        let directory = Directory.CreateTempSubdirectory "regatta-cli-"

        try
            do! body directory.FullName
        finally
            directory.Delete true
    }

let private record key value = $"{{\"key\":\"{key}\",\"value\":\"{value}\"}}"

let private contents (site: Site) = [ for pair in site.State.Keys -> pair.Key, pair.Value.Value.ToByteArray() ]

let private roundTrip =
    taskCase "dump, load and dump again give the same pairs and the same file, for any bytes" (fun () ->
        task {
            do!
                withTempDirectory (fun directory ->
                    task {
                        let random =
                            Gen.sampleWithSeed
                                (FsCheck.Rnd(uint64 Seed.current))
                                20
                                (Scale.pick 300 3000)
                                (Gen.zip Bytes.trickyBytes Bytes.trickyBytes)

                        use! first = start ()
                        use! second = start ()

                        for key, value in random do
                            if key.Length > 0 then first.State.Put(ByteString.CopyFrom key, ByteString.CopyFrom value) |> ignore

                        let file = Path.Combine(directory, "dump.jsonl")
                        let again = Path.Combine(directory, "again.jsonl")
                        let! dumped = Run.at first [ "export"; file ]
                        let count = first.State.Keys.Count
                        Expect.equal (dumped.Code, dumped.Output) (ExitCode.Ok, "") dumped.Errors

                        Expect.equal
                            dumped.Errors
                            $"exported {count} records of table default at revision {first.State.Header.Revision}\n"
                            "what it says"

                        let! loaded = Run.at second [ "import"; file ]

                        Expect.equal
                            (loaded.Code, loaded.Output)
                            (ExitCode.Ok, $"written {count}\nfailed 0\n")
                            $"{loaded.Errors}, seed {Seed.current}"

                        Expect.equal (contents second) (contents first) $"the pairs, seed {Seed.current}"
                        let! _ = Run.at second [ "export"; again ]
                        Expect.equal (File.ReadAllBytes again) (File.ReadAllBytes file) $"the second dump, seed {Seed.current}"
                        let! toOutput = Run.at second [ "export" ]
                        Expect.equal toOutput.Bytes (File.ReadAllBytes file) "standard output"
                        Expect.sequenceEqual (Directory.GetFiles directory |> Array.sort) [ again; file ] "no other files"
                    })
        })

let private dump =
    testList
        "export"
        [ taskCase "that fails half-way leaves the old file unchanged and no temporary file" (fun () ->
              task {
                  do!
                      withTempDirectory (fun directory ->
                          task {
                              use! site = start ()

                              for key in [ "a"; "b"; "c" ] do
                                  site.State.Put(ByteString.CopyFromUtf8 key, ByteString.CopyFromUtf8 "v") |> ignore

                              site.State.Fault <-
                                  fun name key ->
                                      if name = "Page" && key = Bytes.ofText "c" then
                                          refuseWith StatusCode.Unavailable "stopping"
                                      else
                                          Task.CompletedTask

                              let file = Path.Combine(directory, "dump.jsonl")
                              File.WriteAllText(file, "the last good dump\n")
                              let! result = Run.at site [ "export"; file ]

                              Expect.equal
                                  (result.Code, result.Errors)
                                  (ExitCode.Unreachable, "regatta: stopping\n  try again, or run `regatta status` to see what is wrong\n")
                                  "the error"

                              Expect.equal (File.ReadAllText file) "the last good dump\n" "the old file"
                              Expect.sequenceEqual (Directory.GetFiles directory) [ file ] "no other files"
                          })
              })

          taskCase "replaces the target of a symbolic link, and writes to a device directly" (fun () ->
              task {
                  do!
                      withTempDirectory (fun directory ->
                          task {
                              use! site = start ()
                              site.State.Put(ByteString.CopyFromUtf8 "a", ByteString.CopyFromUtf8 "1") |> ignore
                              let file = Path.Combine(directory, "file")
                              let link = Path.Combine(directory, "link")
                              File.WriteAllText(file, "old")
                              Needs.unix "symbolic links"
                              File.CreateSymbolicLink(link, "file") |> ignore
                              let! linked = Run.at site [ "export"; link ]
                              Expect.equal linked.Code ExitCode.Ok linked.Errors
                              Expect.equal (File.ReadAllText file) (record "a" "1" + "\n") "the file"
                              Expect.equal (FileInfo(link).LinkTarget) "file" "the link is still one"
                              let! device = Run.at site [ "export"; "/dev/null" ]
                              Expect.equal device.Code ExitCode.Ok device.Errors
                          })
              })

          taskCase "selects by prefix" (fun () ->
              task {
                  use! site = start ()

                  for key in [ "a"; "lib/a"; "lib/b"; "m" ] do
                      site.State.Put(ByteString.CopyFromUtf8 key, ByteString.CopyFromUtf8 "v") |> ignore

                  let! result = Run.at site [ "export"; "--prefix"; "lib/" ]
                  Expect.equal result.Output (record "lib/a" "v" + "\n" + record "lib/b" "v" + "\n") "pairs"
              })

          taskCase "into a directory that does not exist is refused and names it" (fun () ->
              task {
                  use! site = start ()
                  let! result = Run.at site [ "export"; "/nowhere/dump.jsonl" ]
                  Expect.equal result.Code ExitCode.Failed "exit code"
                  Expect.stringContains result.Errors "/nowhere/dump.jsonl" "the name"
              }) ]

let private load =
    testList
        "import"
        [ taskCase "stops at the first record that is refused, names file and line, and says what is written" (fun () ->
              task {
                  do!
                      withTempDirectory (fun directory ->
                          task {
                              use! site = start ()

                              site.State.Fault <-
                                  fun _ key ->
                                      if key = Bytes.ofText "k50" then
                                          refuseWith StatusCode.FailedPrecondition "value length exceeded max allowed value"
                                      else
                                          Task.CompletedTask

                              let file = Path.Combine(directory, "records.jsonl")
                              File.WriteAllLines(file, [ for i in 1..1000 -> record $"k{i}" "v" ])
                              let! result = Run.at site [ "import"; file; "--concurrency"; "4" ]
                              Expect.equal result.Code ExitCode.Failed "exit code"

                              Expect.stringStarts
                                  result.Errors
                                  $"regatta: {file}, line 50: value length exceeded max allowed value\n"
                                  "file and line"

                              Expect.stringContains result.Errors "every line before 50 is written" "what is certain"
                              Expect.equal result.Output $"written {site.State.Keys.Count}\nfailed 1\n" "the count"
                              site.State.Fault <- fun _ _ -> Task.CompletedTask
                              let! rest = Run.at site [ "import"; file; "--from-line"; "50" ]
                              Expect.equal (rest.Code, rest.Output) (ExitCode.Ok, "written 951\nfailed 0\n") "the rest"
                              Expect.equal site.State.Keys.Count 1000 "all there"
                          })
              })

          taskCase "skips invalid and refused lines with --continue, and reports them" (fun () ->
              task {
                  use! site = start ()

                  site.State.Fault <-
                      fun _ key -> if key = Bytes.ofText "bad" then refuseWith StatusCode.FailedPrecondition "no" else Task.CompletedTask

                  let text = String.concat "\n" [ record "a" "1"; "nonsense"; record "bad" "2"; record "b" "3" ]
                  let! result = Run.atWithInput site (Bytes.ofText text) [ "import"; "-"; "--continue"; "-o"; "json" ]
                  Expect.equal (result.Code, result.Output) (ExitCode.Failed, "{\"written\":2,\"failed\":2}\n") "count"
                  let errors = result.Errors.Split '\n'
                  Expect.stringStarts errors[0] "regatta: standard input, line 2: this is not JSON" "malformed"
                  Expect.equal errors[1] "regatta: standard input, line 3: no" "refused"
                  Expect.equal (contents site) [ Bytes.ofText "a", Bytes.ofText "1"; Bytes.ofText "b", Bytes.ofText "3" ] "the others"
              })

          taskCase "stops at a line that is not a record" (fun () ->
              task {
                  use! site = start ()
                  let text = String.concat "\n" [ record "a" "1"; "{\"key\":\"b\"}"; record "c" "3" ]
                  let! result = Run.atWithInput site (Bytes.ofText text) [ "import"; "-" ]
                  Expect.equal (result.Code, result.Output) (ExitCode.Failed, "written 1\nfailed 1\n") "count"
                  Expect.stringContains result.Errors "standard input, line 2: value is missing" "why"
                  Expect.equal (contents site) [ Bytes.ofText "a", Bytes.ofText "1" ] "nothing behind it"
              })

          taskCase "with a write of unknown outcome has an exit code of its own" (fun () ->
              task {
                  use! site = start ()

                  site.State.Fault <-
                      fun _ key -> if key = Bytes.ofText "b" then refuseWith StatusCode.Unknown "lost" else Task.CompletedTask

                  let text = String.concat "\n" [ record "a" "1"; record "b" "2" ]
                  let! result = Run.atWithInput site (Bytes.ofText text) [ "import"; "-"; "--continue"; "--retry-for"; "1ms" ]
                  Expect.equal result.Code ExitCode.OutcomeUnknown "exit code"
                  Expect.stringContains result.Errors "lines 1 to 2: lost (the write may have been applied" "why"
              })

          taskCase "retries a batch whose reply was lost, and stops before another record of one of its keys" (fun () ->
              task {
                  use! site = start ()

                  site.State.Fault <-
                      fun _ _ -> if site.State.Calls.Count = 2 then refuseWith StatusCode.Unknown "lost" else Task.CompletedTask

                  let text = String.concat "\n" [ for i in [ 1..100 ] @ [ 2; 101 ] -> record $"k{i}" "v" ]
                  let! result = Run.atWithInput site (Bytes.ofText text) [ "import"; "-"; "--concurrency"; "1" ]
                  Expect.equal (result.Code, result.Output) (ExitCode.OutcomeUnknown, "written 100\nfailed 1\n") result.Errors
                  Expect.stringContains result.Errors "line 101: an earlier put of this key got no reply" "why"
              })

          taskCase "--prune resumes a comparison whose stream breaks" (fun () ->
              task {
                  use! site = start ()

                  for i in 1..9 do
                      site.State.Put(ByteString.CopyFromUtf8 $"k{i}", ByteString.CopyFromUtf8 "v") |> ignore

                  site.State.Fault <-
                      fun _ key -> if key = Bytes.ofText "k5" then refuseWith StatusCode.Unavailable "stopping" else Task.CompletedTask

                  let text = String.concat "\n" [ for i in 1..8 -> record $"k{i}" "v" ]

                  let! result =
                      Run.atWithInput site (Bytes.ofText text) [ "import"; "-"; "--prune"; "--dry-run"; "--max-delete-percent=12" ]

                  Expect.stringContains result.Output "0 to create, 0 to update, 1 to delete, 8 unchanged" result.Errors
              })

          taskCase "that is interrupted reports what is written" (fun () ->
              task {
                  use! site = start ()
                  use interrupt = new CancellationTokenSource()
                  site.State.Fault <- interruptAt 20 interrupt

                  let setup =
                      { Run.defaultSetup with
                          Environment = [ "REGATTA_ENDPOINTS", site.Endpoint ]
                          Input = Bytes.ofText (String.concat "\n" [ for i in 1..5000 -> record $"k{i}" "v" ])
                          Interrupted = interrupt.Token }

                  let! result = Run.withSetup setup [ "import"; "-"; "--concurrency"; "4" ]
                  Expect.equal result.Code ExitCode.Interrupted "exit code"
                  Expect.equal result.Output $"written {site.State.Keys.Count}\nfailed 0\n" "the count"
                  Expect.isLessThan site.State.Keys.Count 125 "it stopped within the window of four batches"
              })

          taskCase "shows its progress on a terminal's standard error, without colours when NO_COLOR says so" (fun () ->
              task {
                  use! site = start ()
                  let text = String.concat "\n" [ for i in 1..200 -> record $"k{i}" "v" ]

                  let load environment terminal =
                      task {
                          // The bar appears only for long work, so the writes wait for it.
                          let drawn = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)
                          site.State.Fault <- fun _ _ -> if terminal then drawn.Task else Task.CompletedTask
                          use output = new MemoryStream()

                          use screen =
                              { new StringWriter() with
                                  member _.Write(part: string) =
                                      base.Write part
                                      if part.Contains "records" then drawn.TrySetResult() |> ignore }

                          let variables = ("REGATTA_ENDPOINTS", site.Endpoint) :: environment

                          let setup =
                              { Run.defaultSetup with
                                  Environment = variables
                                  Input = Bytes.ofText text
                                  Terminal = terminal }

                          let context = Run.context setup output screen
                          let! code = Regatta.Cli.CommandLine.RunAsync([| "import"; "-" |], context, CancellationToken.None)
                          return { Run.Code = code; Run.Bytes = output.ToArray(); Run.Errors = string screen }
                      }

                  let coloured = System.Text.RegularExpressions.Regex @"\x1b\[[0-9;]*m"
                  let! printed = load [] true
                  Expect.equal (printed.Code, printed.Output) (ExitCode.Ok, "written 200\nfailed 0\n") "output"
                  Expect.stringContains printed.Errors "records" "a bar"
                  Expect.isTrue (coloured.IsMatch printed.Errors) "in colour"
                  let! plain = load [ "NO_COLOR", "1" ] true
                  Expect.stringContains plain.Errors "records" "a bar"
                  Expect.isFalse (coloured.IsMatch plain.Errors) "without colour"
                  let! quiet = load [] false
                  Expect.equal quiet.Errors "" "nothing where there is no terminal"
              })

          taskCase "reads what kv get -o jsonl prints" (fun () ->
              task {
                  use! first = start ()
                  use! second = start ()
                  first.State.Put(ByteString.CopyFrom [| 0xFFuy |], ByteString.CopyFromUtf8 "v") |> ignore
                  let! printed = Run.at first [ "kv"; "get"; "--all"; "-o"; "jsonl" ]
                  let! loaded = Run.atWithInput second printed.Bytes [ "import"; "-" ]
                  Expect.equal loaded.Code ExitCode.Ok loaded.Errors
                  Expect.equal (contents second) (contents first) "the pairs"
              })

          taskCase "from a missing file is refused and names it" (fun () ->
              task {
                  use! site = start ()
                  let! result = Run.at site [ "import"; "/nowhere/records.jsonl" ]
                  Expect.equal result.Code ExitCode.Failed "exit code"
                  Expect.stringContains result.Errors "/nowhere/records.jsonl" "the name"
              }) ]

let all = testList "bulk" [ roundTrip; dump; load ]
