/// `regatta sync`, with real nodes.
module SyncTests

open System
open System.Collections.Concurrent
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Cli
open Regatta.Cli.Running
open Regatta.Testing
open Regatta.Testing.Nodes
open Workspace

type private CapturingStream(texts: BlockingCollection<string>) =
    inherit MemoryStream()
    override _.Write(buffer: ReadOnlySpan<byte>) = texts.Add(Bytes.toText (buffer.ToArray()))

    override stream.WriteAsync(buffer: ReadOnlyMemory<byte>, _: CancellationToken) =
        stream.Write buffer.Span
        ValueTask.CompletedTask

/// A running `regatta sync`.
type RunningSync(shell: Shell, arguments: string, ?exitCode: int) =
    let texts = new BlockingCollection<string>()
    let stop = new CancellationTokenSource()

    let context =
        Run.context shell.Setup (new CapturingStream(texts)) (new StreamWriter(new CapturingStream(texts), AutoFlush = true))

    let running = CommandLine.RunAsync(Array.ofList (shell.Words $"sync {arguments}"), context, stop.Token)

    /// Skips its output and errors up to this text.
    member _.WaitForText(text: string) =
        use limit = new CancellationTokenSource(Launched.timeout)
        let skippedLines = ResizeArray<string>()

        try
            while not (skippedLines.Exists(fun line -> line.Contains text)) do
                skippedLines.Add(texts.Take limit.Token)
        with :? OperationCanceledException ->
            failtest $"sync did not print '{text}', but %A{List.ofSeq skippedLines}"

    interface IDisposable with
        member _.Dispose() =
            stop.Cancel()
            Expect.equal (wait running) (defaultArg exitCode ExitCode.Ok) $"Ctrl-C: %A{texts.ToArray()}"

/// Appends the revision and the content of the file `a` to ~/log, and fails while ~/broken exists.
let private hook (shell: Shell) =
    let script = "cd $REGATTA_SYNC_DIR && test ! -e ../broken && echo $REGATTA_SYNC_REVISION $(cat a) >> ../log"
    shell.Write [ "hook", script ]
    "--exec sh<~/hook"

let private following =
    oneSite "follows changes, leases and a restore, and keeps its files when the table is deleted" (fun shell ->
        List.iter shell.Do [ "kv put p/a 1"; "kv put p/d/b 1"; "kv put other 1"; "backup create ~/backups" ]
        use sync = new RunningSync(shell, "~/out --prefix p/")

        let after command printed files =
            shell.Do command
            sync.WaitForText printed
            Expect.equal (shell.Files "out") files command

        sync.WaitForText "synced 2 keys at revision 3"
        after "kv put p/a 2 --ttl 1h" "synced" [ "a", "2"; "d/b", "1" ]
        after "kv del --prefix p/ -y" "synced" []
        Expect.hasLength (Directory.GetFileSystemEntries(shell.Path "out")) 3 "only the snapshot, ..data and ..regatta are left"
        after "backup restore ~/backups --tables default --replace -y" "synced 2 keys" [ "a", "1"; "d/b", "1" ]
        after "table delete default -y" "keeping the current files" [ "a", "1"; "d/b", "1" ]
        after "table create default" "now has no keys" [ "a", "1"; "d/b", "1" ]
        after "kv put p/d 3" "synced 1 key" [ "d", "3" ]
        Expect.hasLength (Directory.GetFiles(shell.Path "out/..regatta")) 3 "only the lock, the mark and one state are left")

let private snapshots (shell: Shell) = Directory.GetDirectories(shell.Path "out", "..2*")

