/// Tests of user errors outside of the command line: addresses, files, directories. None of them may look like a bug.
module MistakeTests

open System
open System.IO
open System.Net.Sockets
open Expecto
open Regatta.Cli.Running
open Regatta.Transport
open Launched

/// Reserved for documentation (RFC 5737): no machine has it.
let private unassignedAddress = "192.0.2.1"

/// A node with free ports, but for what the arguments say.
let private node (directory: string) (arguments: string list) =
    let free =
        // A separate directory for each error, because a failed start may have created files.
        [ "--data-dir", Path.Combine(directory, "node" + arguments[0])
          "--api.address", "http://127.0.0.1:0"
          "--rest.address", "http://127.0.0.1:0"
          "--replication.address", "http://127.0.0.1:0"
          "--insecure", "true"
          "--log-level", "ERROR" ]

    [ yield "leader"
      yield! arguments

      for name, value in free do
          if not (List.contains name arguments) then yield! [ name; value ] ]

let private threeMemberOptions =
    [ "--raft.initial-members"; $"1={unassignedAddress}:7001,2={unassignedAddress}:7002,3={unassignedAddress}:7003" ]

/// The command, its exit code, and what it says. The directory has a file `file` and a directory `full` with something in it.
let private mistakes directory =
    let at (name: string) = Path.GetFullPath(name, directory)
    let node = node directory
    let lacks option = $"%s{option}: cannot listen on http://{unassignedAddress}:0: this machine does not have that address"
    let unreachable = [ "--endpoints"; "127.0.0.1:1" ]

    [ node [ "--api.address"; $"http://{unassignedAddress}:0" ], ExitCode.Failed, lacks "api.address"
      node [ "--rest.address"; $"http://{unassignedAddress}:0" ], ExitCode.Failed, lacks "rest.address"
      node [ "--replication.address"; $"http://{unassignedAddress}:0" ], ExitCode.Failed, lacks "replication.address"
      node ([ "--raft.address"; $"{unassignedAddress}:7001" ] @ threeMemberOptions),
      ExitCode.Failed,
      $"raft.address: cannot listen on {unassignedAddress}:7001: this machine does not have that address"
      node [ "--data-dir"; at "file" ], ExitCode.Failed, $"""data directory {at "file"} cannot be created"""
      node [ "--data-dir"; at "file/below" ], ExitCode.Failed, $"""data directory {at "file/below"} cannot be created"""
      node [ "--data-dir"; at "full" ], ExitCode.Failed, "choose an empty directory"
      node [ "--data-dir"; "a\000b" ], ExitCode.Usage, "data-dir has the invisible character U+0000"
      [ "leader"; "--config"; at "none.yaml" ], ExitCode.Usage, $"""{at "none.yaml"} cannot be read: it does not exist"""
      [ "leader"; "--config"; at "full" ], ExitCode.Usage, $"""{at "full"} cannot be read: it is a directory"""
      [ "dev"; "--data-dir"; "" ], ExitCode.Usage, "--data-dir is empty"
      [ "dev"; "--nodes"; "1"; "--base-port"; "0"; "--data-dir"; at "file" ], ExitCode.Failed, "cannot be created"

      for name, reason in
          [ at "none", $"""{at "none"} cannot be read: it does not exist"""
            at "none/file", $"""{at "none/file"} cannot be read: its directory does not exist"""
            at "full", $"""{at "full"} cannot be read: it is a directory""" ] do
          [ "import"; name ] @ unreachable, ExitCode.Failed, reason
          [ "kv"; "put"; "a"; "@" + name ] @ unreachable, ExitCode.Failed, reason
          [ "kv"; "txn"; name ] @ unreachable, ExitCode.Failed, reason

      [ "kv"; "put"; "a"; "@" ] @ unreachable, ExitCode.Failed, "\"\" cannot be read: the file name is empty"
      [ "kv"; "get"; "a"; "--session"; at "full" ] @ unreachable, ExitCode.Failed, "it is a directory"
      [ "kv"; "del"; "a"; "-m"; "--dry-run" ] @ unreachable, ExitCode.Usage, "-m needs a value"
      [ "export"; "" ] @ unreachable, ExitCode.Usage, "FILE is empty"
      [ "export"; at "full" ] @ unreachable, ExitCode.Usage, "one file per key, use --dir"
      [ "export"; at "none/file" ] @ unreachable, ExitCode.Failed, "its directory does not exist"
      [ "kv"; "get"; "a"; "--endpoints"; "0.0.0.0:8443" ], ExitCode.Usage, "use an address of the node's machine, such as 127.0.0.1:8443"
      [ "table"; "list"; "--token-file"; at "file" ] @ unreachable, ExitCode.Usage, $"""the token file {at "file"} is empty"""
      [ "lock"; "job" ] @ unreachable @ [ "--"; "" ], ExitCode.Usage, "COMMAND is empty"
      [ "context"; "set"; "prod"; "--endpoints"; "http://ann:secret@127.0.0.1:1" ], ExitCode.Usage, "--endpoints: "
      [ "table"; "list"; "--token"; "two\nlines" ] @ unreachable, ExitCode.Usage, "--token"
      [ "table"; "list"; "--token"; "schlüssel" ] @ unreachable, ExitCode.Usage, "--token" ]

