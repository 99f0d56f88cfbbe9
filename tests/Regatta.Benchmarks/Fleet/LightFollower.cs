using Grpc.Core;
using Regatta.Api.RemoteSites;
using Regatta.Benchmarks.Sites;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Regatta.Server.Health.Reports;
using MetadataClient = Regatta.Protocol.Replication.Metadata.MetadataClient;

namespace Regatta.Benchmarks.Fleet;

/// <summary>
/// A follower site that keeps only the revision of each table. It pulls, probes and reports with a node's own clients. Unlike a node, it
/// does not gossip, pull the catalogue, compare chain hashes or change its upstream.
/// </summary>
internal sealed class LightFollower(string name, Uri upstream, int tables, Arrivals arrivals)
{
    private static readonly TimeProvider Time = TimeProvider.System;
    private static readonly TimeSpan ProbeInterval = TimeSpan.FromMilliseconds(200);
    private static readonly TimeSpan ReportInterval = TimeSpan.FromSeconds(2);
    private static readonly TimeSpan RetryDelay = TimeSpan.FromSeconds(1);

    private static readonly ChannelSettings Settings = new()
    {
        ConnectTimeout = TimeSpan.FromSeconds(3),
        PingDelay = TimeSpan.FromSeconds(5),
        PingTimeout = TimeSpan.FromSeconds(5),
        MaxReceiveBytes = null,
        StreamWindowBytes = 2 << 20,
        Clock = Time,
        FormatVersion = Core.WireVersion.Current,
    };

    /// <summary>How often a stream has started to deliver the first table.</summary>
    public int ConnectionCount { get; private set; }

    /// <summary>Runs until it is cancelled.</summary>
    /// <exception cref="InvalidDataException">A revision was missed or repeated.</exception>
    public async Task RunAsync(CancellationToken stopping)
    {
        // Sites do not probe and report in step.
        await Task.Delay(ReportInterval * Random.Shared.NextDouble(), Time, stopping);
        using ChannelSet channel = new([upstream], Settings);
        using ReplicationStreamClient client = new(channel, Time);
        await Task.WhenAll([
            RepeatAsync(() => client.ProbeWatermarksAsync(stopping), ProbeInterval, stopping),
            ReportAsync(channel, stopping),
            .. Enumerable.Range(0, tables).Select(table => PullAsync(client, table, stopping)),
        ]);
    }

    private static async Task RepeatAsync(Func<Task> step, TimeSpan interval, CancellationToken stopping)
    {
        for (; ; await Task.Delay(interval, Time, stopping))
        {
            try
            {
                await step();
            }
            catch (Exception e) when (e is LeaderSiteException or RpcException or OperationCanceledException)
            {
                // The next step reconnects.
            }
        }
    }

    private Task PullAsync(ReplicationStreamClient client, int table, CancellationToken stopping)
    {
        // The upstream's refusal tells the real incarnation.
        FeedPosition position = new(1, new Incarnation(Guid.NewGuid(), 0), Chain: null);
        return RepeatAsync(FollowAsync, RetryDelay, stopping);

        async Task FollowAsync()
        {
            int items = 0;
            await foreach (PulledItem pulled in client.PullTableChangesAsync(RegattaSite.TableName(table), position, stopping))
            {
                if (pulled.Item is FeedItem.Diverged diverged)
                    position = position with { Incarnation = diverged.LeaderIncarnation };
                else if (table == 0 && items++ == 0)
                    ConnectionCount++;
                foreach (RevisionedCommand change in (pulled.Item as FeedItem.Commands)?.Items ?? [])
                {
                    if (change.Revision != position.NextRevision)
                        throw new InvalidDataException($"{name} got revision {change.Revision} instead of {position.NextRevision}");
                    position = position with { NextRevision = change.Revision + 1 };
                    arrivals.Add(table, change.Revision);
                }
            }
        }
    }

    private Task ReportAsync(ChannelSet channel, CancellationToken stopping)
    {
        HealthReportCache reports = new(Time);
        HealthReportSender sender = new(
            reports,
            (batch, token) => new MetadataClient(channel.Current.Invoker).SendReportsAsync(batch, cancellationToken: token).ResponseAsync,
            Time);
        SiteReport report =
            new() { Id = CommandProtoMapper.Id(Guid.NewGuid()), Name = name, Endpoint = name, Nodes = 1, NodesConnected = 1 };
        return RepeatAsync(SendAsync, ReportInterval, stopping);

        Task SendAsync()
        {
            sender.AddLocal(
                new(report) { AgeMs = 0, Tables = (uint)tables, StalenessMs = (ulong)Random.Shared.Next(200, 400) }, reports.Uptime);
            return sender.SendAsync(stopping);
        }
    }
}