let private configMap =
    oneSite "switches like a ConfigMap volume: ..data, then the links, and last the old snapshot goes" (fun shell ->
        Needs.linux "the order of inotify events"
        shell.Write [ "1/same", "1"; "1/old", "1"; "2/same", "1"; "2/new", "2" ]
        List.iter shell.Do [ "apply ~/1 -y"; "sync ~/out --once"; "apply ~/2 --prune -y" ]
        let previous = Path.GetFileName(Array.exactlyOne (snapshots shell))
        use opened = File.OpenHandle(shell.Path "out/same", share = FileShare.ReadWrite)
        File.SetLastWriteTimeUtc(opened, DateTime.UnixEpoch)
        let events = ConcurrentQueue<string>()
        use watcher = new FileSystemWatcher(shell.Path "out")
        // The watcher reports a rename as two events if it reads the halves separately.
        watcher.Renamed.Add(fun e -> events.Enqueue $"+{e.Name}")
        watcher.Created.Add(fun e -> events.Enqueue $"+{e.Name}")
        watcher.Deleted.Add(fun e -> events.Enqueue $"-{e.Name}")
        watcher.EnableRaisingEvents <- true
        shell.Do "sync ~/out --once"

        let current = Array.exactlyOne (snapshots shell)
        Expect.hasLength (Directory.GetFileSystemEntries current) 2 "the snapshot holds only keys"
        Expect.notEqual (File.GetLastWriteTimeUtc(Path.Join(current, "same"))) DateTime.UnixEpoch "an unchanged file is replaced, too"
        wait (Polling.until "the last event" (fun () -> Seq.contains $"-{previous}" events))
        let switch = events |> Seq.skipWhile ((<>) "+..data") |> Seq.filter (fun name -> not (name.EndsWith "_tmp"))
        Expect.sequenceEqual switch [ "+..data"; "+new"; "-old"; $"-{previous}" ] "the events")

let private mistyped =
    oneSite "a prefix that never had keys fails with --once, waits without it, and runs no command" (fun shell ->
        shell.Do "kv put shop/a 1"
        shell.Write [ "log", "" ]
        shell.ExpectFailure(ExitCode.NotFound, $"sync ~/out --prefix shpo/ --once {hook shell}", "shpo/ in table default has no keys")
        use sync = new RunningSync(shell, $"~/out --prefix later/ {hook shell}")
        sync.WaitForText "waiting for the first one"
        shell.Do "kv put later/a x"
        wait (Polling.until "the command" (fun () -> FileInfo(shell.Path "log").Length > 0L))
        Expect.equal (File.ReadAllText(shell.Path "log")) "2 x\n" "the runs")

let private earlierModes =
    oneSite "a directory that an earlier version has filled keeps the mode 644, also for new files" (fun shell ->
        shell.Do "kv put a 1"
        shell.Do "sync ~/out --once --mode 644"
        File.Delete(shell.Path "out/..regatta/..private")
        shell.Do "kv put b 1"
        shell.Do "sync ~/out --once"

        for file in [ "a"; "b" ] do
            Expect.equal (Convert.ToString(int (File.GetUnixFileMode(shell.Path $"out/..data/{file}")), 8)) "644" file)

let private exportModes =
    oneSite "only the owner can read a new file of export, and an existing file keeps its mode" (fun shell ->
        let files = [ shell.Path "dump.jsonl"; shell.Path "out/db/password" ]
        let owner = UnixFileMode.UserRead ||| UnixFileMode.UserWrite

        for value, expected in [ "1", owner; "2", owner ||| UnixFileMode.OtherRead ] do
            List.iter shell.Do [ $"kv put db/password {value}"; "export ~/dump.jsonl"; "export --dir ~/out --yes" ]

            for file in files do
                Expect.equal (File.GetUnixFileMode file) expected file
                File.SetUnixFileMode(file, owner ||| UnixFileMode.OtherRead))

let private modes =
    oneSite "--mode sets the permissions of all files or of a pattern, even if no key has changed" (fun shell ->
        let files = [ "a"; "bin/run"; "bin/tls.key" ]
        List.iter shell.Do [ for file in files -> $"kv put {file} 1" ]

        for options, expected in [ "", "640 640 640"; " --mode bin/=755 --mode *.key=0400 --mode 666", "666 755 400" ] do
            shell.Do $"sync ~/out --once{options}"
            let actualModes = [ for file in files -> Convert.ToString(int (File.GetUnixFileMode(shell.Path $"out/..data/{file}")), 8) ]
            Expect.equal (String.concat " " actualModes) expected options

        shell.ExpectFailure(ExitCode.Ok, "sync ~/out --once --mode typo/=600", "--mode typo/=600 matches no file")

        for mode in [ "4755"; "rw"; "a=044"; "648" ] do
            shell.ExpectFailure(ExitCode.Usage, $"sync ~/out --once --mode {mode}", "expected an octal mode"))

