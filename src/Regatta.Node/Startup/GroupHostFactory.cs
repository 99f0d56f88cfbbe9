using Microsoft.Extensions.Logging;
using Regatta.Api.RemoteSites;
using Regatta.Node.Options;
using Regatta.Protocol.Channels;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Stores;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.Site;

namespace Regatta.Node.Startup;

/// <summary>Opens the Raft groups in a node's data directory. Tests replace it to inject failures.</summary>
internal delegate Task<IGroupHost> OpenGroups(
    NodeDirectory directory, GroupHostOptions options, ILoggerFactory loggers, TimeProvider time, CancellationToken cancellationToken);

internal static class GroupHostFactory
{
    public static async Task<IGroupHost> OpenAsync(
        NodeDirectory directory, GroupHostOptions options, ILoggerFactory loggers, TimeProvider time, CancellationToken token) =>
        await GroupHost.OpenAsync(directory, options, loggers, time, token);

    /// <summary>A leader site generates the history id, and a follower site fetches it.</summary>
    public static async Task<Guid> GetNewHistoryIdAsync(
        NodeOptions options, NodeCertificates certificates, StartupStatus progress, ILoggerFactory loggers, TimeProvider time,
        OpenChannel? openChannel, CancellationToken cancellationToken)
    {
        if (options.Role == NodeRole.Leader)
            return Guid.NewGuid();
        ILogger<HistoryIdFetcher> logger = loggers.CreateLogger<HistoryIdFetcher>();
        return await WithUpstreamAsync(
            options, certificates, time, openChannel,
            sites => new HistoryIdFetcher(sites, progress, time, logger).FetchAsync(cancellationToken));
    }

    /// <summary>Makes calls to the configured upstream before the node's services exist.</summary>
    public static async Task<T> WithUpstreamAsync<T>(
        NodeOptions options, NodeCertificates certificates, TimeProvider time, OpenChannel? openChannel,
        Func<GrpcRemoteSites, Task<T>> action)
    {
        using ChannelSet endpoints = OpenLeaderSiteChannels(options, certificates, isGo: false, time, openChannel);
        using GrpcRemoteSites sites =
            new(endpoints, endpoints, certificates.InterSiteCertificates, options, time, openChannel, isLocalSite: static _ => false);
        return await action(sites);
    }

    /// <param name="isGo">True if the leader site is known to run Go Regatta.</param>
    public static ChannelSet OpenLeaderSiteChannels(
        NodeOptions options, NodeCertificates certificates, bool isGo, TimeProvider time, OpenChannel? openChannel) =>
        LeaderSiteChannelFactory.Open(
            options.ReplicationLeaderAddress, (int)options.ReplicationMaxReceiveBytes, (int)options.RaftNodeId, isGo,
            certificates.InterSiteCertificates, options, time, openChannel, waitsForSlowLookup: false);

    public static GroupHostOptions CreateOptions(
        NodeOptions options, NodeCertificates certificates, Func<CancellationToken, Task<Guid>> newHistory) => new()
        {
            Log = options.Log with { MaxOpenFiles = options.OpenFiles.MaxRaftLogFiles },
            Groups = options.Groups,
            Site = new SiteOptions
            {
                Name = options.ClusterName,
                Members = options.Members.ToDictionary(static member => member.NodeId, static member => member.Address),
                ListenAddress = options.RaftAddress,
                Certificates = certificates.PeerCertificates,
                GetHistoryId = options.RaftJoin ? null : newHistory,
                CheckInitRequest = options.NeedsSiteInit ? request => SiteInit.FindObstacle(options, request) : null,
            },
            SnapshotBytesPerSecond = options.RaftSnapshotBytesPerSecond,
            Storage = options.Storage with { OpenFiles = options.OpenFiles },
            RaftTraceDirectory = options.RaftTraceDirectory.Length > 0 ? options.RaftTraceDirectory : null,
            Changelog = GetChangelogLimits(options),
            LowWaterBytes = options.DiskLowWaterBytes,
        };

    private static ChangelogLimits GetChangelogLimits(NodeOptions options) => new(
        options.ChangelogMaxCount == 0 ? null : options.ChangelogMaxCount,
        options.ChangelogMaxBytes == 0 ? null : options.ChangelogMaxBytes,
        options.ChangelogMaxAge == TimeSpan.Zero ? null : options.ChangelogMaxAge);
}
