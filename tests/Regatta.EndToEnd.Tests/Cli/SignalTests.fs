/// SIGHUP and SIGTERM, sent to real processes.
module Regatta.EndToEnd.Tests.SignalTests

open System.IO
open System.Text.RegularExpressions
open System.Threading.Tasks
open Expecto
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

/// Sends SIGHUP, and waits until the node logs the pattern once more.
let private reload (node: Node) (pattern: string) =
    let before = Regex.Count(node.Log, pattern)
    Machine.signal Signal.hangup node.Process.Id |> ignore

    eventually $"the log says {pattern}" (fun (log: string) -> Regex.Count(log, pattern) > before) (fun () ->
        if node.Process.HasExited then node.Process.Fail "SIGHUP has ended the node"
        Task.FromResult node.Log)

let private terminate (node: Node) (expected: int) =
    task {
        let! code = node.Process.Terminate testTimeout
        Expect.equal code expected $"the exit code; the node printed:\n{node.Log}"
    }

let private pipe (fleet: Fleet) (name: string) =
    Machine.runOrFail "mkfifo" [ fleet.Path name ] |> ignore
    fleet.Path name

/// Completes when another process has opened the named pipe for reading.
let private writerOf (path: string) =
    Task.Run(fun () -> new FileStream(path, FileMode.Open, FileAccess.Write, FileShare.ReadWrite)).WaitAsync testTimeout

let private reloads =
    onProcesses "SIGHUP reloads the log level and the certificates, also under nohup, and a bad file changes nothing" (fun fleet ->
        task {
            let certificates = fleet.Certificates "certs"
            certificates.CreateAuthority "ca"
            certificates.Issue("ca", "node", [ "127.0.0.1" ])
            certificates.Issue("ca", "client", [])
            let client = certificates.Files(Some "client", "ca")
            let files, config = certificates.Files(Some "node", "ca"), fleet.Path "node.yaml"
            File.WriteAllText(config, "log-level: ERROR")
            let tls = [ "--tls.cert"; files.Certificate; "--tls.key"; files.Key; "--tls.ca"; files.Authorities ]
            let node = fleet.LeaderSite(1, [ "--config"; config ] @ tls).Head
            node.Prefix <- [ "nohup" ]
            do! node.Start()
            Expect.isNotMatch node.Log "info:" "the log at the level ERROR"

            File.WriteAllText(config, "log-level: INFO\nnode-name: other")
            do! reload node "(?s)need a restart: node-name.*log-level is INFO"
            File.WriteAllText(config, "log-level: ERROR\nnonsense: 1")
            do! reload node "reload failed.*nonsense is not an option"
            File.WriteAllText(files.Certificate, "garbage")

            // Without a signal, a node reports a bad certificate only once.
            for _ in 1..3 do
                do! reload node "Changed certificates are not used"

            let identity = $"--cacert {client.Authorities} --cert {client.Certificate} --key {client.Key}"
            let! options = node.Run $"node config -o simple {identity}" |> output
            Expect.stringContains options "log-level\tINFO" "the level in effect, read with the previous certificate"
            certificates.Issue("ca", "node", [ "127.0.0.1" ])
            Machine.signal Signal.hangup node.Process.Id |> ignore
            do! until "the certificate is renewed" (fun () -> Task.FromResult(node.Log.Contains "was read again"))
            do! terminate node 0
        })

let private starting =
    onProcesses "a node that cannot finish its start obeys an early SIGHUP, and SIGTERM" (fun fleet ->
        task {
            let config = pipe fleet "node.yaml"
            let node = fleet.LeaderSite(3, [ "--config"; config ]).Head
            node.Launch()
            use! first = writerOf config
            File.Delete config
            File.WriteAllText(config, "log-level: INFO")
            let reloaded = reload node "log-level is INFO"
            first.Write("log-level: ERROR"B, 0, 16)
            first.Close()
            do! reloaded
            do! terminate node 0
        })

let private hungRead =
    onProcesses "ends a node whose start hangs in a read" (fun fleet ->
        task {
            let config = pipe fleet "node.yaml"
            let node = fleet.LeaderSite(1, [ "--config"; config ]).Head
            node.Launch()
            use! _writer = writerOf config
            do! terminate node 1
            Expect.stringContains node.Log "did not stop within" "the reason"
        })

