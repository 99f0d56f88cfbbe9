/// Real programs that were written for etcd run against both sites, with the recipes of docs/how-to/etcd-programs.md.
module Regatta.EndToEnd.Tests.Etcd.ProgramTests

open System
open System.IO
open System.Text.Json
open System.Threading.Tasks
open Expecto
open Regatta.Protocol.Etcd
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.EndToEnd.Tests.Etcd.Servers
open Regatta.EndToEnd.Tests.Etcd.Site

let private put (ports: Ports) (key: string) (value: string) =
    use client = new EtcdClient(ports.Etcd)
    client.Kv.Put(PutRequest(Key = text key, Value = text value), options ()) |> ignore

/// What a command prints; also if it fails, as it does while a server starts.
let output file arguments = (Machine.run (TimeSpan.FromMinutes 1.) file arguments).Out.Trim()

let fetch (arguments: string list) = output "curl" ([ "-s"; "--noproxy"; "*" ] @ arguments)
let status (url: string) = fetch [ "-o"; "/dev/null"; "-w"; "%{http_code}"; url ]

let write (scratch: TempDirectory) (name: string) (content: string) =
    File.WriteAllText(scratch.PathOf name, content)
    scratch.PathOf name

/// Runs a test with a leader site and a follower site. It gets the two in each order, and a name for that round.
let private bothWays name (commands: string list) (test: Ports -> Ports -> string -> Task<unit>) =
    testCase name (fun () ->
        for command in commands do
            Machine.needsCommand name command

        (withProcesses (1, 1) [] (fun sites ->
            task {
                do! test sites.Leader.Head sites.Follower "one"
                do! test sites.Follower sites.Leader.Head "two"
            }))
            .GetAwaiter()
            .GetResult())

let private etcd3gw =
    bothWays "etcd3gw reads, writes, watches and locks" [ "/usr/bin/python3" ] (fun localSite remoteSite name ->
        task {
            let script =
                $"""
import etcd3gw
near, far = [etcd3gw.Etcd3Client(host="127.0.0.1", port=port, api_path="/v3/") for port in ({localSite.Etcd}, {remoteSite.Etcd})]
near.put("{name}/a", "1")
revision = int(far.get("{name}/a", metadata=True)[0][1]["mod_revision"])
events, cancel = far.watch_prefix("{name}/", start_revision=revision + 1)
print(near.replace("{name}/a", "1", "2"), near.create("{name}/a", "3"), next(events)["kv"]["value"])
cancel()
lease = near.lease(60)
near.put("{name}/leased", "x", lease)
print(lease.refresh() > 0, lease.keys(), lease.revoke(), len(far.get_prefix("{name}/")))
with near.lock("{name}") as held:
    print(held.is_acquired(), far.lock("{name}").acquire(), len(near.members()))
"""

            let expected = $"True False b'2'\nTrue [b'{name}/leased'] True 1\nTrue False 1\n"
            Expect.equal (Machine.runOrFail "/usr/bin/python3" [ "-c"; script ]) expected "what the script prints"
        })

let private coreDns =
    bothWays "CoreDNS answers with a record that was written at the other site" [ "coredns"; "dig" ] (fun localSite remoteSite name ->
        task {
            use scratch = new TempDirectory()
            use programPorts = Ports.Take()

            let zone =
                $"example.test:{programPorts.Clients} {{\n bind 127.0.0.1\n etcd {{\n  endpoint http://127.0.0.1:{localSite.Etcd}\n }}\n}}\n"

            use server = new BackgroundProcess("coredns", [ "-conf"; write scratch "Corefile" zone ])
            let resolve () = output "dig" [ "+short"; "+tcp"; "-p"; $"{programPorts.Clients}"; "@127.0.0.1"; $"{name}.example.test" ]
            put remoteSite $"/skydns/test/example/{name}" """{"host":"192.0.2.1"}"""
            do! server.WaitUntil("the record", (fun () -> resolve () = "192.0.2.1"))
            put remoteSite $"/skydns/test/example/{name}" """{"host":"192.0.2.2"}"""
            Expect.equal (resolve ()) "192.0.2.2" "a change is seen at once"
        })

