/// docs/how-to/services.md, on machines with Debian and systemd.
module Regatta.EndToEnd.Tests.Packaging.MachineTests

open System
open System.IO
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes

let private commands = Page.commands "docs/how-to/services.md"
let private start = "tests/Regatta.EndToEnd.Tests/Packaging/machines.sh"

/// What the dashboard for sites asks Prometheus for, repeated until it has asked the nodes.
let private lagCheckScript =
    let dashboard = File.ReadAllText(Path.Combine(Build.repository, "docs/monitoring/dashboards/sites.json"))
    let lag = """max by (site) (regatta_staleness_seconds{job="regatta"})"""
    Expect.stringContains dashboard (lag.Replace("\"", "\\\"")) "the dashboard's query"
    let ask = $"nsenter -t ${{pid[here]}} -n curl -fsG http://127.0.0.1:9090/api/v1/query --data-urlencode 'query={lag}'"
    $"until {ask} | grep follower; do sleep 0.5; done"

let private oneMachine (scratch: TempDirectory) =
    let page = commands "Two sites on one machine"
    Expect.isLessThanOrEqual page.Length 17 "commands from an empty machine to dashboards"

    Page.run
        scratch
        [ "unshare"; "-mn" ]
        ([ $"machines={scratch.Path}"
           $". {start}"
           "ip link set lo up"
           "boot here --private-network"
           "on here sh -c 'cat > /tmp/regatta_1_all.deb' < $machines/regatta_*.deb"
           "on here sh -c 'cat > /root/page.sh' <<'PAGE'" ]
         @ Page.strictPreamble
         @ page
         @ [ "PAGE"
             "on here bash -l /root/page.sh"
             lagCheckScript
             // They run again after an upgrade that has failed.
             "broken | on here sh -c 'cat > /tmp/broken.deb && ! dpkg -i /tmp/broken.deb'"
             "on here timeout 120 sh -c 'until regatta kv put upgrade failed; do sleep 0.5; done'"
             // The nodes start with the machine, which has started when they are ready.
             "switch_off here"
             "boot here --private-network"
             "shows 'hello, world' on here regatta kv get greeting"
             "shows 'hello, world' on here regatta kv get --endpoints 127.0.0.1:8543 greeting" ])

/// Clients write while the page upgrades the nodes.
let private threeMachines (scratch: TempDirectory) =
    let page = commands "One site on three machines"
    let upgrade = page |> List.findIndexBack _.StartsWith("for n in")
    // With the page's longer election timeout: after an election, which a busy machine may cause, a write may have an unknown outcome.
    let options = [ "One site on three machines"; "Good to know" ] |> List.collect (Page.files "docs/how-to/services.md")
    File.WriteAllText(scratch.PathOf "node.yaml", String.concat "" options)
    File.WriteAllText(scratch.PathOf "regatta", $"#!/bin/sh\nexec {Build.regatta} \"$@\"\n")
    File.SetUnixFileMode(scratch.PathOf "regatta", UnixFileMode.UserRead ||| UnixFileMode.UserExecute)

    Page.run
        scratch
        [ "unshare"; "-mn" ]
        ([ $"machines={scratch.Path} PATH={scratch.Path}:$PATH"
           $". {start}"
           "connect 1 2 3"
           "cd $machines"
           "export HOME=$machines" ]
         @ List.take upgrade page
         @ [ "newer"; "while [ ! -e stop ]; do regatta kv put last \"$((++written))\" || exit 1; done > writes & writing=$!" ]
         @ List.skip upgrade page
         @ [ "touch stop"
             "wait $writing"
             "for n in 1 2 3; do on 10.0.0.$n dpkg-query -W regatta | grep newer; done"
             // The process that runs is the one of the new files.
             "for n in 1 2 3; do on 10.0.0.$n sh -c '! readlink /proc/$(systemctl show -p MainPID --value regatta-leader@node)/exe | grep deleted'; done"
             "shows \"$(grep -c revision writes)\" regatta kv get --consistency site last" ])

/// The page's first command, which compiles the native program, unless the packages are already built.
let private getPackage (scratch: TempDirectory) =
    match Environment.GetEnvironmentVariable "REGATTA_TEST_PACKAGES" with
    | null -> (commands "# Run nodes as systemd services").Head.Replace("/tmp", scratch.Path)
    | packages -> $"cp '{packages}'/regatta_*.deb {scratch.Path}"

let private services =
    testCase
        "the commands of docs/how-to/services.md install nodes on machines with systemd, and upgrade them while clients write"
        (fun () ->
            Machine.needsRoot "machines with systemd"

            for name in [ "systemd-nspawn"; "debootstrap"; "dpkg-deb"; "curl" ] do
                Machine.needsCommand "machines with systemd" name

            use scratch = new TempDirectory()
            Page.run scratch [] [ getPackage scratch; $"{start} {scratch.Path}" ]
            let trial = $"cd '{Build.repository}'; machines={scratch.Path}; . {start}; boot trial --private-network"
            let started = Machine.run (TimeSpan.FromMinutes 3.) "unshare" [ "-mn"; "bash"; "-c"; trial ]
            if started.ExitCode <> 0 then skiptest $"left out: systemd does not start in a container here: {started.Error}"
            oneMachine scratch
            threeMachines scratch)

let tests = testList "installation on machines" [ services ]
