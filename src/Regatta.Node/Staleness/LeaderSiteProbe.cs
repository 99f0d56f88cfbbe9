using Google.Protobuf;
using Grpc.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.RaftLog;
using Regatta.Replication;
using Metadata = Regatta.Protocol.Replication.Metadata;

namespace Regatta.Node;

/// <summary>
/// At a follower site: requests freshness watermarks from the leader site or, if none of its nodes answers, from the other nodes of this
/// site. Thread-safe.
/// </summary>
internal sealed class LeaderSiteProbe(ChannelSet leader, PeerProbe peers, ProbeMessages messages, TimeProvider time)
{
    private static readonly TimeSpan AskTimeout = TimeSpan.FromSeconds(1);

    /// <summary>Updates the watermarks of all tables.</summary>
    public async Task ProbeAllAsync(CancellationToken cancellationToken)
    {
        if (await ProbeAsync(new ProbeRequest(), AskTimeout, cancellationToken) is not null)
            await peers.ProbeAllAsync(AskTimeout, cancellationToken);
    }

    /// <summary>Gets a new watermark of one table: the leader site runs a read barrier for this request.</summary>
    /// <returns>
    /// Null: the watermark was received; this node may not have applied its revision yet. Otherwise the reason, as a clause.
    /// </returns>
    /// <exception cref="OperationCanceledException">The deadline passed.</exception>
    public async Task<string?> TableAsync(ServedTable table, CancellationToken deadline)
    {
        ProbeRequest request = new() { Table = ByteString.CopyFromUtf8(table.Name) };
        string? obstacle = null;
        for (int attempt = 0; attempt < leader.Count; attempt++)
        {
            if ((obstacle = await ProbeAsync(request, Timeout.InfiniteTimeSpan, deadline)) is null)
                return null;
        }

        return obstacle;
    }

    private async Task<string?> ProbeAsync(ProbeRequest request, TimeSpan timeout, CancellationToken cancellationToken)
    {
        if (leader.Count == 0)
            return "the leader site's address is not known yet";
        ChannelRoute route = leader.Current;
        using TimeLimit limit = new(timeout, time, cancellationToken);
        long asked = time.GetTimestamp();
        try
        {
            messages.Take(await new Metadata.MetadataClient(route.Invoker).ProbeAsync(request, cancellationToken: limit.Token), asked);
            return null;
        }
        catch (RpcException e)
        {
            cancellationToken.ThrowIfCancellationRequested();
            leader.Leave(route);
            return LeaderSiteEndpoints.Describe(e, route.Address);
        }
        catch (IOException e)
        {
            return $"the leader site's node at {route.Address.Authority} sent an invalid answer: {e.Message}";
        }
    }
}
