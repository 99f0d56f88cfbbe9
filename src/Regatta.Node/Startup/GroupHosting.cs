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

/// <summary>Opens a node's Raft groups (one per table) and its channels to the leader site, as configured by the node's options.</summary>
internal static class GroupHosting
{
    public static async Task<IGroupHost> OpenAsync(
        NodeDirectory directory, GroupHostOptions options, ILoggerFactory loggers, TimeProvider time, CancellationToken token) =>
        await GroupHost.OpenAsync(directory, options, loggers, time, token);

    /// <summary>
    /// Returns the history id for a new site. This id identifies the data that a leader site and its followers share. A leader site
    /// generates it, and a follower site fetches it from the leader site.
    /// </summary>
    public static async Task<Guid> NewHistoryAsync(
        NodeOptions options, NodeCertificates certificates, StartProgress progress, ILoggerFactory loggers, TimeProvider time,
        OpenChannel? open, CancellationToken cancellationToken)
    {
        if (options.Role == NodeRole.Leader)
            return Guid.NewGuid();
        ILogger<LeaderSiteHistory> logger = loggers.CreateLogger<LeaderSiteHistory>();
        return await WithUpstreamAsync(
            options, certificates, time, open, sites => new LeaderSiteHistory(sites, progress, time, logger).AskAsync(cancellationToken));
    }

    /// <summary>Makes calls to the configured upstream before the node's services exist.</summary>
    public static async Task<T> WithUpstreamAsync<T>(
        NodeOptions options, NodeCertificates certificates, TimeProvider time, OpenChannel? open, Func<GrpcRemoteSites, Task<T>> calls)
    {
        using ChannelSet endpoints = LeaderSiteChannels(options, certificates, isGo: false, time, open);
        using GrpcRemoteSites sites =
            new(endpoints, endpoints, certificates.LeaderSite, options, time, open, isOwnSite: static _ => false);
        return await calls(sites);
    }

    /// <summary>Opens gRPC channels to the configured addresses of the leader site.</summary>
    /// <param name="isGo">True if the leader site is known to run Go Regatta.</param>
    public static ChannelSet LeaderSiteChannels(
        NodeOptions options, NodeCertificates certificates, bool isGo, TimeProvider time, OpenChannel? open) =>
        LeaderSiteEndpoints.Open(
            options.ReplicationLeaderAddress, (int)options.ReplicationMaxReceiveBytes, (int)options.RaftNodeId, isGo,
            certificates.LeaderSite, options, time, open);

    public static GroupHostOptions Options(
        NodeOptions options, NodeCertificates certificates, Func<CancellationToken, Task<Guid>> newHistory) => new()
        {
            Log = options.Log with { OpenFiles = options.OpenFiles.FilesOfLog },
            Groups = options.Groups,
            Site = new SiteOptions
            {
                Name = options.ClusterName,
                Members = options.Members.ToDictionary(static member => member.NodeId, static member => member.Address),
                ListenAddress = options.RaftAddress,
                Certificates = certificates.Peers,
                NewHistory = options.RaftJoin ? null : newHistory,
            },
            SnapshotBytesPerSecond = options.RaftRateLimitBytes,
            Storage = options.Storage with { OpenFiles = options.OpenFiles },
            TracePath = options.RaftTraceDirectory.Length > 0 ? options.RaftTraceDirectory : null,
            Changelog = new ChangelogLimits(
                options.ChangelogMaxCount == 0 ? null : options.ChangelogMaxCount,
                options.ChangelogMaxBytes == 0 ? null : options.ChangelogMaxBytes,
                options.ChangelogMaxAge == TimeSpan.Zero ? null : options.ChangelogMaxAge),
            LowWaterBytes = options.DiskLowWaterBytes,
        };
}
