using System.Collections.Immutable;
using static Regatta.Benchmarks.Sweep.KeySet;
using static Regatta.Benchmarks.Sweep.SweepRow;

namespace Regatta.Benchmarks.Sweep;

/// <summary>The rows of the sweep. A row can rewrite the keys of its setup, but must not delete them or change their sizes.</summary>
internal static class SweepRows
{
    public static readonly ImmutableArray<SweepRow> All =
    [
        Row("get 128 B", 64, static c => c.GetAsync(Of128B)),
        Row("get 128 B, linearizable", 64, static c => c.GetLinearizableAsync(Of128B)),
        Row("get 128 B, linearizable, alone", 1, static c => c.GetLinearizableAsync(Of128B)),
        Row("get 4 kB", 16, static c => c.GetAsync(Of4kB)),
        Row("get 100 kB", 4, static c => c.GetAsync(Of100kB)),
        Row("get 1 MB", 1, static c => c.GetAsync(Of1MB)),
        Row("get 100 keys in a transaction", 4, static c => c.GetInTransactionAsync(Of128B, 100)),
        Row("get 128 B as JSON", 16, static c => c.GetAsJsonAsync(Of128B)),

        Row("list 10 keys", 16, static c => c.ListAsync(Of128B, 10)),
        Row("list 1,000 keys", 4, static c => c.ListAsync(Of128B, 1_000)),
        Row("list 500 keys of 4 kB", 1, static c => c.ListAsync(Of4kB, 500)),
        Row("list 100,000 keys in pages", 1, static c => c.ListInPagesAsync(Of128B, revision: 0)),
        Row("list 1,000 names of 100 kB values", 1, static c => c.ListAllNamesAsync(Of100kB)),
        Row("list 5,000 names of 4 kB values", 1, static c => c.ListNamesAsync(Of4kB, 5_000)),
        Row("list the last of 100,000 keys", 1, static c => c.ListLastAsync(Of128B)),
        Row("list 1,000 keys as JSON", 1, static c => c.ListAsJsonAsync(Of128B, 1_000)),
        InThePast("list 10,000 keys at an old revision", static (c, keys, revision) => c.ListInPagesAsync(keys, revision)),
        Row("count 50,000 keys", 1, static c => c.CountAsync(Of128B, 50_000)),
        Row("count 500 keys of 100 kB", 1, static c => c.CountAsync(Of100kB, 500)),

        Row("put 128 B", 64, static c => c.PutAsync(Of128B)),
        Row("put 128 B, alone", 1, static c => c.PutAsync(Of128B)),
        Row("put 4 kB", 16, static c => c.PutAsync(Of4kB)),
        Row("put 100 kB", 4, static c => c.PutAsync(Of100kB)),
        Row("put 1 MB", 1, static c => c.PutAsync(Of1MB)),
        Row("put 100 keys in a transaction", 4, static c => c.PutInTransactionAsync(Of128B, 100)),
        Row("put 4 kB if unchanged, after a get", 16, static c => c.PutIfUnchangedAsync(Of4kB)),
        Row("put 1,000 keys and delete their prefix", 1, static c => c.FillAndDeleteAsync(new("brief", 1_000, 128))),
        Row("queue: add, read the head, delete", 1, static c => c.PassThroughQueueAsync(new("queue", 1, 128))),
        Row("lease: grant, put, revoke", 16, static c => c.PutWithLeaseAsync(new("leased", 1, 128))),

        InThePast("watch 10,000 past events", static (c, keys, revision) => c.CatchUpAsync(keys, revision, hasPrevKv: false)),
        InThePast("watch 10,000 past events with prev_kv", static (c, keys, revision) => c.CatchUpAsync(keys, revision, hasPrevKv: true)),
        new("watch: 128 B to 300 streams", 1, static c => c.PrepareDeliveryAsync(new("watched", 1, 128), streams: 300)),
        new("watch: 100 kB to 100 streams", 1, static c => c.PrepareDeliveryAsync(new("watched", 1, 100_000), streams: 100)),

        OwnConnections("get 128 B", static c => c.GetAsync(Of128B)),
        OwnConnections("get 128 B, linearizable", static c => c.GetLinearizableAsync(Of128B)),
        OwnConnections("put 128 B", static c => c.PutAsync(Of128B)),

        OwnApi("regatta.v1: get 128 B", 64, static c => c.GetThroughOwnApiAsync(Of128B, isLinearizable: false)),
        OwnApi("regatta.v1: get 128 B, linearizable", 64, static c => c.GetThroughOwnApiAsync(Of128B, isLinearizable: true)),
        OwnApi("regatta.v1: get 100 kB", 4, static c => c.GetThroughOwnApiAsync(Of100kB, isLinearizable: false)),
        OwnApi("regatta.v1: list 1,000 keys", 4, static c => c.ListThroughOwnApiAsync(Of128B, 1_000)),
        OwnApi("regatta.v1: put 128 B", 64, static c => c.PutThroughOwnApiAsync(Of128B)),
        OwnApi("regatta.v1: put 100 kB", 4, static c => c.PutThroughOwnApiAsync(Of100kB)),
        OwnApi("HTTP: get 128 B", 16, static c => c.GetOverHttpAsync(Of128B)),
        OwnApi("HTTP: get 100 kB", 4, static c => c.GetOverHttpAsync(Of100kB)),
        OwnApi("HTTP: put 128 B", 16, static c => c.PutOverHttpAsync(Of128B)),

        DotNetClient("get 128 B", 64, static c => c.GetThroughClientAsync(Of128B)),
        DotNetClient("get 100 kB", 4, static c => c.GetThroughClientAsync(Of100kB)),
        DotNetClient("list 1,000 keys", 4, static c => c.ListThousandThroughClientAsync(Of128B)),
        DotNetClient("put 128 B", 64, static c => c.PutThroughClientAsync(Of128B)),

        AtFollowerSite("get 128 B", static c => c.GetThroughOwnApiAsync(Of128B, isLinearizable: false)),
        AtFollowerSite("get 128 B, linearizable", static c => c.GetThroughOwnApiAsync(Of128B, isLinearizable: true)),
        AtFollowerSite("put 128 B", static c => c.PutThroughOwnApiAsync(Of128B)),

        Secure("get 128 B", 64, static c => c.GetAsync(Of128B)),
        Secure("get 100 kB", 4, static c => c.GetAsync(Of100kB)),
        Secure("put 128 B", 64, static c => c.PutAsync(Of128B)),

        new("100 tables: put 128 B", 200, static c => c.PrepareTablesAsync(new("spread", 1_000, 128), tables: 100))
        {
            Setup = SweepSetup.ManyTables,
            // For a minute after a write, the periodic checks of so many tables alone exceed what counts as idle elsewhere.
            Meter = Meter.ProcessorTime with { IdleGrowth = 60_000 },
        },

        new("disk: put 1 MB, changelog at its limit", 1, static c => c.PrepareRewritesAtChangelogLimitAsync(Incompressible))
        {
            Setup = SweepSetup.FullChangelog,
            Meter = Meter.WrittenBytes(Incompressible.ValueBytes),
            CallsPerTurn = 2 * Incompressible.Count,
        },
    ];

