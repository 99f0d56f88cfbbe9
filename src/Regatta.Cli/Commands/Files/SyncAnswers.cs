using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Files;

/// <summary>Reports the results of <c>regatta sync --exec</c> as evidence for staged releases.</summary>
internal sealed class SyncAnswers(RegattaClient client, string table, string application)
{
    /// <summary>An acceptance that a release may still need.</summary>
    private AcknowledgeRequest? _open;

    /// <returns>Null if the node did not get it. <see cref="RepeatAsync"/> then sends it again.</returns>
    public Task<AcknowledgeResponse?> AcceptAsync(ulong revision, CancellationToken token)
    {
        _open = About(revision);
        return RepeatAsync(token);
    }

    /// <summary>A node that restarts forgets acceptances, and the watch may have moved to another. May overlap with other calls.</summary>
    public async Task<AcknowledgeResponse?> RepeatAsync(CancellationToken token)
    {
        if (_open is not { } answer)
            return null;
        try
        {
            AcknowledgeResponse response = await client.Releases.AcknowledgeAsync(answer, token);
            if (response.Release == 0)
                Interlocked.CompareExchange(ref _open, null, answer);
            return response;
        }
        catch (RegattaException)
        {
            return null;
        }
    }

    /// <exception cref="RegattaException">The rejection was not stored.</exception>
    public async Task RejectAsync(ulong revision, string reason, CancellationToken token)
    {
        _open = null;
        if (About(revision) is { } answer)
            await client.Releases.AcknowledgeAsync(new AcknowledgeRequest(answer) { Rejected = true, Reason = reason }, token);
    }

    /// <returns>Null for a table that was never written, and so has no releases.</returns>
    private AcknowledgeRequest? About(ulong revision) =>
        revision == 0 ? null : new() { Table = table, Revision = (long)revision, Application = application };
}