let private traefik =
    bothWays "Traefik follows a route that is changed at the other site" [ "traefik" ] (fun localSite remoteSite name ->
        task {
            use programPorts = Ports.Take()
            put remoteSite $"{name}/http/services/node/loadbalancer/servers/0/url" $"http://127.0.0.1:{remoteSite.Etcd}"
            put remoteSite $"{name}/http/routers/node/service" "node"
            put remoteSite $"{name}/http/routers/node/rule" "Path(`/version`)"

            let arguments =
                [ $"--entrypoints.web.address=127.0.0.1:{programPorts.Clients}"
                  $"--providers.etcd.endpoints=127.0.0.1:{localSite.Etcd}"
                  $"--providers.etcd.rootkey={name}"
                  "--global.checknewversion=false" ]

            use server = new BackgroundProcess("traefik", arguments)
            let routes () = [ for path in [ "version"; "livez" ] -> status $"http://127.0.0.1:{programPorts.Clients}/{path}" ]
            do! server.WaitUntil("the first route", (fun () -> routes () = [ "200"; "404" ]))
            put remoteSite $"{name}/http/routers/node/rule" "Path(`/livez`)"
            do! server.WaitUntil("the changed route", (fun () -> routes () = [ "404"; "200" ]))
        })

let private vaultServer (scratch: TempDirectory) (path: string) (site: Ports) (programPorts: Ports) =
    let settings =
        $"""
storage "etcd" {{
  address = "http://127.0.0.1:{site.Etcd}"
  path = "/{path}/"
  ha_enabled = "true"
}}
listener "tcp" {{
  address = "127.0.0.1:{programPorts.Clients}"
  cluster_address = "127.0.0.1:{programPorts.Raft}"
  tls_disable = true
}}
api_addr = "http://127.0.0.1:{programPorts.Clients}"
cluster_addr = "https://127.0.0.1:{programPorts.Raft}"
disable_mlock = true
"""

    new BackgroundProcess("vault", [ "server"; "-config"; write scratch $"{programPorts.Clients}.hcl" settings ])

let private vault =
    bothWays "the standby Vault at the other site takes over when the active one is killed" [ "vault" ] (fun first second path ->
        task {
            use scratch = new TempDirectory()
            use firstPorts = Ports.Take()
            use other = Ports.Take()
            let url (ports: Ports) (call: string) = $"http://127.0.0.1:{ports.Clients}/v1/{call}"
            let answers code ports () = status (url ports "sys/health") = code
            use active = vaultServer scratch path first firstPorts
            use standby = vaultServer scratch path second other
            do! active.WaitUntil("a Vault that is not initialized", answers "501" firstPorts)
            use keys = JsonDocument.Parse(fetch [ url firstPorts "sys/init"; "-d"; """{"secret_shares":1,"secret_threshold":1}""" ])

            let unseal ports =
                fetch [ url ports "sys/unseal"; "-d"; $"""{{"key":"{keys.RootElement.GetProperty("keys").[0]}"}}""" ] |> ignore

            let token = [ "-H"; $"""X-Vault-Token: {keys.RootElement.GetProperty "root_token"}""" ]
            unseal firstPorts
            do! active.WaitUntil("an active Vault", answers "200" firstPorts)
            do! standby.WaitUntil("a sealed Vault", answers "503" other)
            unseal other
            do! standby.WaitUntil("a standby Vault", answers "429" other)
            fetch (token @ [ url firstPorts "cubbyhole/kept"; "-d"; """{"answer":"42"}""" ]) |> ignore
            active.Kill()
            do! standby.WaitUntil("the takeover", answers "200" other)
            Expect.stringContains (fetch (token @ [ url other "cubbyhole/kept" ])) "\"answer\":\"42\"" "the secret"
        })

let tests = testList "programs" [ etcd3gw; coreDns; traefik; vault ]
