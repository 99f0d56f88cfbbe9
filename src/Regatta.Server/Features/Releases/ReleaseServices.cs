using Microsoft.Extensions.DependencyInjection;
using Regatta.Server.Catalogue;
using Regatta.Server.Composition;
using Regatta.Server.Features.Releases.Readers;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Features.Releases.Redirects;
using Regatta.Server.Health;
using Regatta.Server.Kv;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Lifecycle;
using Regatta.Server.Operations.Diagnostics;

namespace Regatta.Server.Features.Releases;

internal static class ReleaseServices
{
    /// <summary>Releases the changes of a staged table ring by ring, and serves each site's readers from the table of its ring.</summary>
    public static IServiceCollection AddReleases(this IServiceCollection services) => services
        .Add<ReleaseAuthorizer>()
        .Add<ReleaseAdmission>()
        .AddAs<IWriteGuard, StagedWriteGuard>()
        .AddAs<IRestoreGuard, StagedTableRestoreGuard>()
        .Add<ReleaseRouter>()
        .Add<ReleaseHealthSummarizer>()
        .Add<ReleaseHealth>()
        .AddSiteFindings<ReleaseHealth>()
        .AddReportPart<ReleaseHealth>()
        .AddSingleton<IRevisionVisibility, RingRevisionVisibility>()
        .AddSingleton<ITimelineSource, ReleaseTimelineSource>()
        .Add<StagedTables>()
        .Add<ReleaseStateCommitter>()
        .Add<RingTableUpdater>()
        .Add<RingTableReconciler>()
        .Add<ReleaseController>()
        .Add<ReleaseOperations>()
        .Add<ReleaseQueries>()
        .Add<ReleaseStarter>()
        .Add<DraftComparison>()
        .AddAs<IReadSources, RingAlias>()
        .AddAs<IRedirectCheck, RingRedirectCheck>()
        .AddAs<IReadObserver, ReleaseFeedbackCollector>()
        .Add<ReleaseAckHandler>()
        .AddLoop<RingAlias>(static alias => alias.MonitorRedirectsAsync)
        .AddLoop<RingTableReconciler>(static tables => tables.RunAsync)
        .AddLoop<ReleaseController>(static controller => controller.RunAsync);
}