let private blockedOutput =
    onProcesses "ends a node whose output nobody reads" (fun fleet ->
        task {
            let log = pipe fleet "log"
            let node = fleet.LeaderSite(1, []).Head
            let fill = $"dd if=/dev/zero of={log} bs=4096 oflag=nonblock"
            node.Prefix <- [ "sh"; "-c"; $"exec 3<>{log}; {fill}; exec \"$0\" \"$@\" >&3 2>&3" ]
            do! node.Start()
            do! terminate node 1
        })

/// The process stays a zombie until strace is killed, because strace holds back the threads that it delays.
let private terminateDuringSync (node: Node) (trace: string) =
    task {
        use syncs = FaultySyncs.Attach(Hangs, node.Process.Id, trace)
        do! syncs.Attached
        let! _ = node.Run "kv put other 1 --timeout 5s"
        do! until "a sync hangs" (fun () -> Task.FromResult(syncs.HasSeen node.Data))
        Machine.signal Signal.terminate node.Process.Id |> ignore
        let status = $"/proc/{node.Process.Id}/status"
        do! until "the process exits" (fun () -> Task.FromResult(not (File.Exists status) || File.ReadAllText(status).Contains "zombie"))
    }

let private hungDisk =
    onProcesses "ends a node whose disk hangs, and no write is lost" (fun fleet ->
        task {
            FaultySyncs.Require "a hung disk"
            let! node = fleet.Leader()
            do! node.Run "kv put k kept" |> succeeds
            do! terminateDuringSync node (fleet.Path "strace")
            let! code = node.Process.WaitForExit testTimeout
            Expect.equal code 1 "the exit code"
            do! node.Start()
            let! value = node.Run "kv get k" |> output
            Expect.equal value "kept" "after a restart"
        })

let private idleReader =
    onProcesses "is not needed for a client that does not read" (fun fleet ->
        task {
            let! node = fleet.Leader()

            for key in 1..32 do
                let! _ = node.Put(string key, String.replicate 1_000_000 "v")
                ()

            let all = V1.RangeRequest(Table = bytes "default", Key = bytes "0", RangeEnd = bytes "a")
            use call = V1.KV.KVClient(node.V1).IterateRange all
            let! _ = call.ResponseHeadersAsync
            do! terminate node 0
        })

/// Runs a script of sh, in which `regatta` calls the node. Returns its output.
let private script (node: Node) (text: string) =
    let prelude = $"export REGATTA_ENDPOINTS={node.Endpoint}; PATH={Path.GetDirectoryName Build.regatta}:$PATH"
    Task.Run(fun () -> (Machine.runOrFail "sh" [ "-c"; $"{prelude}; {text}" ]).Trim()).WaitAsync testTimeout

/// Standard input stays open, because only the native program can start without it.
let private brokenStreams =
    onProcesses "a command whose standard streams are full or closed gets no signal, and its exit code is true" (fun fleet ->
        task {
            Needs.linux "/dev/full"
            let! node = fleet.Leader()

            for command, expected in
                [ "kv put a 1 >/dev/full", "5"
                  "kv get missing 2>/dev/full", "3"
                  "kv get missing 2>&-", "3"
                  "kv put b 2 >&- 2>&-", "0"
                  "kv get b >&- 2>&-", "0" ] do
                let! code = script node $"regatta {command}; echo $?"
                Expect.equal code expected command
        })

let private lockedProgram =
    onProcesses "lock passes SIGTERM on to its program, and exits with that program's code" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let! code = script node "regatta lock a -- sh -c 'trap \"exit 42\" TERM; kill $PPID; while :; do sleep 0.1; done'; echo $?"
            Expect.equal code "42" "the exit code"
        })

let private killedLock =
    onProcesses "lock that is killed ends its program and that program's children" (fun fleet ->
        task {
            let! node = fleet.Leader()
            // `cat` ends only when no process has the pipe open any more. The sleep is longer than the test may take.
            let! printed = script node "regatta lock a -- sh -c '(echo started; kill -KILL $PPID; sleep 200); echo survived' | cat"
            Expect.equal printed "started" "the output"
        })

let tests =
    let deadline = testList "the deadline after SIGTERM" [ hungRead; blockedOutput; hungDisk; idleReader ]
    Tier.medium (testList "signals" [ reloads; starting; deadline; brokenStreams; lockedProgram; killedLock ])