let private ownership =
    oneSite "never touches other files, repairs its own, and refuses a second process or prefix" (fun shell ->
        shell.Do "kv put a 1"
        shell.Write [ "used/notes", "mine" ]
        shell.ExpectFailure(ExitCode.Usage, "sync ~/used", "already contains other files, such as notes")

        using (new RunningSync(shell, "~/out")) (fun sync ->
            sync.WaitForText "synced"
            shell.ExpectFailure(ExitCode.Failed, "sync ~/out", "only one `regatta sync`"))

        shell.ExpectFailure(ExitCode.Usage, "sync ~/out --prefix typo/", "was set up to sync from table default, not from typo/")
        shell.Write [ "out/notes", "mine"; "out/a", "edited" ]
        List.iter shell.Do [ "sync ~/out --once"; "kv put notes theirs"; "kv put a 2" ]
        shell.ExpectFailure(ExitCode.Failed, "sync ~/out --once", "notes: the path already exists")
        Expect.equal (shell.Files "out") [ "a", "1"; "notes", "mine" ] "the files")

let private lostDirectory =
    oneSite "exits if its directory is deleted, emptied or taken over, or if its state is damaged" (fun shell ->
        let delete (path: string) = Directory.Delete(path, recursive = true)

        let damageState (path: string) =
            for file in Directory.GetFiles(Path.Combine(path, "..regatta"), "..2*") do
                File.WriteAllText(file, "{")

        let cases =
            [ "deleted", delete, "was deleted or replaced"
              "emptied", delete >> (fun () -> Directory.CreateDirectory(shell.Path "emptied") |> ignore), "was deleted or replaced"
              "taken", delete >> (fun () -> shell.Do "sync ~/taken --once"), "was deleted or replaced"
              "damaged", damageState, "cannot read the sync state file" ]

        shell.Do "kv put a first"

        for name, damage, reason in cases do
            use sync = new RunningSync(shell, $"~/{name}", ExitCode.Failed)
            sync.WaitForText "synced"
            damage (shell.Path name)
            shell.Do $"kv put a {name}"
            sync.WaitForText reason

        shell.Do "sync ~/emptied --once"
        Expect.equal (shell.Files "emptied") [ "a", "damaged" ] "the files after a restart")

let private brokenPipe =
    oneSite "SIGPIPE ends a command of sync or lock, as it does in a shell" (fun shell ->
        shell.Write [ "hook", "kill -PIPE $$" ]
        shell.Do "kv put a 1"
        shell.ExpectFailure(ExitCode.Failed, "sync ~/out --once --exec sh<~/hook", "exited with code 141")
        Expect.equal (shell.Run "lock a -- sh ~/hook").Code 141 "the exit code of lock")

let private exec =
    oneSite "--exec runs once per change, and again after a failure even if no node answers" (fun shell ->
        let syncOnce = $"sync ~/out --once {hook shell}"
        List.iter shell.Do [ "kv put a x"; syncOnce; "kv put a x"; syncOnce; "kv put a y" ]
        shell.Write [ "broken", "" ]
        shell.ExpectFailure(ExitCode.Failed, syncOnce, "exited with code 1 after revision 3")
        shell.ExpectFailure(ExitCode.Failed, "sync ~/out --once --exec sleep\t600 --exec-timeout 1ms", "timed out")

        using (new RunningSync(shell, $"~/out --endpoints 127.0.0.1:1 {hook shell}")) (fun sync ->
            sync.WaitForText "keeping the current files"
            sync.WaitForText "will retry"
            File.Delete(shell.Path "broken")
            let hasRun () = File.ReadAllLines(shell.Path "log").Length > 1
            Expect.isTrue (SpinWait.SpinUntil(hasRun, Launched.timeout)) "the command is retried")

        Expect.equal (File.ReadAllText(shell.Path "log")) "1 x\n3 y\n" "the runs")

