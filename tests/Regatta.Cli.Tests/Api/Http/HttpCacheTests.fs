/// What a client with an HTTP cache sees.
module HttpCacheTests

open Expecto
open Regatta.Testing.Nodes
open Workspace

/// Caches a listing, and revalidates it before and after its event id has died.
let private expectFreshListing (shell: Shell) (killEventId: unit -> unit) =
    let list = $"{shell.Rest}/v1/kv/default?prefix=app/"
    let watch (page: Web.Response) = Web.status $"{shell.Rest}/v1/watch/default?prefix=app/&after={page.EventId}" []
    shell.Do "kv put app/k v"
    let cached = Web.get list []
    shell.Do "kv put other v"
    let valid = Web.get list [ "If-None-Match", cached.ETag ]
    Expect.equal (valid.Status, valid.ETag, watch cached) (304, cached.ETag, 200) "after a write to another prefix"
    killEventId ()
    wait (Polling.until "the end of the cached event id" (fun () -> watch cached = 410))

    for url in [ list; list + "&wait=10m" ] do
        let fresh = Web.get url [ "If-None-Match", cached.ETag ]
        Expect.equal fresh.Status 200 url
        Expect.equal (watch fresh, Web.status list [ "If-None-Match", fresh.ETag ]) (200, 304) "the new copy"

let all =
    testList
        "a cached listing"
        [ twoSites "can be watched from after a forced promotion that has kept it" (fun _ follower cut ->
              let list = $"{follower.Rest}/v1/kv/default?prefix=app/"
              follower.Do "kv put app/k v"
              let cached = Web.get list []
              cut ()
              List.iter follower.Do [ "site promote --force --old-leader-stopped --accept-loss --yes"; "kv put other v" ]
              let watch = Web.status $"{follower.Rest}/v1/watch/default?prefix=app/&after={cached.EventId}" []
              Expect.equal watch 200 "the status of the watch")

          oneSite "is sent again after a restore" (fun shell ->
              let restore () = List.iter shell.Do [ "backup create ~/backups"; "backup restore ~/backups --replace --yes" ]
              expectFreshListing shell restore)

          oneSite "is sent again after its table was recreated with the same content" (fun shell ->
              let recreate () = List.iter shell.Do [ "table delete default -y"; "table create default"; "kv put app/k v" ]
              expectFreshListing shell recreate) ]
