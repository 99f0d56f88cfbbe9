namespace Regatta.Chaos

/// How operators learn of a fault that lasts.
type ExpectedAlert =
    /// The first alert that fires is one of these.
    | Fires of alerts: string list
    /// All of these fire, before any other one.
    | FiresAll of alerts: string list
    /// The site may cope with it. If it does not, one of these alerts fires.
    | MayFire of alerts: string list * reason: string
    /// Nobody needs to know, or no node can: the reason.
    | Silent of reason: string
    /// `alerts` cannot check it, with its two sites and its divided time: the reason.
    | Skipped of reason: string

/// The expected alert of docs/monitoring/alerts.yaml for each kind of fault. chaos/README.md shows the same table.
module ExpectedAlerts =
    let all: (ExpectedAlert * string list) list =
        [ Fires [ "RegattaSiteRefusesWrites" ],
          [ "kill-majority"
            "kill-site"
            "kill-everything"
            "pause-majority"
            "pause-site"
            "power-loss-site"
            "power-loss-everywhere"
            "partition-all"
            "partition-ring" ]
          Fires [ "RegattaNodeNotReady" ],
          [ "kill-leader"
            "kill-puller"
            "kill-node"
            "kill-in-the-start"
            "pause-leader"
            "pause-puller"
            "pause-node"
            "terminate-node"
            "power-loss-node"
            "sync-error"
            "damaged-log"
            "truncated-log"
            "bit-rot" ]
          FiresAll [ "RegattaNodeNotReady"; "RegattaNodeStalled" ],
          [ "partition-halves"
            "partition-one-way"
            "isolate-leader"
            "mute-leader"
            "isolate-follower-node"
            "site-down"
            "sync-hang"
            "drop-halves"
            "drop-one-way"
            "wan-drop-one-way"
            "dns-timeout"
            "dns-unknown" ]
          // It depends on whether one of the disconnected nodes leads a table.
          Fires [ "RegattaNodesDisconnected"; "RegattaNodeNotReady"; "RegattaNodeStalled" ],
          [ "partition-bridge"; "node-down"; "node-reset"; "node-timeout"; "drop-partial" ]
          FiresAll [ "RegattaSiteIsStale"; "RegattaNodeStalled" ], [ "isolate-site"; "left-behind"; "slow-follower"; "wan-drop-all" ]
          Fires [ "RegattaDiskLow" ], [ "disk-nearly-full"; "follower-disks-full" ]
          // A node that finds no space for its log stops, perhaps before it has told the others.
          Fires [ "RegattaDiskLow"; "RegattaNodeNotReady" ], [ "disk-full" ]
          Fires [ "RegattaDiskSlow" ], [ "sync-slow" ]
          Silent "Nodes cannot see the links of clients. Monitor the clients, too.",
          [ "client-latency"
            "client-bandwidth"
            "client-slow-close"
            "client-timeout"
            "client-reset"
            "client-slicer"
            "client-limit"
            "client-down"
            "isolate-clients" ]
          Silent "The nodes stay connected. Writes take longer.",
          [ "node-latency"; "node-slicer"; "site-latency"; "site-slicer"; "drop-random"; "wan-drop-random" ]
          Silent "The node connects to the name's other address, so clients notice nothing.", [ "dns-dead-address" ]
          Silent "The nodes connect again, with smaller packets.", [ "drop-large"; "wan-drop-large" ]
          MayFire(
              [ "RegattaNodeNotReady"; "RegattaNodeStalled" ],
              "Some data still passes. If that is too little, the node falls behind or is cut off, and says so."
          ),
          [ "node-bandwidth"
            "node-slow-close"
            "node-limit"
            "site-bandwidth"
            "site-slow-close"
            "site-timeout"
            "site-reset"
            "site-limit" ]
          Silent "Follower sites use another node of the leader site, so clients notice nothing.", [ "isolate-source" ]
          Silent "The nodes recover by themselves within a minute.", [ "rolling-restart"; "wiped-disk"; "wiped-site"; "restored-disk" ]
          Skipped "The site is stopped for a minute, to restore its disks by hand.", [ "restored-majority" ]
          Skipped "These two sites have no relay.", [ "relay-cut"; "relay-stall"; "relay-pause"; "relay-kill" ]
          Silent "No guarantee depends on the time of day.", [ "clock-flicker" ]
          MayFire([ "RegattaClockSkew" ], "Clocks may differ by up to a minute."),
          [ "clock-forward"; "clock-back"; "clocks-apart"; "clock-years" ]
          Silent "Somebody does it on purpose.", [ "move-leader"; "move-leader-site"; "table-incarnations" ] ]

    let find (nemesis: string) = all |> List.find (fun (_, nemeses) -> List.contains nemesis nemeses) |> fst