let private check =
    oneSite "--check sees new files before they go live, keeps refused ones out, and is retried" (fun shell ->
        let script = $"cd $REGATTA_SYNC_DIR; touch litter; test ! -e {shell.Path String.Empty}/closed && grep -q good a"
        shell.Write [ "check", script ]
        let options = $"--check sh<~/check {hook shell}"
        shell.Do "kv put a bad"
        shell.ExpectFailure(ExitCode.Failed, $"sync ~/out --once {options}", "the --check command exited with code 1 for revision 1")
        Expect.isEmpty (shell.Files "out") "the first files are checked, too"
        shell.Do "sync ~/fetched --once"
        shell.ExpectFailure(ExitCode.Failed, $"sync ~/fetched --once {options}", "the --check command exited with code 1")
        using (new RunningSync(shell, $"~/fetched --endpoints 127.0.0.1:1 {options}")) (fun sync -> sync.WaitForText "not running --exec")
        Expect.isFalse (File.Exists(shell.Path "log")) "--exec has run on fetched files that fail the check"
        // A crash during a check leaves its copy.
        shell.Write [ "out/..regatta/..candidate/a", "bad" ]
        List.iter shell.Do [ "kv put a good"; $"sync ~/out --once {options}" ]

        using (new RunningSync(shell, $"~/out {options}")) (fun sync ->
            shell.Do "kv put a bad"
            sync.WaitForText "for revision 3"
            shell.Write [ "closed", "" ]
            shell.Do "kv put a good2"
            sync.WaitForText "for revision 4"
            Expect.equal (shell.Files "out") [ "a", "good" ] "while the check fails"
            File.Delete(shell.Path "closed")
            wait (Polling.until "the reload" (fun () -> File.ReadAllLines(shell.Path "log").Length > 1)))

        Expect.equal (shell.Files "out", File.ReadAllText(shell.Path "log")) ([ "a", "good2" ], "2 good\n4 good2\n") "files and reloads")

let private withoutShell =
    oneSite "without /bin/sh, runs a program directly, and refuses to start if it cannot" (fun shell ->
        Machine.needsRoot "hiding /bin/sh"
        File.Copy("/bin/cp", shell.Path "cp")
        shell.Write [ "script", "#!/bin/sh\n" ]
        File.SetUnixFileMode(shell.Path "script", UnixFileMode.UserRead ||| UnixFileMode.UserExecute)
        shell.Do "kv put a 1"

        let sync (command: string) =
            let hideShell = [ "-m"; "sh"; "-c"; "cd \"$0\" && mount -t tmpfs none /bin/ && exec \"$@\""; shell.Path ""; Build.regatta ]
            let arguments = shell.Words $"sync out --once --endpoints {shell.Endpoint} --timeout 60s --exec"
            Machine.run Launched.timeout "unshare" (hideShell @ arguments @ [ command ])

        for command, reason in
            [ "./cp a b && ./cp b c", "a shell's syntax"
              "./cp \"$HOME\" b", "a shell's syntax"
              "kill -HUP 1", "kill is not an executable file"
              "./script", "needs /bin/sh" ] do
            let refused = sync command
            Expect.stringContains refused.Error reason command
            Expect.equal (refused.ExitCode, Directory.Exists(shell.Path "out")) (ExitCode.Usage, false) command

        let result = sync "./cp -v $REGATTA_SYNC_DIR/a \"copy & ${REGATTA_SYNC_REVISION}\""
        Expect.equal (result.ExitCode, result.Out) (ExitCode.Ok, "synced 1 key at revision 1\n") result.Error
        Expect.stringContains result.Error "-> 'copy & 1'" "the program's output")

