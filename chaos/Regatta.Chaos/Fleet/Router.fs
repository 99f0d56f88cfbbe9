namespace Regatta.Chaos

open System.IO
open System.Text.RegularExpressions
open System.Threading
open Regatta.Testing
open Regatta.Testing.Nodes

/// A rule of nftables for the packets that nodes send.
type PacketRule =
    | Filter of string
    | Nat of string

/// The sandbox's network namespace as router and name server, with a further namespace for each node. All of it ends with the sandbox.
module Router =
    let private routerAddress = "10.77.255.1"

    /// No host has this address.
    let deadAddress = "10.77.255.2"

    /// The port of a name server that knows no name.
    let emptyDnsPort = 5301

    /// The port of a name server that adds the dead address to each answer.
    let deadAddressDnsPort = 5302

    let address (nodeId: NodeId) = $"10.77.{nodeId.Site}.{nodeId.Node + 1}"
    let hostName (nodeId: NodeId) = $"{NodeId.name nodeId}.regatta.test"

    let private file (name: string) = Path.Combine(Path.GetTempPath(), name)
    let private namespaceOf nodeId = file $"net-{NodeId.name nodeId}"
    let private run command (arguments: string list) = Machine.runOrFail command arguments |> ignore
    let private words (line: string) = List.ofArray (line.Split ' ')
    let private nft (commands: string list) = Machine.runOrFail "nft" [ String.concat "; " commands ]

    /// The prefix of a command that runs in a node's namespace.
    let enter (nodeId: NodeId) = [ "nsenter"; $"--net={namespaceOf nodeId}" ]

    let private connect (nodeId: NodeId) =
        let link = $"node{nodeId.Site}-{nodeId.Node}"
        File.WriteAllText(namespaceOf nodeId, "")
        run "unshare" [ $"--net={namespaceOf nodeId}"; "true" ]
        run "ip" (words $"link add {link} up type veth peer name eth0 netns" @ [ namespaceOf nodeId ])
        run "ip" (words $"route add {address nodeId} dev {link}")

        let inside command = run "env" (enter nodeId @ words command)
        inside "ip link set lo up"
        // Without segmentation offload, rules see the packets that a wire would carry.
        inside "ip link set eth0 gso_max_segs 1 up"
        inside $"ip address add {address nodeId}/32 dev eth0"
        inside $"ip route add default via {routerAddress} dev eth0 onlink"

    /// Clients, checks and Prometheus find each node at its ports on 127.0.0.1, as they do without namespaces.
    let private forward (ports: Map<NodeId, Ports>) =
        [ "add table ip ports"
          "add chain ip ports outgoing { type nat hook output priority 0; }"
          "add chain ip ports leaving { type nat hook postrouting priority 0; }"
          $"add rule ip ports leaving ip saddr 127.0.0.1 ip daddr 10.77.0.0/16 snat to {routerAddress}"
          for KeyValue(nodeId, node) in ports do
              $"add rule ip ports outgoing ip daddr 127.0.0.1 tcp dport {node.Base}-{node.Rest} dnat to {address nodeId}" ]
        |> nft
        |> ignore

    let private startDns (port: int) (records: (NodeId * string) list) =
        let options = words $"--port={port} --conf-file=/dev/null --pid-file --no-resolv --no-hosts --local=/#/"
        run "dnsmasq" (options @ [ for nodeId, ip in records -> $"--host-record={hostName nodeId},{ip}" ])

    /// Hides a file of /etc, in the sandbox only.
    let private overrideEtcFile (name: string) (text: string) =
        File.WriteAllText(file name, text + "\n")
        run "mount" [ "--bind"; file name; $"/etc/{name}" ]

    /// Call it once.
    let start (ports: Map<NodeId, Ports>) =
        if not Sandbox.isInside then invalidOp "outside the sandbox, the router would change the machine's network"
        File.WriteAllText("/proc/sys/net/ipv4/ip_forward", "1")
        File.WriteAllText("/proc/sys/net/ipv4/conf/all/route_localnet", "1")
        run "ip" (words $"address add {routerAddress}/32 dev lo")
        Seq.iter connect ports.Keys
        forward ports
        let records = [ for nodeId in ports.Keys -> nodeId, address nodeId ]
        startDns 53 records
        startDns emptyDnsPort []
        startDns deadAddressDnsPort ([ for nodeId in ports.Keys -> nodeId, deadAddress ] @ records)
        overrideEtcFile "resolv.conf" $"nameserver {routerAddress}"
        overrideEtcFile "nsswitch.conf" "hosts: files dns"

    let private tableCount = ref 0

    /// Applies rules, all at once. The result removes them, and returns the sum of their counters of packets. Thread-safe.
    let apply (rules: PacketRule list) : unit -> int64 =
        let table = $"ip fault{Interlocked.Increment &tableCount.contents}"

        [ $"add table {table}"
          $"add chain {table} filtering {{ type filter hook prerouting priority -150; }}"
          $"add chain {table} translating {{ type nat hook prerouting priority -100; }}"
          for rule in rules do
              match rule with
              | Filter text -> $"add rule {table} filtering {text}"
              | Nat text -> $"add rule {table} translating {text}" ]
        |> nft
        |> ignore

        fun () ->
            let listed = nft [ $"list table {table}" ]
            nft [ $"delete table {table}" ] |> ignore
            Regex.Matches(listed, @"counter packets (\d+)") |> Seq.sumBy (fun m -> int64 m.Groups[1].Value)

    /// The statement that sends a DNS query to another port of the router.
    let toDnsPort (port: int) = $"dnat to {routerAddress}:{port}"
