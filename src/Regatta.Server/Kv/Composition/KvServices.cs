using Microsoft.Extensions.DependencyInjection;
using Regatta.Server.Composition;
using Regatta.Server.Kv.Conditional;
using Regatta.Server.Kv.History;
using Regatta.Server.Kv.Leases;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Watches;
using Regatta.Server.Kv.Writes;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Peers;

namespace Regatta.Server.Kv.Composition;

internal static class KvServices
{
    public static IServiceCollection AddKv(this IServiceCollection services) => services
        .Add<DryRunProposals>()
        .Add<HotKeyTracker>()
        .Add<WatchStartCheck>()
        .Add<TrafficCounters>()
        .Add<WritePipeline>()
        .Add<LeaderSiteWrites>()
        .Add<ForwardedWrites>()
        .Add<WriteOriginStamper>()
        .Add<ReadOnlyCheck>()
        .Add<FreezeCheck>()
        .Add<ReservedLockCheck>()
        .AddDefault<IWriteGuard, NoWriteGuard>()
        .AddDefault<IWriteLimiter, NoWriteLimiter>()
        .Add<ReplacedTableReads>()
        .Add<ReadPipeline>()
        .Add<LocalReads>()
        .Add<SortedReads>()
        .Add<TxnWorkLimiter>()
        .Add<ReplyMemoryReserver>()
        .Add<WatchHub>()
        .Add<PagedKeyListings>()
        .Add<LongPollReads>()
        .Add<ConditionalWrites>()
        .AddDefault<IRedirectCheck, NoRedirectCheck>()
        .Add<ReadSourceSelector>()
        .Add<LessorClient>()
        .Add<RenewalBatcher>()
        .Add<LeaseOperations>()
        .Add<Lessor>()
        .AddAs<IPeerRequestHandler, LeasePeerHandler>()
        .Add<LockAndElectionQueue>()
        .Add<TableHistory>()
        .Add<TableDiffer>()
        .Add<KeyReverts>()
        .Add<RevisionLogPager>()
        .AddSingleton(static provider => ReadScheduler.ForThisMachine(provider.GetRequiredService<ServerOptions>().HeapBytes / 12))
        .AddSingleton(static provider => new CatchUpOptions(provider.GetRequiredService<ReadScheduler>().WaitForTurnAsync))
        .Add<OpenWatchStreams>()
        .AddSingleton<ILeaseTimeSaver>(static provider => provider.GetRequiredService<Lessor>());
}