let private lagging =
    twoSites "never goes back to the revision of a lagging site, but follows its forced promotion" (fun leader follower cut ->
        follower.Do "kv put a 1"
        cut ()
        List.iter leader.Do [ "kv put a 2"; "sync ~/out --once" ]
        follower.Do "sync ~/fresh --once"
        Expect.equal (leader.Files "fresh") [ "a", "1" ] "a site that is cut off still serves a new directory"
        use sync = new RunningSync(follower, "~/out --timeout 1s")
        sync.WaitForText "keeping the current files"
        Expect.equal (leader.Files "out") [ "a", "2" ] "while the site lags"
        follower.Do "site promote --force --old-leader-stopped --accept-loss -y"
        sync.WaitForText "synced"
        Expect.equal (leader.Files "out") [ "a", "1" ] "after the operator has given up the write")

let private killed =
    oneSite "killed at any fsync, leaves the files of one revision, and runs --exec after a restart" (fun shell ->
        Machine.needsRoot "killing sync at a system call"
        Machine.needsCommand "killing sync at a system call" "strace"
        let syncOnce = $"sync ~/out --once {hook shell} --endpoints {shell.Endpoint} --timeout 60s"
        let files (step: int) = [ for name in [ "a"; "d/b"; $"only{step}" ] -> name, string step ]

        let apply (step: int) =
            shell.Write [ for name, value in files step -> $"{step}/{name}", value ]
            shell.Do $"apply ~/{step} --prune -y"

        // The last fsync of a switch lies between the switch and the command.
        let rec killUntilSwitched step =
            apply step
            let strace = $"-f -o /dev/null -e trace=fsync -e inject=fsync:signal=KILL:when={step}"
            let result = Machine.run Launched.timeout "strace" (shell.Words strace @ Build.regatta :: shell.Words syncOnce)
            Expect.equal result.ExitCode (128 + Signal.kill) result.Error
            let remainingFiles = shell.Files "out"
            Expect.contains [ files (step - 1); files step ] remainingFiles $"after a kill at fsync {step}"
            Expect.hasLength (File.ReadAllLines(shell.Path "log")) step "the command has not run yet"
            shell.Output(ExitCode.Unreachable, "sync ~/out --once --endpoints 127.0.0.1:1") |> ignore
            Expect.hasLength (Directory.GetFileSystemEntries(shell.Path "out")) 6 "a restart removes the leftovers, even without a node"
            shell.Do syncOnce
            Expect.equal (shell.Files "out") (files step) "after the restart"
            Expect.equal (Array.last (File.ReadAllLines(shell.Path "log"))) $"{step + 1} {step}" "the command has run"
            if remainingFiles = files step then step else killUntilSwitched (step + 1)

        apply 0
        shell.Do syncOnce
        Expect.equal (killUntilSwitched 1) 9 "three files, the state and four directories are synced before the switch")

let private failedDisk =
    oneSite "keeps the old files and no others if a large snapshot cannot be synced to disk" (fun shell ->
        Machine.needsRoot "failing a system call"
        Machine.needsCommand "failing a system call" "strace"
        shell.Write [ for number in 1..101 -> $"in/{number}", "2" ]
        let syncOnce = $"sync ~/out --once --endpoints {shell.Endpoint} --timeout 60s"
        List.iter shell.Do [ "kv put a 1"; syncOnce; "apply ~/in --prune -y" ]
        let strace = shell.Words "-f -o /dev/null -e trace=syncfs -e inject=syncfs:error=EIO"
        let result = Machine.run Launched.timeout "strace" (strace @ Build.regatta :: shell.Words syncOnce)
        Expect.stringContains result.Error "Input/output error" "the reason"
        Expect.equal (result.ExitCode, shell.Files "out", (snapshots shell).Length) (ExitCode.Failed, [ "a", "1" ], 1) "after the failure"
        shell.Do syncOnce
        Expect.equal (shell.Files "out") (shell.Files "in") "after the next run")

let all =
    testList
        "regatta sync"
        [ following
          configMap
          mistyped
          modes
          earlierModes
          exportModes
          ownership
          lostDirectory
          exec
          brokenPipe
          check
          lagging
          Tier.medium withoutShell
          Tier.medium killed
          Tier.medium failedDisk ]