    private static SweepRow OwnConnections(string name, SweepCall call) =>
        Row($"64 connections: {name}", 64, call) with { Connections = 64 };

    private static SweepRow OwnApi(string name, int callers, SweepCall call) =>
        Row(name, callers, call) with { Setup = SweepSetup.NoEtcdPort };

    private static SweepRow DotNetClient(string name, int callers, SweepCall call) =>
        OwnApi($".NET client: {name}", callers, call) with { Meter = Meter.ProcessorTimeWithClient };

    private static SweepRow AtFollowerSite(string name, SweepCall call) =>
        Row($"follower site: {name}", 64, call) with { Setup = SweepSetup.FollowerSite };

    private static SweepRow Secure(string name, int callers, SweepCall call) =>
        Row($"TLS and rules: {name}", callers, call) with { Setup = SweepSetup.Secure };

    /// <summary>Writes 10,000 keys twice. The call gets them, and the revision in between.</summary>
    private static SweepRow InThePast(string name, Func<Caller, KeySet, long, Task> call) => new(name, 1, async preparing =>
    {
        KeySet keys = new("twice", 10_000, 128);
        await preparing.FillAsync(keys);
        long revision = (await preparing.RangeAsync(new() { Key = keys.Key(0) }, 1, keys.ValueBytes)).Header.Revision;
        await preparing.FillAsync(keys);
        return caller => call(caller, keys, revision);
    });
}
