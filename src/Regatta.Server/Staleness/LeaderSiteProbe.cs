using Google.Protobuf;
using Regatta.Protocol.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites;

namespace Regatta.Server.Staleness;

/// <summary>
/// Asks the leader site for its tables' current revisions, so that this follower site can tell how out of date its copies are.
/// Thread-safe.
/// </summary>
/// <remarks>
/// <c>ProbeAllAsync</c> sends one request, and asks the other nodes of this site if that fails. <c>TableAsync</c> tries the leader site's
/// nodes in turn and has no fallback.
/// </remarks>
internal sealed class LeaderSiteProbe(IRemoteSites sites, PeerProbe peers, ProbeMessages messages, TimeProvider time)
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
        for (int attempt = 0; attempt < sites.LeaderAddresses.Length; attempt++)
        {
            if ((obstacle = await ProbeAsync(request, Timeout.InfiniteTimeSpan, deadline)) is null)
                return null;
        }

        return obstacle;
    }

    private async Task<string?> ProbeAsync(ProbeRequest request, TimeSpan timeout, CancellationToken cancellationToken)
    {
        if (sites.LeaderAddresses.IsEmpty)
            return "the leader site's address is not known yet";
        long asked = time.GetTimestamp();
        try
        {
            messages.Take(await sites.ProbeAsync(request, timeout, cancellationToken), asked);
            return null;
        }
        catch (LeaderSiteException e)
        {
            return e.Message;
        }
        catch (IOException e)
        {
            return $"a node of the leader site sent an invalid answer: {e.Message}";
        }
    }
}
