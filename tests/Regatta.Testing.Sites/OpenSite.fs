/// Leader sites without access rules, for nodes with TLS. Such a site was created without TLS, or by 1.0.0-rc.3.
module Regatta.Testing.Sites.OpenSite

open System
open System.Collections.Immutable
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Storage.DataDirectory
open Regatta.Tables.Hosting

/// Leaves empty directories as they are just after node 1 has created the site. They are in the order of their nodes' ids.
let create (directories: string list) =
    let openDirectory (index: int) (path: string) = NodeDirectory.OpenOrCreate(path, NodeRole.Leader, int64 index + 1L)
    let stores = directories |> List.mapi (fun index path -> using (openDirectory index path) _.Identity.StoreId)
    use first = openDirectory 0 directories.Head
    // A node has its Raft log before it belongs to a site.
    let host =
        GroupHost.OpenAsync(first, GroupHostOptions(), NullLoggerFactory.Instance, TimeProvider.System).GetAwaiter().GetResult()

    host.DisposeAsync().AsTask().GetAwaiter().GetResult()

    if stores.Length = 1 then
        first.BootstrapSingleNodeSite(Guid.NewGuid())
    else
        first.Join(Guid.NewGuid(), ImmutableArray.CreateRange stores)
