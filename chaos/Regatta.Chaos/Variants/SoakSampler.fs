namespace Regatta.Chaos

open System
open System.Collections.Concurrent
open System.IO
open System.Net.Http
open System.Net.Security
open System.Text.RegularExpressions
open System.Threading
open System.Threading.Tasks
open Regatta.Chaos.Operators

/// Measures the present processes of some nodes, and notes what work is done. Writes each sample to `output` at once. Thread-safe.
type SoakSampler(fleet: Fleet, hosts: Host list, backups: string, output: string) =
    static let mebibyte = 1024.0 * 1024.0
    static let tls = SslClientAuthenticationOptions(RemoteCertificateValidationCallback = fun _ _ _ _ -> true)
    static let http = new HttpClient(new SocketsHttpHandler(UseProxy = false, SslOptions = tls), Timeout = TimeSpan.FromSeconds 2.0)

    static let field (name: string) (text: string) = float (Regex.Match(text, $@"(?m)^{name}\b\S*\s+(\S+)").Groups[1].Value)

    /// Leaves out mapped files, whose pages the kernel loads and drops as it likes.
    static let memoryOf (status: string) = (field "RssAnon" status + field "RssShmem" status + field "VmSwap" status) / 1024.0

    let csv = Path.Combine(output, "samples.csv")
    let clock = RunClock()
    let processIds = readOnlyDict [ for host in hosts -> host.NodeId, host.Process.Value.Id ]
    let samples = ConcurrentQueue<(string * Growth.Resource) * (float * float)>()
    let work = ConcurrentDictionary<string * string, float>()

    let isOriginal (host: Host) = host.Process |> Option.exists (fun node -> node.Id = processIds[host.NodeId] && not node.HasExited)
    let note (kind: string) (id: string) = work.TryAdd((kind, id), clock.Seconds) |> ignore

    let write (subject: string) (resource: Growth.Resource) (value: float) =
        File.AppendAllText(csv, $"%.0f{clock.Seconds},{subject},{resource.Label},%.2f{value}\n")

    let add (subject: string) (resource: Growth.Resource) (value: float) =
        samples.Enqueue(((subject, resource), (clock.Seconds, value)))
        write subject resource value

    let sizeOf (entry: FileSystemInfo) =
        match entry with
        | :? FileInfo as file when file.Exists -> float file.Length
        | _ -> 0.0

    let measure (host: Host) =
        task {
            let proc = $"/proc/{processIds[host.NodeId]}"
            let status = File.ReadAllText $"{proc}/status"
            add host.Name Growth.memory (memoryOf status)
            add host.Name Growth.threads (field "Threads" status)
            add host.Name Growth.descriptors (float (Array.length (Directory.GetFileSystemEntries $"{proc}/fd")))
            let entries = DirectoryInfo(host.DataDirectory).GetFileSystemInfos("*", SearchOption.AllDirectories)
            add host.Name Growth.files (float entries.Length)
            let names = entries |> Array.map (fun entry -> Path.GetRelativePath(host.DataDirectory, entry.FullName))
            File.WriteAllLines(Path.Combine(output, $"{host.Name}-files.txt"), Array.sort names)
            add host.Name Growth.diskSpace (Array.sumBy sizeOf entries / mebibyte)
            let! metrics = http.GetStringAsync $"https://127.0.0.1:{fleet.Ports(host.NodeId).Rest}/metrics"
            add host.Name Growth.heap (field "regatta_heap_bytes" metrics / mebibyte)
            use client = fleet.Client(host.NodeId, "", http.Timeout)
            let! reply = client.Status()

            for table in reply.Tables.Values do
                if int table.Leader > 0 then
                    note (SoakSampler.Role(host, (int table.Leader = host.NodeId.Node + 1))) (string (int clock.Seconds))
        }

    static member Backup = "scheduled backup"

    static member Role(host: Host, isLeader: bool) : string =
        $"sample with {host.Name} as a Raft " + (if isLeader then "leader" else "follower")

    member _.Seconds = clock.Seconds

    /// Notes a piece of work, unless it is known.
    member _.Note(kind: string, id: string) = note kind id

    /// The time and kind of each piece of work.
    member _.Work = [ for KeyValue((kind, _), at) in work -> at, kind ]

    member _.Series(subject: string, resource: Growth.Resource) =
        [ for key, sample in samples do
              if key = (subject, resource) then sample ]

    /// The nodes whose first process has ended.
    member _.Restarted = List.filter (isOriginal >> not) hosts

    member _.Run(stop: CancellationToken) : Task =
        task {
            File.WriteAllText(csv, "seconds,subject,resource,value\n")

            while not stop.IsCancellationRequested do
                for host in hosts do
                    try
                        // A paused node does not answer, and a directory may be deleted while it is listed.
                        do! Calls.tryCall (fun () -> measure host) :> Task
                    with :? FormatException ->
                        // A process that is exiting has no figures.
                        ()

                let folder = Path.Combine(backups, "backups")
                let manifests = if Directory.Exists folder then Directory.GetFiles(folder, "*.json") else [||]
                manifests |> Array.iter (note SoakSampler.Backup)
                add (NodeId.siteName 0) Growth.backups (float manifests.Length)
                write "suite" Growth.memory (memoryOf (File.ReadAllText "/proc/self/status"))
                do! Task.Delay(TimeSpan.FromSeconds 3.0, TimeProvider.System)
        }
