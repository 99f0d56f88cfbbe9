/// Tests of a node's data directory and of durable files.
module Regatta.Storage.Tests.NodeDirectoryTests

open System
open System.Collections.Immutable
open System.Diagnostics
open System.IO
open System.Text
open Expecto
open Microsoft.Win32.SafeHandles
open Regatta.Storage
open Regatta.Storage.DataDirectory
open Regatta.Storage.Files
open Regatta.Storage.Tests
open Regatta.Testing

let private open' path = NodeDirectory.Open(path, NodeRole.Leader, 1L, Nullable())

let private test name body =
    testCase name (fun () ->
        use scratch = new TempDirectory()
        body scratch)

let private directories =
    testList
        "node directory"
        [ test "the first start creates it, and the next one finds the same node" (fun scratch ->
              let path = scratch.PathOf "a/b/data"

              let first =
                  using (open' path) (fun directory ->
                      Expect.isTrue directory.IsNew "new"
                      Expect.isTrue (Directory.Exists directory.LogPath && Directory.Exists directory.TablesPath) "layout"

                      Expect.equal
                          ((directory.GetTableCopies 10_007L).PathOf TableCopyStore.InitialCopyId)
                          (Path.Combine(path, "tables", "10007", "0"))
                          "table"

                      File.WriteAllText(Path.Combine(directory.ScratchPath, "left"), "")
                      directory.Identity)

              Expect.equal (first.Role, first.NodeId) (NodeRole.Leader, 1L) "identity"
              Expect.notEqual first.HistoryId first.StoreId "ids of their own"
              use again = open' path
              Expect.isFalse again.IsNew "not new"
              Expect.equal again.Identity first "the same"
              Expect.isEmpty (Directory.GetFileSystemEntries again.ScratchPath) "scratch is emptied")

          test "the leader site's history is adopted" (fun scratch ->
              let history = Guid.NewGuid()
              use directory = NodeDirectory.Open(scratch.PathOf "data", NodeRole.Follower, 2L, Nullable history)
              Expect.equal (directory.Identity.Role, directory.Identity.HistoryId) (NodeRole.Follower, history) "identity")

          test "other users cannot enter it, even if they could before" (fun scratch ->
              Regatta.Testing.Needs.unix "permissions"
              let path, others = scratch.PathOf "data", UnixFileMode.OtherRead ||| UnixFileMode.OtherExecute
              File.SetUnixFileMode(Directory.CreateDirectory(path).FullName, File.GetUnixFileMode path ||| others)
              use _directory = open' path
              Expect.equal (File.GetUnixFileMode path &&& others) UnixFileMode.None "the rights of others")

          test "another role, node or history is refused with a message" (fun scratch ->
              let path = scratch.PathOf "data"
              let identity = using (open' path) _.Identity

              let refused role node history =
                  Failing.message<StorageRefusedException, _>(fun () -> NodeDirectory.Open(path, role, node, history))

              Expect.stringContains (refused NodeRole.Follower 1L (Nullable())) "leader site" "role"
              Expect.stringContains (refused NodeRole.Leader 2L (Nullable())) "node 1" "node"
              Expect.stringContains (refused NodeRole.Leader 1L (Nullable(Guid.NewGuid()))) (identity.HistoryId.ToString "N") "history"
              use again = NodeDirectory.Open(path, NodeRole.Leader, 1L, Nullable identity.HistoryId)
              Expect.equal again.Identity identity "refusals change nothing")

          test "a copy is reported until it is accepted, and a moved directory is not a copy" (fun scratch ->
              Needs.unix "the command cp"
              let path, copied, moved = scratch.PathOf "data", scratch.PathOf "copy", scratch.PathOf "moved"
              (open' path).Dispose()
              Expect.equal (Process.Run("cp", [ "-a"; path; copied ]).ExitCode) 0 "cp"
              Directory.Move(path, moved)
              use original = open' moved
              Expect.isFalse original.IsCopy "moved"

              using (open' copied) (fun copy ->
                  Expect.isTrue (copy.IsCopy && not copy.IsOriginal) "copied"
                  copy.AcceptCopiedDirectory()
                  Expect.isTrue copy.IsOriginal "taken")

              use again = open' copied
              Expect.isFalse again.IsCopy "taken before")

          test "a second user is refused while the first one has it open" (fun scratch ->
              let path = scratch.PathOf "data"
              let first = open' path
              let text = Failing.message<StorageRefusedException, _>(fun () -> open' path)
              Expect.stringContains text $"in use by process {Environment.ProcessId}" "sentence"
              first.Dispose()
              (open' path).Dispose())

          test "another process's lock is respected, and ends with the process" (fun scratch ->
              Needs.linux "the command flock"
              let path = scratch.PathOf "data"
              (open' path).Dispose()
              let start = ProcessStartInfo("flock", [ "--nonblock"; Path.Combine(path, "lock"); "--command"; "echo locked; read line" ])
              start.RedirectStandardOutput <- true
              start.RedirectStandardInput <- true
              use other = Process.Start start |> nonNull
              Expect.equal (other.StandardOutput.ReadLine()) "locked" "the other process has the lock"
              Expect.stringContains (Failing.message<StorageRefusedException, _>(fun () -> open' path)) "in use by" "refused"
              other.StandardInput.Close()
              other.WaitForExit()
              (open' path).Dispose())

          test "a lost or damaged identity without a mirror is not replaced by a new one" (fun scratch ->
              let path = scratch.PathOf "data"
              (open' path).Dispose()
              let file = Path.Combine(path, "node.json")
              let text = File.ReadAllText file
              MirroredFile.Delete file
              Expect.stringContains (Failing.message<StorageCorruptionException, _>(fun () -> open' path)) "node.json is missing" "missing"

              for damage in
                  [ text.Replace("\"nodeId\": 1", "\"nodeId\": 2")
                    text[.. text.Length / 2]
                    ""
                    "{}"
                    "[1]"
                    text.Replace("leader", "boss") ] do
                  File.WriteAllText(file, damage)
                  Expect.stringContains (Failing.message<StorageCorruptionException, _>(fun () -> open' path)) file damage

              File.WriteAllText(file, text)
              (open' path).Dispose())

          test "a directory with other files is refused" (fun scratch ->
              File.WriteAllText(scratch.PathOf "letter.txt", "")
              Expect.stringContains (Failing.message<StorageRefusedException, _>(fun () -> open' scratch.Path)) "letter.txt" "refused")

          test "drops and creations that a crash interrupted are completed" (fun scratch ->
              let path = scratch.PathOf "data"

              using (open' path) (fun directory ->
                  use environment = Store.environment StorageOptions.Default
                  use store = Store.openAt ((directory.GetTableCopies 10_001L).PathOf TableCopyStore.InitialCopyId) environment
                  Store.put store "a" "1"
                  store.Flush()

                  for left in [ "10002.dropped"; "10003.creating"; "10004.creating.tmp" ] do
                      let left = Directory.CreateDirectory(Path.Combine(directory.TablesPath, left))
                      File.WriteAllText(Path.Combine(left.FullName, "CURRENT"), ""))

              use directory = open' path
              let left = Directory.GetDirectories directory.TablesPath |> Array.map Path.GetFileName
              Expect.equal left [| "10001" |] "only whole tables are left") ]

let private files =
    testList
        "durable file"
        [ test "is replaced atomically" (fun scratch ->
              let file = scratch.PathOf "file"

              for text in [ "first"; "the second, which is longer"; "3rd" ] do
                  DurableFile.Replace(file, ReadOnlySpan(Encoding.UTF8.GetBytes text))
                  Expect.equal (File.ReadAllText file) text "content"

              Expect.equal (Directory.GetFiles scratch.Path) [| file |] "nothing else is left")

          test "a failed sync is an error" (fun scratch ->
              Expect.stringContains
                  (Failing.message<SyncFailedException, _>(fun () -> DurableFile.Sync(new SafeFileHandle(-1n, false), "the file")))
                  "fsync of the file failed"
                  "bad descriptor"

              Needs.linux "a file that cannot be synced"
              // A pipe can be opened and written to, but not synced.
              let pipe = scratch.PathOf "pipe"
              Expect.equal (Process.Run("mkfifo", [ pipe ]).ExitCode) 0 "mkfifo"
              use handle = File.OpenHandle(pipe, FileMode.Open, FileAccess.ReadWrite)
              Expect.stringContains (Failing.message<SyncFailedException, _>(fun () -> DurableFile.Sync(handle, pipe))) "errno 22" "a pipe")

          test "a node keeps its store id from the first start on, and joins its site once" (fun scratch ->
              let path = scratch.PathOf "node"
              let openInSite () = NodeDirectory.OpenOrCreate(path, NodeRole.Leader, 2L)
              let history = Guid.NewGuid()
              let store = using (openInSite ()) (fun directory -> directory.Identity.StoreId)

              using (openInSite ()) (fun directory ->
                  Expect.equal (directory.Identity.StoreId, directory.Identity.State) (store, NodeState.New) "the same store"
                  directory.Join(history, ImmutableArray.Create(Guid.NewGuid(), store))
                  Expect.equal directory.Identity.State NodeState.Member "a founder is a member"
                  Expect.throwsT<InvalidOperationException> (fun () -> directory.Join(history, ImmutableArray.Empty)) "once")

              using (openInSite ()) (fun directory ->
                  Expect.equal (directory.Identity.HistoryId, directory.Identity.State) (history, NodeState.Member) "stored"))

          test "a node whose store id is not a founder's recovers first" (fun scratch ->
              let path = scratch.PathOf "node"
              let openInSite () = NodeDirectory.OpenOrCreate(path, NodeRole.Leader, 2L)

              using (openInSite ()) (fun directory ->
                  directory.Join(Guid.NewGuid(), ImmutableArray.Create(Guid.NewGuid()))
                  Expect.equal directory.Identity.State NodeState.RecoveringLostDisk "another disk")

              using (openInSite ()) (fun directory ->
                  Expect.equal directory.Identity.State NodeState.RecoveringLostDisk "stored"
                  directory.CompleteRecovery())

              using (openInSite ()) (fun directory -> Expect.equal directory.Identity.State NodeState.Member "admitted"))

          test "a directory that cannot be synced is an error" (fun scratch ->
              Needs.unix "syncs of directories"
              let missing = scratch.PathOf "missing"

              Expect.stringContains
                  (Failing.message<IOException, _>(fun () -> DurableFile.SyncDirectory missing))
                  $"open of {missing} failed"
                  "missing"

              Expect.throwsT<DirectoryNotFoundException>
                  (fun () -> DurableFile.Replace(Path.Combine(missing, "file"), ReadOnlySpan.Empty))
                  "no parent")

          test "a full disk is an error" (fun _ ->
              Needs.linux "/dev/full"
              // Everything written to it fails with ENOSPC; a rename over it would need root.
              use full = File.OpenHandle("/dev/full", FileMode.Open, FileAccess.Write)
              Expect.throwsT<IOException> (fun () -> RandomAccess.Write(full, ReadOnlySpan "x"B, 0L)) "no space")

          test "free space is reported by file system" (fun scratch ->
              Expect.isGreaterThan (FreeSpace.BytesAvailable scratch.Path) 0L "here"
              if OperatingSystem.IsLinux() then Expect.equal (FreeSpace.BytesAvailable "/proc") 0L "on a file system without any"

              Expect.stringContains
                  (Failing.message<DirectoryNotFoundException, _>(fun () -> FreeSpace.BytesAvailable(scratch.PathOf "missing")))
                  "does not exist"
                  "missing") ]

let tests = testList "directories and files" [ directories; files ]
