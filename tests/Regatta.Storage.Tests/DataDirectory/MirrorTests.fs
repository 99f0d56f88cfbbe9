module Regatta.Storage.Tests.MirrorTests

open System
open System.IO
open Expecto
open Regatta.Storage.DataDirectory
open Regatta.Storage.Files

let private now = DateTimeOffset(2027, 1, 1, 0, 0, 0, TimeSpan.Zero)

let private start (path: string) (work: NodeDirectory -> 'result) = using (NodeDirectory.Open(path, NodeRole.Leader, 1L, Nullable())) work

let private repair path = start path (fun directory -> directory.RepairSmallFiles now |> Option.ofObj)

let private write (path: string) (name: string) =
    let file = Path.Combine(path, name)
    MirroredFile.Write(file, ReadOnlySpan "12"B)
    file

let private test name body =
    testCase name (fun () ->
        use scratch = new TempDirectory()
        let path = scratch.PathOf "data"
        start path ignore
        body path)

let tests =
    testList
        "mirrors and repairs"
        [ test "a damaged small file or mirror is noticed and rewritten" (fun path ->
              let key = Path.Combine("join", "id", "node.key")
              Directory.CreateDirectory(Path.Combine(path, "join", "id")) |> ignore

              let names =
                  [ "arrivals.json"; "epoch.json"; "issuer.json"; "refusals"; "voter.json"; "restored"; "copy-id"; "promoted"; key ]

              names |> List.iter (write path >> ignore)

              for suffix in [ ""; ".mirror" ] do
                  let damaged = [ for name in "node.json" :: names -> name + suffix ]
                  let files = [ for name in damaged -> Path.Combine(path, name) ]
                  let before = List.map File.ReadAllBytes files

                  for damage in [ (fun (bytes: byte array) -> Array.updateAt 1 (bytes[1] ^^^ 1uy) bytes); Array.take 1; Array.take 0 ] do
                      List.iter2 (fun (file: string) bytes -> File.WriteAllBytes(file, (damage bytes: byte array))) files before
                      Expect.equal (repair path) (Some(String.concat ", " damaged)) "what is noticed"
                      Expect.equal (List.map File.ReadAllBytes files) before "the content"

              Expect.isNone (repair path) "what is left")

          test "a deleted file comes back, but a deleted voter.json makes a new voter" (fun path ->
              let epoch, voter = write path "epoch.json", write path "voter.json"
              List.iter File.Delete [ epoch; voter; Path.Combine(path, "node.json") ]
              Expect.equal (repair path) (Some "node.json, epoch.json") "what is repaired"
              Expect.isFalse (MirroredFile.Exists voter) "the promises")

          test "a directory is a copy only if its marker names another file" (fun path ->
              let marker = Path.Combine(path, "place")
              // The marker is empty on a file system that cannot identify files.
              let hasFileIds = not (String.IsNullOrWhiteSpace(File.ReadAllText marker))
              Expect.isFalse (DirectoryCopyDetector.IsCopy path) "the original"
              File.WriteAllText(marker, "another file\n\n")
              Expect.equal (DirectoryCopyDetector.IsCopy path) hasFileIds "the marker of another directory"
              File.WriteAllText(marker, "\n\n")
              Expect.isFalse (DirectoryCopyDetector.IsCopy path) "an empty marker"
              File.Delete marker
              Expect.isFalse (DirectoryCopyDetector.IsCopy path) "no marker")

          test "a lost node.json is not replaced until the log and tables are in quarantine" (fun path ->
              let identity = Path.Combine(path, "node.json")
              let openInSite (work: NodeDirectory -> unit) = using (NodeDirectory.OpenOrCreate(path, NodeRole.Leader, 1L)) work
              write path "arrivals.json" |> ignore
              MirroredFile.Delete identity

              openInSite (fun directory ->
                  Expect.equal directory.IdentityLoss $"{identity} is missing" "the loss"
                  directory.SetConfiguredAddress "host:1"
                  Expect.isFalse (MirroredFile.Exists identity) "a new identity is stored too early")

              openInSite _.QuarantineLogAndTables()

              openInSite (fun directory ->
                  Expect.isNull directory.IdentityLoss "the loss"
                  Expect.equal (directory.Identity.State, directory.MustHaveLog) (NodeState.New, false) "like an empty disk"))

          test "repairs back off across restarts, for at most an hour under any clock" (fun path ->
              let backoff (at: DateTimeOffset) = start path (fun directory -> directory.Repairs.GetBackoff(at).TotalMinutes)

              let minutes =
                  [ for _ in 1..10 do
                        start path (fun directory -> directory.Repairs.Record("a file", now))
                        backoff now ]

              Expect.equal minutes [ 0.; 0.; 1.; 2.; 4.; 8.; 16.; 32.; 60.; 60. ] "after each repair"
              let times = [ now.AddMinutes 45.; now.AddHours 1.; now.AddYears -9; now.AddYears 9 ]
              Expect.equal (List.map backoff times) [ 15.; 0.; 0.; 0. ] "at other times") ]