let private reported =
    taskCase "A wrong address, file or directory is named with a reason, and never called a bug" (fun () ->
        withTempDirectory (fun directory ->
            task {
                File.WriteAllText(Path.Combine(directory, "file"), "")
                Directory.CreateDirectory(Path.Combine(directory, "full", "something")) |> ignore

                // These ports open only once the node has its site.
                for option in [ "--api.address"; "--replication.address" ] do
                    let! init = Run.regatta [ "site"; "init"; "--data-dir"; Path.Combine(directory, "node" + option) ]
                    Expect.equal init.Code ExitCode.Ok init.Errors

                for arguments, code, part in mistakes directory do
                    let! result = Run.regatta arguments
                    let description = $"%A{arguments}: %s{result.Errors}"
                    Expect.stringContains result.Errors part description
                    Expect.equal result.Code code description
                    Expect.isFalse (result.Errors.Contains "bug") description
            }))

let private refused =
    testCase "The reason why an address cannot be used is in the message" (fun () ->
        for error, part in
            [ SocketError.AccessDenied, "the system does not allow it; ports below 1024 need special rights"
              SocketError.InvalidArgument, "the system rejects it"
              SocketError.AddressAlreadyInUse, "the port is in use"
              SocketError.AddressNotAvailable, "this machine does not have that address" ] do
            let refusal = SocketException(int error)

            for e in [ refusal :> exn; IOException("Failed to bind", refusal) ] do
                Expect.isTrue (ListenFailure.IsListenError e) part
                Expect.stringStarts (ListenFailure.Describe("api.address", "X", e)) $"api.address: cannot listen on X: {part}" part)

let private wrongPort =
    taskCase "A command that is sent to a node's HTTP or etcd port says which port is right" (fun () ->
        withTempDirectory (fun directory ->
            task {
                let! node = dev directory
                let! http = Run.regatta [ "kv"; "put"; "a"; "1"; "--endpoints"; node.Rest ]
                let! etcd = Run.regatta [ "status"; "--endpoints"; etcdEndpoint node ]
                let! _ = node.Stop()
                Expect.equal http.Code ExitCode.Unreachable http.Errors
                Expect.stringContains http.Errors $"use --endpoints http://{node.Site.Endpoint}" "the HTTP port"
                Expect.stringContains etcd.Errors "use a node's client port (api.address" "the etcd port"
            }))

let private json =
    taskCase "An error in a JSON file gives no advice that is meant for programmers" (fun () ->
        task {
            use! site = FakeSite.start ()
            let! result = Run.atWithInput site (Bytes.ofText """{"key":"a","value":"b",}""") [ "import"; "-" ]
            Expect.stringContains result.Errors "this is not JSON: trailing comma at column 24\n" "the message"
        })

let private retained =
    taskCase "Changing a context's table keeps its endpoints, and replacing a file keeps its permissions" (fun () ->
        withTempDirectory (fun directory ->
            task {
                let run = Run.withSetup { Run.defaultSetup with Environment = [ "XDG_CONFIG_HOME", directory ] }
                let file = Path.Combine(directory, "regatta", "contexts.json")
                let! _ = run [ "context"; "set"; "eu"; "--endpoints"; "eu-1:8443" ]
                let mode = Regatta.Platform.FileModes.PrivateFile ||| UnixFileMode.GroupRead
                Regatta.Platform.FileModes.Set(file, mode)
                let! _ = run [ "context"; "set"; "eu"; "-t"; "prices" ]
                Expect.isMatch (File.ReadAllText file) "(?s)eu-1:8443.*prices" "the context"
                if not (OperatingSystem.IsWindows()) then Expect.equal (File.GetUnixFileMode file) mode "the permissions"
            }))

let all = testList "mistakes" [ reported; refused; wrongPort; json; retained ]
